//! Rebuilds of read models: what their second instances are told, and when these take over.
//!
//! A rebuild has four steps, and whoever is killed in any of them leaves the next one to go on with what is stored.
//!
//! 1. The subscriptions of the service are served twice: as always, and from the first event on for the instance that
//!    fills another directory.
//! 2. When the second one knows what the first one does, the first one is told nothing more for a moment, and the
//!    second one gets what was on its way.
//! 3. One transaction makes the directory the current one, and gives its checkpoint to the subscription.
//! 4. The gateway moves the requests. Until the old instance has none any more, no event is sent.

mod arrange;
mod hand_over;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synod_controller::{StoreBackoff, list};
use synod_delivery::Checkpoint;
use synod_jobs::{ChangeError, Jobs, ReadError, ServiceStatus, StatusWatch};
use synod_spec::{App, Subscription};
use synod_store::{
    Consistency, DeleteRange, Error, KeyRange, KeyspaceId, Op, RangeRequest, Store, Txn,
};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::beginning::last_position;
use crate::courier::{LineStatus, Request};
use crate::couriers::Couriers;
use crate::rebuild_subscription::{is_beside, name};
use crate::scene::Scene;
use crate::stored::{SUBSCRIPTIONS, dead_letters, subscription};
use arrange::scene;
use hand_over::{DEAD_MAX, hand_over};

/// From one look at a rebuild to the next.
const LOOK: Duration = Duration::from_millis(50);
/// So few events may be left to do for the second instance when the first one is told nothing more.
const NEAR: u64 = 100;
/// How long that may take.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long it is left alone when that was in vain.
const REST: Duration = Duration::from_secs(60);

pub(crate) struct Rebuilds {
    app: String,
    keyspace: KeyspaceId,
    store: Arc<dyn Store>,
    couriers: Couriers,
    /// The app's services, as they stood last.
    services: Vec<ServiceStatus>,
    pauses: BTreeMap<String, Pause>,
    rests_until: Option<Instant>,
}

/// The present instance of a service is told nothing more.
#[derive(Debug)]
struct Pause {
    directory: u32,
    since: Instant,
    /// What it may know of. How far that goes is settled once nothing is on its way to it any more.
    known: Checkpoint,
    is_settled: bool,
}

#[derive(Debug, ThisError)]
enum Trouble {
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error(transparent)]
    Store(#[from] Error),
}

impl Rebuilds {
    pub(crate) fn new(
        app: &str,
        keyspace: KeyspaceId,
        store: &Arc<dyn Store>,
        couriers: &Couriers,
    ) -> Self {
        let (app, store, couriers) = (app.to_owned(), Arc::clone(store), couriers.clone());
        let (services, pauses, rests_until) = Default::default();
        Self { app, keyspace, store, couriers, services, pauses, rests_until }
    }

    /// The app as it is to be delivered to, at first and then after each change; `None` when `tasks` end before.
    pub(crate) async fn follow(
        mut self,
        apps: watch::Receiver<Arc<App>>,
        tasks: &Tasks,
    ) -> Option<watch::Receiver<Arc<Scene>>> {
        let ends = tasks.child();
        let begin = async {
            let mut watch = self.watch().await;
            self.read(&mut watch).await;
            watch
        };
        let watch = tokio::select! {
            biased;
            () = ends.cancelled() => return None,
            watch = begin => watch,
        };
        // Also what an earlier daemon left.
        let app = apps.borrow().clone();
        self.clear(&app).await;
        let first = self.arranged(&app);
        let (arranged, receiver) = watch::channel(Arc::new(first));
        tasks.spawn(TaskKind::transient("rebuilds-of-app"), async move {
            tokio::select! {
                biased;
                () = ends.cancelled() => {}
                () = self.run(apps, watch, arranged) => {}
            }
        });
        Some(receiver)
    }

    async fn run(
        mut self,
        mut apps: watch::Receiver<Arc<App>>,
        mut watch: StatusWatch,
        arranged: watch::Sender<Arc<Scene>>,
    ) {
        loop {
            let is_under_way = self.services.iter().any(|one| one.directories.next.is_some());
            let mut is_over = false;
            tokio::select! {
                biased;
                changed = apps.changed() => if changed.is_err() { return },
                differs = self.read(&mut watch) => is_over = differs,
                () = sleep(LOOK), if is_under_way => {
                    let app = apps.borrow().clone();
                    if let Err(error) = self.look(&app).await {
                        tracing::warn!(app = self.app, %error, "a rebuild does not get on; trying again");
                    }
                }
            }
            let now = self.arranged(&apps.borrow());
            arranged.send_if_modified(|known| {
                let differs = **known != now;
                if differs {
                    *known = Arc::new(now);
                }
                differs
            });
            if is_over {
                let app = apps.borrow().clone();
                self.clear(&app).await;
            }
        }
    }

