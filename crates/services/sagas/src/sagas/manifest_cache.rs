//! Caches the saga definitions of each app until its manifest is applied again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_jobs::{AppReadError, Jobs};
use synod_spec::App;
use synod_store::Revision;

use crate::definition::SagaDefinition;

#[derive(Debug)]
pub(super) struct CachedManifest {
    pub(super) app: App,
    pub(super) sagas: BTreeMap<String, Arc<SagaDefinition>>,
}

/// The cached manifest and its revision, by app name.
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

    /// Returns the app's current manifest.
    pub(super) async fn get(&self, app: &str) -> Result<Arc<CachedManifest>, AppReadError> {
        let version = self.jobs.app_revision(app).await?;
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
        // A concurrent apply changes the revision, so the next call reloads the manifest.
        lock().insert(app.to_owned(), (version, Arc::clone(&manifest)));
        Ok(manifest)
    }
}
