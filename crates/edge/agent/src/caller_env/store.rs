//! Where a node keeps the surroundings of its callers: `surroundings/<id>.json` in the data directory.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use synod_jobs::CallerEnvironment;
use synod_placement::{Job, Surroundings};
use synod_spec::Service;
use synod_store::BoxFuture;
use synod_sys::file::{Durability, replace};

use super::{SuppliedEnvironment, references};
use crate::current_process::inherited_environment;

/// How many random bytes an id has.
const ID_BYTES: usize = 8;

/// The surroundings that a node keeps. Clones are the same.
#[derive(Clone, Debug)]
pub struct EnvironmentStore {
    directory: PathBuf,
    /// Those of this process, for jobs that were applied without any.
    daemon: Arc<SuppliedEnvironment>,
    /// The ids of those that an earlier daemon has left.
    preexisting: Arc<[String]>,
}

impl EnvironmentStore {
    /// Those of a daemon's data directory. Must be called before anybody can apply an app to that daemon:
    /// what is there by then, and no job refers to, is removed.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        let directory = data_dir.join("surroundings");
        let environment = inherited_environment();
        let daemon =
            Arc::new(SuppliedEnvironment { environment, ..SuppliedEnvironment::default() });
        // Who can't list them can't remove them either.
        let preexisting = ids(&directory).unwrap_or_default().into();
        Self { directory, daemon, preexisting }
    }

    /// Those of this process.
    #[must_use]
    pub fn daemon_environment(&self) -> &SuppliedEnvironment {
        &self.daemon
    }

    /// One who applies a manifest on the node of that name.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn caller(&self, node: &str, environment: SuppliedEnvironment) -> io::Result<ApplyCaller> {
        let mut merged = environment.clone();
        for (name, value) in &self.daemon.environment {
            merged.environment.entry(name.clone()).or_insert_with(|| value.clone());
        }
        let merged = Some(Box::new(self.new_caller(node, merged)?));
        Ok(ApplyCaller { merged, ..self.new_caller(node, environment)? })
    }

    fn new_caller(&self, node: &str, environment: SuppliedEnvironment) -> io::Result<ApplyCaller> {
        let id = synod_sys::random::hex(ID_BYTES)?;
        let reference = Surroundings { id, node: node.to_owned() };
        Ok(ApplyCaller {
            environments: self.clone(),
            environment,
            reference,
            merged: None,
            last_read: Mutex::default(),
        })
    }

    /// What the instances of a job inherit.
    ///
    /// # Errors
    /// When its surroundings are gone, or can't be read.
    pub(crate) fn load(
        &self,
        reference: Option<&Surroundings>,
    ) -> io::Result<Arc<SuppliedEnvironment>> {
        match reference.filter(|reference| !reference.is_daemon()) {
            Some(reference) => Ok(Arc::new(self.read(&reference.id)?)),
            None => Ok(self.daemon.clone()),
        }
    }

    /// The variables that a job takes from its caller by name: by `${env.NAME}` and by `env_file`. None where they are
    /// kept no longer, or on another node.
    #[must_use]
    pub fn referenced_variables(&self, job: &Job) -> BTreeMap<String, String> {
        let Ok(caller) = self.load(job.environment.as_ref()) else { return BTreeMap::new() };
        let referred = references(&job.spec)
            .filter_map(|reference| Some((reference.name, caller.value(reference)?)));
        let all = referred.chain(caller.env_file_variables(&job.spec.name));
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Removes what an earlier daemon has left and nobody needs.
    pub(crate) fn remove_unused(&self, may_need: impl Fn(&str) -> bool) {
        self.preexisting.iter().filter(|id| !may_need(id)).for_each(|id| self.remove(id));
    }

    pub(crate) fn remove(&self, id: &str) {
        match self.path(id).and_then(fs::remove_file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(id, %error, "the environment of a caller was not removed");
            }
            _ => {}
        }
    }

    /// Removes all of them. Only for a daemon that has no apps, and gets none any more.
    pub fn clear(&self) {
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "the environments of callers were not removed");
            }
            _ => {}
        }
    }

    fn read(&self, id: &str) -> io::Result<SuppliedEnvironment> {
        // The parser's own words would quote the value that it does not understand.
        serde_json::from_slice(&fs::read(self.path(id)?)?)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is damaged"))
    }

    fn write(&self, id: &str, environment: &SuppliedEnvironment) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        replace(&self.path(id)?, &serde_json::to_vec(environment)?, Durability::Durable)
    }

    /// Ids come from the store, in which others may write: none leads out of the directory.
    fn path(&self, id: &str) -> io::Result<PathBuf> {
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(self.directory.join(format!("{id}.json")))
    }
}