    fn arranged(&self, app: &App) -> Scene {
        let ripe: BTreeSet<String> = self.pauses.keys().cloned().collect();
        scene(app, &self.services, &ripe)
    }

    async fn watch(&self) -> StatusWatch {
        let jobs = Jobs::new(Arc::clone(&self.store));
        let mut backoff = StoreBackoff::default();
        loop {
            match jobs.watch_status(&self.app).await {
                Ok(watch) => return watch,
                Err(error) => self.rest(&mut backoff, &error).await,
            }
        }
    }

    /// Waits until the app stands otherwise than it did. Returns whether other rebuilds are under way than before.
    async fn read(&mut self, watch: &mut StatusWatch) -> bool {
        let mut backoff = StoreBackoff::default();
        let services = loop {
            match watch.next().await {
                Ok(status) => break status.map(|status| status.services).unwrap_or_default(),
                Err(error) => self.rest(&mut backoff, &error).await,
            }
        };
        let begun = |services: &[ServiceStatus]| -> Vec<Option<u32>> {
            services.iter().map(|service| service.directories.next).collect()
        };
        let is_new = begun(&services) != begun(&self.services);
        self.services = services;
        let services = &self.services;
        let next = |name: &String| {
            let service = services.iter().find(|service| service.name == *name);
            service.and_then(|service| service.directories.next)
        };
        // What is the current directory now needs no pause: `arrange` sees to the rest.
        self.pauses.retain(|service, pause| next(service) == Some(pause.directory));
        is_new
    }

    async fn rest(&self, backoff: &mut StoreBackoff, error: &ReadError) {
        tracing::warn!(app = self.app, %error, "its rebuilds can't be looked after yet");
        backoff.wait().await;
    }

    /// Looks how far each rebuild is, and does what is due.
    async fn look(&mut self, app: &App) -> Result<(), Trouble> {
        let lines = self.lines().await;
        for service in self.services.clone() {
            let Some(directory) = service.directories.next else { continue };
            let to_it = app
                .subscriptions
                .values()
                .filter(|spec| spec.to.as_ref().is_some_and(|to| to.service == service.name));
            let names: Vec<&str> = to_it.map(|spec| spec.name.as_str()).collect();
            if let Some(why) = self.hopeless(&names, directory, &lines).await? {
                let jobs = Jobs::new(Arc::clone(&self.store));
                jobs.abort_rebuild(&self.app, &service.name, &why).await?;
                continue;
            }
            if self.is_ripe(&service.name, directory, &names, &lines).await? {
                self.finish(&service.name, directory, &names).await?;
            }
        }
        Ok(())
    }

    /// How the subscriptions stand that are served now.
    async fn lines(&self) -> Vec<LineStatus> {
        let Some(courier) = self.couriers.of(&self.app).await else { return Vec::new() };
        let (answer, answered) = oneshot::channel();
        // One that has ended answers nothing.
        let _ = courier.send(Request::Status(answer)).await;
        answered.await.unwrap_or_default()
    }

    /// Why a rebuild will never be done.
    async fn hopeless(
        &self,
        names: &[&str],
        directory: u32,
        lines: &[LineStatus],
    ) -> Result<Option<String>, Error> {
        if names.is_empty() {
            return Ok(Some("no subscription delivers to it any more".to_owned()));
        }
        for own in names {
            let beside = name(own, directory);
            let mut count =
                RangeRequest::new(self.keyspace, KeyRange::prefix(dead_letters(&beside)));
            count.count_only = true;
            if self.store.range(count, Consistency::Linearizable).await?.count > DEAD_MAX {
                let line = lines.iter().find(|line| line.name == beside);
                let failure = line.and_then(|line| line.failure.as_ref());
                let last =
                    failure.map(|failure| format!(", the last one because it {}", failure.reason));
                let last = last.unwrap_or_default();
                return Ok(Some(format!("it refused more than {DEAD_MAX} events{last}")));
            }
        }
        Ok(None)
    }

