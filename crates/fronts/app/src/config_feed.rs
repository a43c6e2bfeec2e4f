//! Shares each app's current configurations among its readers.
//!
//! A read checks the cached snapshot against the store, so it sees every finished change.
//! Concurrent reads share one check. Waiting readers never touch the store: one task watches it, and
//! refreshes the snapshots that are in use.

pub(crate) mod rendered;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use synod_config::{ConfigStore, ConfigWatch};
use synod_controller::RangeWatcher;
use synod_jobs::{Jobs, keys};
use synod_rest::{Problem, ProblemKind};
use synod_spec::ConfigSource;
use synod_store::{KeyRange, Revision, SYNOD, Store};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, watch};

use rendered::RenderedConfig;

/// The limit on long polls and streams. It leaves half of the front's connections to other calls.
const WAITING_READERS_MAX: usize = 2048;

const WATCH_TASK: TaskKind = TaskKind::long_running("config-watch");

/// The configurations that an app declares, by the names in its manifest.
pub(crate) type ConfigSnapshot = BTreeMap<String, Arc<RenderedConfig>>;

/// The feeds of all apps. Does nothing until the first read.
pub(crate) struct ConfigFeeds {
    store: Arc<dyn Store>,
    jobs: Jobs,
    configs: ConfigStore,
    tasks: Tasks,
    by_app: Mutex<BTreeMap<String, Arc<ConfigFeed>>>,
    watch_started: OnceCell<()>,
    permits: Arc<Semaphore>,
}