fn ids(directory: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
    let names = names.collect::<io::Result<Vec<_>>>()?;
    let names = names.iter().filter_map(|name| name.to_str()?.strip_suffix(".json"));
    Ok(names.map(str::to_owned).collect())
}

/// One who applies a manifest, with the environment that came along.
#[derive(Debug)]
pub struct ApplyCaller {
    environments: EnvironmentStore,
    environment: SuppliedEnvironment,
    reference: Surroundings,
    /// The same with the daemon's variables added; `None` if this has them already.
    merged: Option<Box<ApplyCaller>>,
    /// Most services of an app were made by the same `up`.
    last_read: Mutex<Option<(String, Arc<SuppliedEnvironment>)>>,
}

impl ApplyCaller {
    fn load_previous(&self, old: Option<&Surroundings>) -> io::Result<Arc<SuppliedEnvironment>> {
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
    fn changed_references(&self, service: &Service, old: Option<&Surroundings>) -> Vec<String> {
        match self.load_previous(old) {
            Ok(previous) => self.environment.changed_for_service(service, &previous),
            // One that is lost was as good as empty.
            Err(_) => {
                self.environment.changed_for_service(service, &SuppliedEnvironment::default())
            }
        }
    }

    fn changed_variables(&self, old: &Surroundings) -> Vec<String> {
        let previous = self.load_previous(Some(old));
        previous
            .map_or_else(|_| Vec::new(), |previous| self.environment.changed_variables(&previous))
    }

    fn is_saved(&self, old: &Surroundings) -> bool {
        self.load_previous(Some(old)).is_ok()
    }

    fn save(&self) -> BoxFuture<'_, io::Result<()>> {
        let (environments, id) = (self.environments.clone(), self.reference.id.clone());
        let environment = self.environment.clone();
        Box::pin(async move {
            // It waits for the disk, but ends by itself.
            tokio::task::spawn_blocking(move || environments.write(&id, &environment)).await?
        })
    }

    fn reference(&self) -> &Surroundings {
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

    fn shell(pairs: &[(&str, &str)]) -> SuppliedEnvironment {
        let environment = pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        SuppliedEnvironment { environment, ..SuppliedEnvironment::default() }
    }

    fn apply(program: &str) -> ApplyParams {
        let text = format!("app = 'a'\nservice.s.run = '{program}'");
        let options = synod_manifest::ManifestOptions::default();
        let app = synod_manifest::parse(&text, Path::new("/app.toml"), &options).unwrap();
        let (builds, sources) = Default::default();
        ApplyParams { app, builds, sources, orphan_after_ms: None, force: false, on_save: false }
    }

    #[tokio::test]
    async fn service_keeps_daemon_variables_until_replaced() {
        for names_node in [false, true] {
            let (dir, store) = (tempfile::tempdir().unwrap(), Arc::new(MemoryStore::new()));
            let daemon = Arc::new(shell(&[("DB_PASS", "x"), ("MODE", "old")]));
            let environments = EnvironmentStore { daemon, ..EnvironmentStore::new(dir.path()) };
            let environment_after = async |jobs: Jobs, program: &str| {
                jobs.apply(&apply(program)).await.unwrap();
                let request = RangeRequest::new(SYNOD, KeyRange::key(keys::job("a", "s")));
                let found = store.range(request, Consistency::Linearizable).await.unwrap();
                let job: Job = keys::decode(&found.kvs[0]).unwrap();
                environments.load(job.environment.as_ref()).unwrap()
            };
            let jobs = Jobs::new(store.clone());
            let first = if names_node { jobs.on_node("n") } else { jobs.clone() };
            assert_eq!(environment_after(first, "one").await, environments.daemon);

            let caller = shell(&[("MODE", "new")]);
            let up =
                || jobs.with_caller(Arc::new(environments.caller("n", caller.clone()).unwrap()));
            let merged = shell(&[("DB_PASS", "x"), ("MODE", "new")]);
            assert_eq!(*environment_after(up(), "one").await, merged);
            assert_eq!(*environment_after(up(), "two").await, caller);
        }
    }
}