    /// Whether the second instance knows all that the first one does. When it is about to, the first one is told
    /// nothing more.
    async fn is_ripe(
        &mut self,
        service: &str,
        directory: u32,
        names: &[&str],
        lines: &[LineStatus],
    ) -> Result<bool, Error> {
        let find = |name: &str| lines.iter().find(|line| line.name == name);
        let covers = |known: &dyn Fn(&str) -> Option<Checkpoint>| {
            names.iter().all(|own| {
                let beside = find(&name(own, directory)).map(|line| &line.checkpoint);
                beside.zip(known(own)).is_some_and(|(beside, known)| beside.covers(&known))
            })
        };
        let present = |own: &str| find(own).map(|line| line.checkpoint.clone());
        let Some(pause) = self.pauses.get_mut(service) else {
            let rests = self.rests_until.is_some_and(|until| until > Instant::now());
            if !rests && covers(&present) && self.is_near(directory, names, lines).await? {
                // What it does not get done, the other one need not either.
                let mut known = Checkpoint::default();
                for own in names.iter().filter_map(|own| present(own)) {
                    known.open.extend(own.open);
                    known.backlogs.extend(own.backlogs);
                }
                let pause = Pause { directory, since: Instant::now(), known, is_settled: false };
                self.pauses.insert(service.to_owned(), pause);
            }
            return Ok(false);
        };
        if pause.since.elapsed() > PAUSE_MAX {
            self.pauses.remove(service);
            self.rests_until = Some(Instant::now() + REST);
            return Ok(false);
        }
        if names.iter().any(|own| find(own).is_some()) {
            return Ok(false);
        }
        if !pause.is_settled {
            pause.known.done = last_position(&*self.store, self.keyspace).await?;
            pause.is_settled = true;
        }
        let known = pause.known.clone();
        Ok(covers(&|_| Some(known.clone())))
    }

    /// Whether the second instance lacks so little that the first one need not wait for it long.
    async fn is_near(
        &self,
        directory: u32,
        names: &[&str],
        lines: &[LineStatus],
    ) -> Result<bool, Error> {
        let last = last_position(&*self.store, self.keyspace).await?;
        Ok(names.iter().all(|own| {
            let beside = name(own, directory);
            let beside = lines.iter().find(|line| line.name == beside);
            beside.is_some_and(|line| line.checkpoint.done.get() + NEAR >= last.get())
        }))
    }

    async fn finish(
        &mut self,
        service: &str,
        directory: u32,
        names: &[&str],
    ) -> Result<(), Trouble> {
        let (mut compares, mut ops) = (Vec::new(), Vec::new());
        for own in names {
            // Too many dead letters end the rebuild at the next look.
            let Some(more) = hand_over(&*self.store, self.keyspace, own, directory).await? else {
                return Ok(());
            };
            compares.extend(more.0);
            ops.extend(more.1);
        }
        let jobs = Jobs::new(Arc::clone(&self.store));
        if jobs.finish_rebuild(&self.app, service, directory, (compares, ops)).await? {
            tracing::info!(app = self.app, service, directory, "a rebuild is done");
        }
        Ok(())
    }

    /// Deletes what is left of rebuilds that came to nothing.
    async fn clear(&self, app: &App) {
        let next = |spec: &Subscription| {
            let to = &spec.to.as_ref()?.service;
            let service = self.services.iter().find(|service| service.name == *to)?;
            Some(name(&spec.name, service.directories.next?))
        };
        let next: BTreeSet<String> = app.subscriptions.values().filter_map(next).collect();
        let cleared = async {
            let known =
                list(&*self.store, self.keyspace, &[KeyRange::prefix(SUBSCRIPTIONS)]).await?;
            let names = known.kvs.iter().map(|kv| kv.key.to_text_lossy());
            let names = names.filter_map(|key| Some(key.strip_prefix(SUBSCRIPTIONS)?.to_owned()));
            let is_over = |name: &String| is_beside(name) && !next.contains(name);
            for name in names.filter(is_over) {
                let ranges =
                    [KeyRange::key(subscription(&name)), KeyRange::prefix(dead_letters(&name))];
                let delete = |range| Op::Delete(DeleteRange::new(self.keyspace, range));
                self.store.txn(Txn::new(ranges.map(delete).into())).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = cleared.await {
            // It is looked for again when the app changes.
            tracing::debug!(app = self.app, %error, "what is left of a rebuild was not deleted");
        }
    }
}
