//! Saves callers' environments as `surroundings/<id>.json` in the data directory.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use synod_jobs::CallerEnvironment;
use synod_placement::{CallerEnvRef, Job};
use synod_spec::Service;
use synod_store::BoxFuture;
use synod_sys::file::{Durability, replace};

use super::{SuppliedEnvironment, references};
use crate::current_process::inherited_environment;

/// The number of random bytes in an id.
const ID_BYTES: usize = 8;

/// The caller environments saved on a node. Clones use the same files.
#[derive(Clone, Debug)]
pub struct EnvironmentStore {
    directory: PathBuf,
    /// This process's environment, for jobs that were applied without one.
    daemon_env: Arc<SuppliedEnvironment>,
    /// The ids of the environments that an earlier daemon saved.
    preexisting: Arc<[String]>,
}

impl EnvironmentStore {
    /// Opens the store in a daemon's data directory. Must be called before the daemon accepts apps,
    /// because environments that exist at this point are removed unless a job refers to them.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        let directory = data_dir.join("surroundings");
        let environment = inherited_environment();
        let daemon =
            Arc::new(SuppliedEnvironment { environment, ..SuppliedEnvironment::default() });
        // If the files cannot be listed, they cannot be removed either.
        let preexisting = list_ids(&directory).unwrap_or_default().into();
        Self { directory, daemon_env: daemon, preexisting }
    }

    #[must_use]
    pub fn daemon_environment(&self) -> &SuppliedEnvironment {
        &self.daemon_env
    }

    /// Creates the [`CallerEnvironment`] for an apply on `node`.
    ///
    /// # Errors
    /// Fails if the system provides no randomness.
    pub fn caller(&self, node: &str, environment: SuppliedEnvironment) -> io::Result<ApplyCaller> {
        let mut merged = environment.clone();
        for (name, value) in &self.daemon_env.environment {
            merged.environment.entry(name.clone()).or_insert_with(|| value.clone());
        }
        let merged = Some(Box::new(self.new_caller(node, merged)?));
        Ok(ApplyCaller { merged, ..self.new_caller(node, environment)? })
    }

    fn new_caller(&self, node: &str, environment: SuppliedEnvironment) -> io::Result<ApplyCaller> {
        let id = synod_sys::random::hex(ID_BYTES)?;
        let reference = CallerEnvRef { id, node: node.to_owned() };
        Ok(ApplyCaller {
            environments: self.clone(),
            environment,
            reference,
            merged: None,
            last_read: Mutex::default(),
        })
    }

    /// Loads the environment that a job's instances inherit.
    ///
    /// # Errors
    /// Fails if the saved environment is missing or unreadable.
    pub(crate) fn load(
        &self,
        reference: Option<&CallerEnvRef>,
    ) -> io::Result<Arc<SuppliedEnvironment>> {
        match reference.filter(|reference| !reference.is_daemon()) {
            Some(reference) => Ok(Arc::new(self.read(&reference.id)?)),
            None => Ok(self.daemon_env.clone()),
        }
    }

    /// Returns the variables that a job uses through `${env.NAME}` and `env_file`. The map is empty
    /// if the environment was removed or is on another node.
    #[must_use]
    pub fn referenced_variables(&self, job: &Job) -> BTreeMap<String, String> {
        let Ok(caller_env) = self.load(job.environment.as_ref()) else { return BTreeMap::new() };
        let referenced = references(&job.spec)
            .filter_map(|reference| Some((reference.name, caller_env.value(reference)?)));
        let all = referenced.chain(caller_env.env_file_variables(&job.spec));
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Removes the environments that an earlier daemon saved and no job needs.
    pub(crate) fn remove_unused(&self, may_need: impl Fn(&str) -> bool) {
        self.preexisting.iter().filter(|id| !may_need(id)).for_each(|id| self.remove(id));
    }

    pub(crate) fn remove(&self, id: &str) {
        match self.path(id).and_then(fs::remove_file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(id, %error, "failed to remove a saved environment");
            }
            _ => {}
        }
    }

    /// Removes all environments. The daemon must have no apps and accept no more.
    pub fn clear(&self) {
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "failed to remove the saved environments");
            }
            _ => {}
        }
    }

    fn read(&self, id: &str) -> io::Result<SuppliedEnvironment> {
        // Discard the parser's error, which might quote a secret value.
        serde_json::from_slice(&fs::read(self.path(id)?)?)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is corrupt"))
    }

    fn write(&self, id: &str, environment: &SuppliedEnvironment) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        replace(&self.path(id)?, &serde_json::to_vec(environment)?, Durability::Durable)
    }

    /// Rejects ids that could escape the directory. Ids come from the replicated store, which other
    /// clients can write.
    fn path(&self, id: &str) -> io::Result<PathBuf> {
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(self.directory.join(format!("{id}.json")))
    }
}

fn list_ids(directory: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
    let names = names.collect::<io::Result<Vec<_>>>()?;
    let names = names.iter().filter_map(|name| name.to_str()?.strip_suffix(".json"));
    Ok(names.map(str::to_owned).collect())
}

