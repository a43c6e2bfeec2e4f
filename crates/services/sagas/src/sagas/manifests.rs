//! What apps' manifests say of sagas, read once for each time that they are applied.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_jobs::{AppReadError, Jobs};
use synod_spec::App;
use synod_store::Revision;

use crate::definition::Definition;

/// What an app's manifest says.
#[derive(Debug)]
pub(super) struct Manifest {
    pub(super) app: App,
    pub(super) sagas: BTreeMap<String, Arc<Definition>>,
}

/// Of each app: what was read last, and its version.
type Known = BTreeMap<String, (Revision, Arc<Manifest>)>;

#[derive(Clone)]
pub(super) struct Manifests {
    jobs: Jobs,
    known: Arc<Mutex<Known>>,
}

impl Manifests {
    pub(super) fn new(jobs: Jobs) -> Self {
        Self { jobs, known: Arc::default() }
    }

    /// The newest one of an app.
    pub(super) async fn of(&self, app: &str) -> Result<Arc<Manifest>, AppReadError> {
        let version = self.jobs.version(app).await?;
        let lock = || self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((known, manifest)) = lock().get(app)
            && *known == version
        {
            return Ok(Arc::clone(manifest));
        }
        let read = self.jobs.app(app).await?;
        let define = |(name, saga): (&String, &synod_spec::SagaSpec)| {
            (name.clone(), Arc::new(Definition::new(saga.clone(), &read.sagas)))
        };
        let sagas = read.sagas.iter().map(define).collect();
        let manifest = Arc::new(Manifest { app: read, sagas });
        // What was applied meanwhile has another version, and is read again.
        lock().insert(app.to_owned(), (version, Arc::clone(&manifest)));
        Ok(manifest)
    }
}
