//! Delivers the events of all apps on a node.

mod ownership;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use synod_controller::StoreBackoff;
use synod_jobs::{AppRecord, NodeAppsWatch};
use synod_spec::App;
use synod_store::{BoxFuture, KeyspaceId, Store};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::dispatcher::{DispatchContext, Dispatcher, UnixClock};
use crate::dispatcher_registry::DispatcherRegistry;
use crate::rebuilds::RebuildController;
use crate::transport::PushTransport;
use crate::{AppKeyspaces, retention, schedules, timers};

pub use ownership::APP_OWNERS;

/// The capacity of a dispatcher's request channel. Requests are handled without blocking.
const REQUEST_QUEUE_LEN: usize = 64;

/// Runs a dispatcher, timers, schedules and retention for each app that uses events.
#[derive(Clone)]
pub struct DeliveryService {
    pub store: Arc<dyn Store>,
    pub keyspaces: AppKeyspaces,
    /// The local node. Its daemon serves the apps whose `up` ran there.
    pub node: String,
    /// In a cluster, the servers instead compete for each app.
    pub is_clustered: bool,
    pub transport: PushTransport,
    pub now_ms: UnixClock,
    pub extension: AppExtension,
    pub(crate) dispatchers: DispatcherRegistry,
}

/// Additional work for each app, such as driving sagas. It runs until the app's tasks are
/// cancelled.
pub type AppExtension = Arc<dyn Fn(LocalApp) -> BoxFuture<'static, ()> + Send + Sync>;

/// An app that this node serves.
pub struct LocalApp {
    /// The newest manifest.
    pub app: watch::Receiver<Arc<App>>,
    pub keyspace: KeyspaceId,
    /// In a cluster, its transactions fail once another server has taken over the app.
    pub store: Arc<dyn Store>,
    /// Cancelled when the app or the daemon stops.
    pub tasks: Tasks,
}

/// The handle of an app's delivery task.
#[derive(Clone)]
struct AppTask {
    app: watch::Sender<Arc<App>>,
    tasks: Tasks,
    /// Set if the app was taken down, as opposed to being left running for the next daemon.
    is_down: Arc<AtomicBool>,
}