impl ConfigFeeds {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        jobs: Jobs,
        configs: ConfigStore,
        tasks: Tasks,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(WAITING_READERS_MAX));
        Self {
            store,
            jobs,
            configs,
            tasks,
            by_app: Mutex::default(),
            watch_started: OnceCell::new(),
            permits,
        }
    }

    /// Acquires the permit that a reader must hold while it waits.
    pub(crate) fn wait_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            let detail = format!(
                "{WAITING_READERS_MAX} readers are waiting for configurations on this node; close \
                 some, or poll without `wait`"
            );
            Problem::new(ProblemKind::Busy, detail)
        })
    }

    /// Drops the feeds that have no reader, and returns the others.
    fn retain_used(&self) -> Vec<Arc<ConfigFeed>> {
        let mut feeds = self.lock();
        feeds.retain(|_, feed| Arc::strong_count(feed) > 1);
        feeds.values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<ConfigFeed>>> {
        self.by_app.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The newest snapshot of one app. It keeps no older ones, so slow readers skip versions.
pub(crate) struct ConfigFeed {
    app: String,
    /// An error also reaches the waiting readers, which could otherwise miss a change.
    latest: watch::Sender<Result<Arc<ConfigSnapshot>, Problem>>,
    refreshes_requested: AtomicU64,
    loader: tokio::sync::Mutex<SnapshotLoader>,
}

impl ConfigFeed {
    /// Returns a feed that has all changes that finished before this call.
    pub(crate) async fn open(feeds: &Arc<ConfigFeeds>, app: &str) -> Result<Arc<Self>, Problem> {
        feeds.watch_started.get_or_try_init(|| start_watch(feeds)).await?;
        let feed = feeds.lock().entry(app.to_owned()).or_insert_with(|| Self::new(app)).clone();
        feed.refresh(feeds).await;
        Ok(feed)
    }

    fn new(app: &str) -> Arc<Self> {
        let latest = watch::Sender::new(Ok(Arc::default()));
        let (refreshes_requested, loader) = Default::default();
        Arc::new(Self { app: app.to_owned(), latest, refreshes_requested, loader })
    }

    pub(crate) fn snapshot(&self) -> Result<Arc<ConfigSnapshot>, Problem> {
        self.latest.borrow().clone()
    }

    pub(crate) fn config(&self, name: &str) -> Result<Arc<RenderedConfig>, Problem> {
        self.snapshot()?.get(name).cloned().ok_or_else(|| {
            let app = &self.app;
            let detail = format!(
                "app {app} declares no configuration {name:?}; add it to the manifest and run \
                 `synod up`"
            );
            Problem::new(ProblemKind::ConfigNotFound, detail)
        })
    }

    /// Waits until `is_known` no longer holds for a configuration, or it cannot be read. Cancel safe.
    pub(crate) async fn changed(&self, name: &str, is_known: impl Fn(&RenderedConfig) -> bool) {
        let mut updates = self.latest.subscribe();
        while self.config(name).is_ok_and(|config| is_known(&config)) {
            updates.changed().await.expect("the feed owns the sender");
        }
    }

    async fn refresh(&self, feeds: &ConfigFeeds) {
        let ticket = self.refreshes_requested.fetch_add(1, Ordering::SeqCst);
        let mut loader = self.loader.lock().await;
        // A load that started after this request serves it too.
        if ticket < loader.refreshes_served {
            return;
        }
        let requested = self.refreshes_requested.load(Ordering::SeqCst);
        let loaded = loader.load(feeds, &self.app, &self.snapshot().unwrap_or_default()).await;
        loader.refreshes_served = requested;
        let loaded = loaded.map(Arc::new);
        if loaded != self.snapshot() {
            self.latest.send_modify(|latest| *latest = loaded);
        }
    }
}

#[derive(Default)]
struct SnapshotLoader {
    refreshes_served: u64,
    /// The revision of the app's record at which `sources` was read.
    app_revision: Revision,
    sources: BTreeMap<String, ConfigSource>,
}

impl SnapshotLoader {
    /// Reads the current snapshot, and renders only the versions that `cached` lacks.
    async fn load(
        &mut self,
        feeds: &ConfigFeeds,
        app: &str,
        cached: &ConfigSnapshot,
    ) -> Result<ConfigSnapshot, Problem> {
        let app_revision = feeds.jobs.app_revision(app).await?;
        if app_revision != self.app_revision {
            let specs = feeds.jobs.app(app).await?.configs;
            self.sources = specs.into_iter().map(|(name, spec)| (name, spec.source)).collect();
            self.app_revision = app_revision;
        }
        let mut snapshot = ConfigSnapshot::new();
        for (name, source) in &self.sources {
            let head = match source {
                ConfigSource::From { app, name } => feeds.configs.head(app, name),
                ConfigSource::File(_) | ConfigSource::Value(_) => feeds.configs.head(app, name),
            };
            let Some(head) = head.await? else { continue };
            let config = match cached.get(name).filter(|config| config.head == head) {
                Some(config) => config.clone(),
                None => {
                    let version =
                        feeds.configs.get(&head.app, &head.name, Some(head.number)).await?;
                    Arc::new(RenderedConfig::new(head, version.content)?)
                }
            };
            snapshot.insert(name.clone(), config);
        }
        Ok(snapshot)
    }
}

async fn start_watch(feeds: &Arc<ConfigFeeds>) -> Result<(), Problem> {
    let heads = feeds.configs.watch().await?;
    feeds.tasks.spawn(WATCH_TASK, watch_store(feeds.clone(), heads));
    Ok(())
}

/// Refreshes the feeds after each change of a configuration, or of a manifest and thus of `from`.
async fn watch_store(feeds: Arc<ConfigFeeds>, mut heads: ConfigWatch) {
    let manifests = [KeyRange::prefix(keys::APPS)];
    let mut manifests = RangeWatcher::new(feeds.store.clone(), SYNOD, manifests);
    loop {
        tokio::select! {
            _ = heads.next() => {}
            _ = manifests.next() => {}
        }
        let used = feeds.retain_used();
        join_all(used.iter().map(|feed| feed.refresh(&feeds))).await;
    }
}

#[cfg(test)]
mod tests {
    use synod_controller::ControlKeyspace;
    use synod_testkit::MemoryStore;

    use super::*;

    #[tokio::test]
    async fn waiting_readers_are_limited() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        let configs = ConfigStore::new(ControlKeyspace::new(store.clone()));
        let feeds = ConfigFeeds::new(store.clone(), Jobs::new(store), configs, Tasks::new());
        let mut permits: Vec<_> =
            (0..WAITING_READERS_MAX).map(|_| feeds.wait_permit().unwrap()).collect();
        assert_eq!(feeds.wait_permit().unwrap_err().kind, ProblemKind::Busy);
        permits.pop();
        assert!(feeds.wait_permit().is_ok());
    }
}
