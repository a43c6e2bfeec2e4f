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

use super::{CallerEnvironment, references};
use crate::current_process::inherited_environment;

/// How many random bytes an id has.
const ID_BYTES: usize = 8;

/// The surroundings that a node keeps. Clones are the same.
#[derive(Clone, Debug)]
pub struct KeptSurroundings {
    directory: PathBuf,
    /// Those of this process, for jobs that were applied without any.
    own: Arc<CallerEnvironment>,
    /// The ids of those that an earlier daemon has left.
    left: Arc<[String]>,
}

impl KeptSurroundings {
    /// Those of a daemon's data directory. Must be called before anybody can apply an app to that daemon:
    /// what is there by then, and no job refers to, is removed.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        let directory = data_dir.join("surroundings");
        let environment = inherited_environment();
        let own = Arc::new(CallerEnvironment { environment, ..CallerEnvironment::default() });
        // Who can't list them can't remove them either.
        let left = ids(&directory).unwrap_or_default().into();
        Self { directory, own, left }
    }

    /// Those of this process.
    #[must_use]
    pub fn own(&self) -> &CallerEnvironment {
        &self.own
    }

    /// One who applies a manifest on the node of that name.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn call(&self, node: &str, environment: CallerEnvironment) -> io::Result<Call> {
        let mut merged = environment.clone();
        for (name, value) in &self.own.environment {
            merged.environment.entry(name.clone()).or_insert_with(|| value.clone());
        }
        let merged = Some(Box::new(self.new_call(node, merged)?));
        Ok(Call { merged, ..self.new_call(node, environment)? })
    }

    fn new_call(&self, node: &str, environment: CallerEnvironment) -> io::Result<Call> {
        let id = synod_sys::random::hex(ID_BYTES)?;
        let surroundings = Surroundings { id, node: node.to_owned() };
        Ok(Call {
            kept: self.clone(),
            environment,
            surroundings,
            merged: None,
            last_read: Mutex::default(),
        })
    }

    /// What the instances of a job inherit.
    ///
    /// # Errors
    /// When its surroundings are gone, or can't be read.
    pub(crate) fn of(&self, job: Option<&Surroundings>) -> io::Result<Arc<CallerEnvironment>> {
        match job.filter(|surroundings| !surroundings.is_daemon()) {
            Some(surroundings) => Ok(Arc::new(self.read(&surroundings.id)?)),
            None => Ok(self.own.clone()),
        }
    }

    /// The variables that a job takes from its caller by name: by `${env.NAME}` and by `env_file`. None where they are
    /// kept no longer, or on another node.
    #[must_use]
    pub fn named(&self, job: &Job) -> BTreeMap<String, String> {
        let Ok(caller) = self.of(job.environment.as_ref()) else { return BTreeMap::new() };
        let referred = references(&job.spec).filter_map(|one| Some((one.name, caller.value(one)?)));
        let all = referred.chain(caller.added(&job.spec.name));
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Removes what an earlier daemon has left and nobody needs.
    pub(crate) fn remove_left(&self, may_need: impl Fn(&str) -> bool) {
        self.left.iter().filter(|id| !may_need(id)).for_each(|id| self.remove(id));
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

    fn read(&self, id: &str) -> io::Result<CallerEnvironment> {
        // The parser's own words would quote the value that it does not understand.
        serde_json::from_slice(&fs::read(self.path(id)?)?)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is damaged"))
    }

    fn write(&self, id: &str, environment: &CallerEnvironment) -> io::Result<()> {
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
pub struct Call {
    kept: KeptSurroundings,
    environment: CallerEnvironment,
    surroundings: Surroundings,
    /// The same with the daemon's variables added; `None` if this has them already.
    merged: Option<Box<Call>>,
    /// Most services of an app were made by the same `up`.
    last_read: Mutex<Option<(String, Arc<CallerEnvironment>)>>,
}

impl Call {
    fn before(&self, old: Option<&Surroundings>) -> io::Result<Arc<CallerEnvironment>> {
        let Some(old) = old else { return self.kept.of(None) };
        let mut last = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((id, environment)) = &*last
            && *id == old.id
        {
            return Ok(environment.clone());
        }
        let read = self.kept.of(Some(old))?;
        *last = Some((old.id.clone(), read.clone()));
        Ok(read)
    }
}

impl CallerEnvironment for Call {
    fn changed_references(&self, service: &Service, old: Option<&Surroundings>) -> Vec<String> {
        match self.before(old) {
            Ok(before) => self.environment.changed(service, &before),
            // One that is lost was as good as empty.
            Err(_) => self.environment.changed(service, &CallerEnvironment::default()),
        }
    }

    fn changed_variables(&self, old: &Surroundings) -> Vec<String> {
        let before = self.before(Some(old));
        before.map_or_else(|_| Vec::new(), |before| self.environment.unlike(&before))
    }

    fn is_saved(&self, old: &Surroundings) -> bool {
        self.before(Some(old)).is_ok()
    }

    fn save(&self) -> BoxFuture<'_, io::Result<()>> {
        let (kept, id) = (self.kept.clone(), self.surroundings.id.clone());
        let environment = self.environment.clone();
        Box::pin(async move {
            // It waits for the disk, but ends by itself.
            tokio::task::spawn_blocking(move || kept.write(&id, &environment)).await?
        })
    }

    fn reference(&self) -> &Surroundings {
        &self.surroundings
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

    fn shell(pairs: &[(&str, &str)]) -> CallerEnvironment {
        let environment = pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        CallerEnvironment { environment, ..CallerEnvironment::default() }
    }

    fn apply(program: &str) -> ApplyParams {
        let text = format!("app = 'a'\nservice.s.run = '{program}'");
        let options = synod_manifest::ManifestOptions::default();
        let app = synod_manifest::parse(&text, Path::new("/app.toml"), &options).unwrap();
        let (builds, sources) = Default::default();
        ApplyParams { app, builds, sources, orphan_after_ms: None, force: false, on_save: false }
    }

    #[tokio::test]
    async fn a_service_keeps_the_daemons_variables_until_it_is_replaced() {
        for names_node in [false, true] {
            let (dir, store) = (tempfile::tempdir().unwrap(), Arc::new(MemoryStore::new()));
            let own = Arc::new(shell(&[("DB_PASS", "x"), ("MODE", "old")]));
            let kept = KeptSurroundings { own, ..KeptSurroundings::new(dir.path()) };
            let environment_after = async |jobs: Jobs, program: &str| {
                jobs.apply(&apply(program)).await.unwrap();
                let request = RangeRequest::new(SYNOD, KeyRange::key(keys::job("a", "s")));
                let found = store.range(request, Consistency::Linearizable).await.unwrap();
                let job: Job = keys::decode(&found.kvs[0]).unwrap();
                kept.of(job.environment.as_ref()).unwrap()
            };
            let jobs = Jobs::new(store.clone());
            let first = if names_node { jobs.on_node("n") } else { jobs.clone() };
            assert_eq!(environment_after(first, "one").await, kept.own);

            let caller = shell(&[("MODE", "new")]);
            let up = || jobs.with_caller(Arc::new(kept.call("n", caller.clone()).unwrap()));
            let merged = shell(&[("DB_PASS", "x"), ("MODE", "new")]);
            assert_eq!(*environment_after(up(), "one").await, merged);
            assert_eq!(*environment_after(up(), "two").await, caller);
        }
    }
}