impl DeliveryService {
    /// Delivers until `tasks` is cancelled.
    pub fn run(self, tasks: Tasks) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut backoff = StoreBackoff::default();
            while let Err(error) = self.keyspaces.load_all().await {
                tracing::warn!(%error, "failed to load the apps' keyspaces; event delivery is delayed");
                tokio::select! {
                    biased;
                    () = tasks.cancelled() => return,
                    () = backoff.wait() => {}
                }
            }
            let mut local_apps = if self.is_clustered {
                tasks.spawn(
                    TaskKind::long_running("keyspaces-of-apps"),
                    self.keyspaces.clone().follow(),
                );
                NodeAppsWatch::all(Arc::clone(&self.store))
            } else {
                NodeAppsWatch::new(Arc::clone(&self.store), &self.node)
            };
            let mut keyspaces = self.keyspaces.subscribe();
            let mut apps: BTreeMap<String, Arc<AppRecord>> = BTreeMap::new();
            let mut running: BTreeMap<String, AppTask> = BTreeMap::new();
            loop {
                tokio::select! {
                    biased;
                    () = tasks.cancelled() => return,
                    latest = local_apps.next() => apps.clone_from(latest),
                    Ok(()) = keyspaces.changed() => {}
                }
                let opened_keyspaces = keyspaces.borrow_and_update().clone();
                // An app that uses no events gets no task.
                let with_events = |name: &String| {
                    let app = &apps.get(name)?.app;
                    let has_events = opened_keyspaces.contains_key(name)
                        || !app.subscriptions.is_empty()
                        || !app.sagas.is_empty()
                        || !app.schedules.is_empty();
                    has_events.then_some(app)
                };
                running.retain(|name, running| {
                    let keep = with_events(name).is_some();
                    if !keep {
                        self.dispatchers.set(name, None);
                        running.is_down.store(true, Ordering::Release);
                        running.tasks.cancel();
                    }
                    keep
                });
                for app in apps.keys().filter_map(with_events) {
                    match running.get(&app.name) {
                        Some(running) => drop(running.app.send_if_modified(|current| {
                            let differs = **current != *app;
                            if differs {
                                *current = Arc::new(app.clone());
                            }
                            differs
                        })),
                        None => {
                            let started = self.spawn_app(Arc::new(app.clone()), tasks.child());
                            running.insert(app.name.clone(), started);
                        }
                    }
                }
            }
        })
    }

    fn spawn_app(&self, app: Arc<App>, tasks: Tasks) -> AppTask {
        let task = AppTask { app: watch::Sender::new(app), tasks, is_down: Arc::default() };
        let serve = match self.is_clustered {
            false => self.serve(&task),
            true => Box::pin(self.clone().serve_while_owner(task.clone())),
        };
        task.tasks.spawn_boxed(TaskKind::transient("events-of-app").graceful(), serve);
        task
    }

    /// Registers the app's dispatcher, and returns the future that runs all of the app's work.
    fn serve(&self, AppTask { app, tasks, is_down }: &AppTask) -> BoxFuture<'static, ()> {
        let (requests, receiver) = mpsc::channel(REQUEST_QUEUE_LEN);
        let (name, manifests) = (app.borrow().name.clone(), app.subscribe());
        self.dispatchers.set(&name, Some(requests));
        let server = self.is_clustered.then(|| self.node.clone());
        let (store, keyspaces) = (Arc::clone(&self.store), self.keyspaces.clone());
        let (transport, now_ms) = (Arc::clone(&self.transport), Arc::clone(&self.now_ms));
        let (dispatchers, extension) = (self.dispatchers.clone(), Arc::clone(&self.extension));
        let shutdown = tasks.child();
        let keep_leases = {
            let (shutdown, is_down) = (tasks.child(), Arc::clone(is_down));
            async move {
                shutdown.cancelled().await;
                !is_down.load(Ordering::Acquire)
            }
        };
        Box::pin(async move {
            let Some(keyspace) = open_keyspace(&keyspaces, &name, &shutdown).await else { return };
            let clock = monotonic_clock(&now_ms);
            let local_app = LocalApp {
                app: manifests.clone(),
                keyspace,
                store: Arc::clone(&store),
                tasks: shutdown.child(),
            };
            let extension = extension(local_app);
            let context =
                DispatchContext::new(&name, keyspace, Arc::clone(&store), transport, clock);
            let rebuilds = RebuildController::new(&name, keyspace, &store, &dispatchers, server);
            let Some(views) = rebuilds.spawn(manifests.clone(), &shutdown).await else { return };
            let dispatcher = Dispatcher::new(context).run(views, receiver, keep_leases);
            let background = async {
                tokio::select! {
                    () = shutdown.cancelled() => {}
                    () = timers::run(Arc::clone(&store), keyspace, Arc::clone(&now_ms)) => {}
                    () = run_schedules(&store, keyspace, manifests.clone(), &now_ms) => {}
                    () = retention::run(Arc::clone(&store), keyspace, manifests) => {}
                }
            };
            tokio::join!(dispatcher, background, extension);
        })
    }
}

/// Wraps `now_ms` in a clock that never goes backward: while the wall clock is behind, it advances
/// by elapsed time. Setting the system clock back thus does not extend delays.
fn monotonic_clock(now_ms: &UnixClock) -> UnixClock {
    let now_ms = Arc::clone(now_ms);
    let last = Mutex::new((0, Instant::now()));
    Arc::new(move || {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        let elapsed_ms = u64::try_from(last.1.elapsed().as_millis()).unwrap_or(u64::MAX);
        let now = now_ms().max(last.0 + elapsed_ms);
        if now > last.0 {
            *last = (now, Instant::now());
        }
        now
    })
}

/// Opens the app's keyspace, with retries. Returns `None` if `shutdown` is cancelled first.
async fn open_keyspace(
    keyspaces: &AppKeyspaces,
    app: &str,
    shutdown: &Tasks,
) -> Option<KeyspaceId> {
    let mut backoff = StoreBackoff::default();
    let open = async {
        loop {
            match keyspaces.get_or_create(app).await {
                Ok(keyspace) => return keyspace,
                Err(error) => {
                    tracing::warn!(app, %error, "failed to open the app's keyspace; event delivery is delayed");
                    backoff.wait().await;
                }
            }
        }
    };
    tokio::select! {
        biased;
        () = shutdown.cancelled() => None,
        keyspace = open => Some(keyspace),
    }
}

/// Runs the app's schedules, and restarts them when the manifest changes.
async fn run_schedules(
    store: &Arc<dyn Store>,
    keyspace: KeyspaceId,
    mut manifests: watch::Receiver<Arc<App>>,
    now_ms: &UnixClock,
) {
    loop {
        let app = manifests.borrow_and_update().clone();
        tokio::select! {
            () = schedules::run(Arc::clone(store), keyspace, app, Arc::clone(now_ms)) => {}
            changed = manifests.changed() => if changed.is_err() { std::future::pending().await }
        }
    }
}
