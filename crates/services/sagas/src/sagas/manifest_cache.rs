//! What apps' manifests say of sagas, read once for each time that they are applied.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_jobs::{AppReadError, Jobs};
use synod_spec::App;
use synod_store::Revision;

use crate::definition::SagaDefinition;

/// What an app's manifest says.
#[derive(Debug)]
pub(super) struct CachedManifest {
    pub(super) app: App,
    pub(super) sagas: BTreeMap<String, Arc<SagaDefinition>>,
}

/// Of each app: what was read last, and its version.
type ManifestsByApp = BTreeMap<String, (Revision, Arc<CachedManifest>)>;

#[derive(Clone)]
pub(super) struct ManifestCache {
    jobs: Jobs,
    entries: Arc<Mutex<ManifestsByApp>>,
}

impl ManifestCache {
    pub(super) fn new(jobs: Jobs) -> Self {
        Self { jobs, entries: Arc::default() }
    }

    /// The newest one of an app.
    pub(super) async fn get(&self, app: &str) -> Result<Arc<CachedManifest>, AppReadError> {
        let version = self.jobs.version(app).await?;
        let lock = || self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((cached_version, manifest)) = lock().get(app)
            && *cached_version == version
        {
            return Ok(Arc::clone(manifest));
        }
        let spec = self.jobs.app(app).await?;
        let define = |(name, saga): (&String, &synod_spec::SagaSpec)| {
            (name.clone(), Arc::new(SagaDefinition::new(saga.clone(), &spec.sagas)))
        };
        let sagas = spec.sagas.iter().map(define).collect();
        let manifest = Arc::new(CachedManifest { app: spec, sagas });
        // What was applied meanwhile has another version, and is read again.
        lock().insert(app.to_owned(), (version, Arc::clone(&manifest)));
        Ok(manifest)
    }
}
