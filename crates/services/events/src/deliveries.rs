//! Delivers the events of all apps that live on a node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use synod_controller::StoreBackoff;
use synod_jobs::{AppRecord, Residents};
use synod_spec::App;
use synod_store::{BoxFuture, KeyspaceId, Store};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::courier::{Clock, Courier, Desk};
use crate::couriers::Couriers;
use crate::post::Post;
use crate::rebuilds::Rebuilds;
use crate::{Keyspaces, retention, schedules, timers};

/// What waits for the task of an app. It takes each at once.
const REQUESTS: usize = 64;

/// What delivering events needs.
pub struct Deliveries {
    /// Where the events are.
    pub store: Arc<dyn Store>,
    /// The keyspaces of the apps.
    pub keyspaces: Keyspaces,
    /// The node; its daemon delivers to the apps whose `up` was called there.
    pub node: String,
    /// Brings events to services.
    pub post: Post,
    /// Milliseconds since the Unix epoch.
    pub now_ms: Clock,
    /// What else is done for each of these apps.
    pub companion: Companion,
    pub(crate) couriers: Couriers,
}

/// What else is done for an app, until its tasks are cancelled.
pub type Companion = Arc<dyn Fn(Resident) -> BoxFuture<'static, ()> + Send + Sync>;

/// An app that lives on a node.
pub struct Resident {
    /// What its newest manifest says.
    pub app: watch::Receiver<Arc<App>>,
    /// Where it keeps what belongs to it.
    pub keyspace: KeyspaceId,
    /// Cancelled when the app, or the daemon, ends.
    pub ends: Tasks,
}

/// An app whose events are delivered.
struct Served {
    app: watch::Sender<Arc<App>>,
    tasks: Tasks,
    /// Whether the app was taken down, and not only left to the next daemon.
    is_down: Arc<AtomicBool>,
}

impl Deliveries {
    /// Delivers until `tasks` is cancelled.
    pub fn run(self, tasks: Tasks) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut backoff = StoreBackoff::default();
            while let Err(error) = self.keyspaces.find().await {
                tracing::warn!(%error, "events can't be delivered yet");
                tokio::select! {
                    biased;
                    () = tasks.cancelled() => return,
                    () = backoff.wait() => {}
                }
            }
            let mut residents = Residents::new(Arc::clone(&self.store), &self.node);
            let mut keyspaces = self.keyspaces.known();
            let mut apps: BTreeMap<String, Arc<AppRecord>> = BTreeMap::new();
            let mut served: BTreeMap<String, Served> = BTreeMap::new();
            loop {
                tokio::select! {
                    biased;
                    () = tasks.cancelled() => return,
                    now = residents.next() => apps.clone_from(now),
                    Ok(()) = keyspaces.changed() => {}
                }
                let used = keyspaces.borrow_and_update().clone();
                // An app that publishes nothing, and listens to nothing, costs nothing.
                let wanted = |name: &String| {
                    let app = &apps.get(name)?.app;
                    let has_events = used.contains_key(name)
                        || !app.subscriptions.is_empty()
                        || !app.sagas.is_empty()
                        || !app.schedules.is_empty();
                    has_events.then_some(app)
                };
                served.retain(|name, served| {
                    let stays = wanted(name).is_some();
                    if !stays {
                        self.couriers.set(name, None);
                        served.is_down.store(true, Ordering::Release);
                        served.tasks.cancel();
                    }
                    stays
                });
                for app in apps.keys().filter_map(wanted) {
                    match served.get(&app.name) {
                        Some(served) => drop(served.app.send_if_modified(|known| {
                            let differs = **known != *app;
                            if differs {
                                *known = Arc::new(app.clone());
                            }
                            differs
                        })),
                        None => {
                            let begun = self.serve(Arc::new(app.clone()), tasks.child());
                            served.insert(app.name.clone(), begun);
                        }
                    }
                }
            }
        })
    }

    fn serve(&self, app: Arc<App>, tasks: Tasks) -> Served {
        let (requests, asked) = mpsc::channel(REQUESTS);
        self.couriers.set(&app.name, Some(requests));
        let name = app.name.clone();
        let (app, apps) = watch::channel(app);
        let (store, keyspaces) = (Arc::clone(&self.store), self.keyspaces.clone());
        let (post, now_ms) = (Arc::clone(&self.post), Arc::clone(&self.now_ms));
        let (couriers, companion) = (self.couriers.clone(), Arc::clone(&self.companion));
        let ends = tasks.child();
        let is_down = Arc::new(AtomicBool::new(false));
        let goes_on = {
            let (ends, is_down) = (tasks.child(), Arc::clone(&is_down));
            async move {
                ends.cancelled().await;
                !is_down.load(Ordering::Acquire)
            }
        };
        tasks.spawn(TaskKind::transient("events-of-app").graceful(), async move {
            let Some(keyspace) = keyspace(&keyspaces, &name, &ends).await else { return };
            let steady = steady(&now_ms);
            let resident = Resident { app: apps.clone(), keyspace, ends: ends.child() };
            let companion = companion(resident);
            let desk = Desk::new(&name, keyspace, Arc::clone(&store), post, steady);
            let rebuilds = Rebuilds::new(&name, keyspace, &store, &couriers);
            let Some(served) = rebuilds.follow(apps.clone(), &ends).await else { return };
            let courier = Courier::new(desk).run(served, asked, goes_on);
            let clockwork = async {
                tokio::select! {
                    () = ends.cancelled() => {}
                    () = timers::run(Arc::clone(&store), keyspace, Arc::clone(&now_ms)) => {}
                    () = schedules(&store, keyspace, apps.clone(), &now_ms) => {}
                    () = retention::run(Arc::clone(&store), keyspace, apps) => {}
                }
            };
            tokio::join!(courier, clockwork, companion);
        });
        Served { app, tasks, is_down }
    }
}

/// A clock that never goes back: while the given one is behind, it goes on by itself. So pauses are as long as they are
/// meant to be, whoever sets the machine's clock.
fn steady(now_ms: &Clock) -> Clock {
    let now_ms = Arc::clone(now_ms);
    let last = Mutex::new((0, Instant::now()));
    Arc::new(move || {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        let passed_ms = u64::try_from(last.1.elapsed().as_millis()).unwrap_or(u64::MAX);
        let now = now_ms().max(last.0 + passed_ms);
        if now > last.0 {
            *last = (now, Instant::now());
        }
        now
    })
}

/// The keyspace of an app, as soon as the store gives it; `None` when `ends` does first.
async fn keyspace(keyspaces: &Keyspaces, app: &str, ends: &Tasks) -> Option<KeyspaceId> {
    let mut backoff = StoreBackoff::default();
    let found = async {
        loop {
            match keyspaces.of(app).await {
                Ok(keyspace) => return keyspace,
                Err(error) => {
                    tracing::warn!(app, %error, "its events can't be delivered yet");
                    backoff.wait().await;
                }
            }
        }
    };
    tokio::select! {
        biased;
        () = ends.cancelled() => None,
        keyspace = found => Some(keyspace),
    }
}

/// Publishes what the schedules of an app bring, by its newest manifest.
async fn schedules(
    store: &Arc<dyn Store>,
    keyspace: KeyspaceId,
    mut apps: watch::Receiver<Arc<App>>,
    now_ms: &Clock,
) {
    loop {
        let app = apps.borrow_and_update().clone();
        tokio::select! {
            () = schedules::run(Arc::clone(store), keyspace, app, Arc::clone(now_ms)) => {}
            changed = apps.changed() => if changed.is_err() { std::future::pending().await }
        }
    }
}