/// The caller of one apply, with the environment that it sent.
#[derive(Debug)]
pub struct ApplyCaller {
    environments: EnvironmentStore,
    environment: SuppliedEnvironment,
    reference: CallerEnvRef,
    /// This caller with the daemon's variables added; `None` if it has them already.
    merged: Option<Box<ApplyCaller>>,
    /// Caches the last loaded environment, which most services of an app share.
    last_read: Mutex<Option<(String, Arc<SuppliedEnvironment>)>>,
}

impl ApplyCaller {
    fn load_previous(&self, old: Option<&CallerEnvRef>) -> io::Result<Arc<SuppliedEnvironment>> {
        let Some(old) = old else { return self.environments.load(None) };
        let mut last = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((id, environment)) = &*last
            && *id == old.id
        {
            return Ok(environment.clone());
        }
        let read = self.environments.load(Some(old))?;
        *last = Some((old.id.clone(), read.clone()));
        Ok(read)
    }
}

impl CallerEnvironment for ApplyCaller {
    fn changed_references(&self, service: &Service, old: Option<&CallerEnvRef>) -> Vec<String> {
        match self.load_previous(old) {
            Ok(previous) => self.environment.changed_for_service(service, &previous),
            // Treat a lost environment as empty.
            Err(_) => {
                self.environment.changed_for_service(service, &SuppliedEnvironment::default())
            }
        }
    }

    fn changed_variables(&self, old: &CallerEnvRef) -> Vec<String> {
        let previous = self.load_previous(Some(old));
        previous
            .map_or_else(|_| Vec::new(), |previous| self.environment.changed_variables(&previous))
    }

    fn is_saved(&self, old: &CallerEnvRef) -> bool {
        self.load_previous(Some(old)).is_ok()
    }

    fn missing_mesh_support(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(crate::missing_mesh_support())
    }

    fn save(&self) -> BoxFuture<'_, io::Result<()>> {
        let (environments, id) = (self.environments.clone(), self.reference.id.clone());
        let environment = self.environment.clone();
        Box::pin(async move {
            // This blocks on the disk, but finishes on its own.
            tokio::task::spawn_blocking(move || environments.write(&id, &environment)).await?
        })
    }

    fn reference(&self) -> &CallerEnvRef {
        &self.reference
    }

    fn with_daemon_environment(&self) -> &dyn CallerEnvironment {
        self.merged.as_deref().unwrap_or(self)
    }
}

#[cfg(test)]
mod tests {
    use synod_jobs::{ApplyParams, Jobs, keys};
    use synod_store::{Consistency, KeyRange, RangeRequest, SYNOD, Store};
    use synod_testkit::MemoryStore;

    use super::*;

    fn environment_with(pairs: &[(&str, &str)]) -> SuppliedEnvironment {
        let environment = pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        SuppliedEnvironment { environment, ..SuppliedEnvironment::default() }
    }

    fn apply_params(program: &str) -> ApplyParams {
        let text = format!("app = 'a'\nservice.s.run = '{program}'");
        let options = synod_manifest::ManifestOptions::default();
        let app = synod_manifest::parse(&text, Path::new("/app.toml"), &options).unwrap();
        let (builds, sources) = Default::default();
        ApplyParams {
            app,
            builds,
            sources,
            orphan_after_ms: None,
            force: false,
            on_save: false,
            skip_canary: false,
        }
    }

    #[tokio::test]
    async fn service_keeps_daemon_variables_until_replaced() {
        for names_node in [false, true] {
            let (dir, store) = (tempfile::tempdir().unwrap(), Arc::new(MemoryStore::new()));
            let daemon = Arc::new(environment_with(&[("DB_PASS", "x"), ("MODE", "old")]));
            let environments =
                EnvironmentStore { daemon_env: daemon, ..EnvironmentStore::new(dir.path()) };
            let environment_after = async |jobs: Jobs, program: &str| {
                jobs.apply(&apply_params(program)).await.unwrap();
                let request = RangeRequest::new(SYNOD, KeyRange::key(keys::job("a", "s")));
                let found = store.range(request, Consistency::Linearizable).await.unwrap();
                let job: Job = keys::decode(&found.kvs[0]).unwrap();
                environments.load(job.environment.as_ref()).unwrap()
            };
            let jobs = Jobs::new(store.clone());
            let first = if names_node { jobs.on_node("n") } else { jobs.clone() };
            assert_eq!(environment_after(first, "one").await, environments.daemon_env);

            let caller_env = environment_with(&[("MODE", "new")]);
            let up = || {
                jobs.with_caller(Arc::new(environments.caller("n", caller_env.clone()).unwrap()))
            };
            let merged = environment_with(&[("DB_PASS", "x"), ("MODE", "new")]);
            assert_eq!(*environment_after(up(), "one").await, merged);
            assert_eq!(*environment_after(up(), "two").await, caller_env);
        }
    }
}
