//! Drives the rebuilds of read models.
//!
//! A rebuild has four steps. After a crash in any of them, the next daemon resumes from the stored
//! state.
//!
//! 1. Each subscription of the service is served twice: as usual, and from the first event for a
//!    standby instance that builds a new directory.
//! 2. Once the standby has caught up, delivery to the active instance pauses, and the standby
//!    receives the remaining events.
//! 3. One transaction makes the new directory current and gives its checkpoint to the subscription.
//! 4. The gateway shifts requests to the new instance. No event is sent until the old one has
//!    drained.

mod cutover;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synod_controller::{StoreBackoff, list};
use synod_delivery::Checkpoint;
use synod_jobs::{AppChangeError, AppReadError, Jobs, ServiceStatus, StatusWatch};
use synod_spec::{App, Subscription};
use synod_store::{
    Consistency, DeleteRange, Error, KeyRange, KeyspaceId, Op, RangeRequest, Store, Txn,
};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::app_view::DispatchView;
use crate::dispatcher::{DispatcherRequest, LiveStatus};
use crate::dispatcher_registry::DispatcherRegistry;
use crate::rebuild_subscription::{is_rebuild, rebuild_name};
use crate::start_position::last_position;
use crate::storage::{CHECKPOINTS_PREFIX, checkpoint_key, dead_letters_prefix};
use cutover::{DEAD_LETTERS_MAX, cutover_txn};
use view::build_view;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The standby's maximum lag, in events, at which the cutover may start.
const CUTOVER_LAG_MAX: u64 = 100;
/// The longest time for which a cutover pauses delivery to the active instance.
const CUTOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after a cutover that timed out.
const CUTOVER_RETRY_DELAY: Duration = Duration::from_secs(60);

pub(crate) struct RebuildController {
    app: String,
    keyspace: KeyspaceId,
    store: Arc<dyn Store>,
    dispatchers: DispatcherRegistry,
    /// The name of this node, in a cluster.
    server: Option<String>,
    /// The latest status of the app's services.
    services: Vec<ServiceStatus>,
    pauses: BTreeMap<String, CutoverPause>,
    cutover_retry_at: Option<Instant>,
}

/// A pause in delivery to a service's active instance, while the standby catches up.
#[derive(Debug)]
struct CutoverPause {
    directory: u32,
    started_at: Instant,
    /// The progress that the standby must reach. It is final once nothing is in flight to the
    /// active instance.
    target: Checkpoint,
    is_final: bool,
}

#[derive(Debug, ThisError)]
enum RebuildError {
    #[error(transparent)]
    Change(#[from] AppChangeError),
    #[error(transparent)]
    Store(#[from] Error),
}

impl RebuildController {
    pub(crate) fn new(
        app: &str,
        keyspace: KeyspaceId,
        store: &Arc<dyn Store>,
        dispatchers: &DispatcherRegistry,
        server: Option<String>,
    ) -> Self {
        let (app, store, dispatchers) = (app.to_owned(), Arc::clone(store), dispatchers.clone());
        let (services, pauses, retry_at) = Default::default();
        Self {
            app,
            keyspace,
            store,
            dispatchers,
            server,
            services,
            pauses,
            cutover_retry_at: retry_at,
        }
    }

    /// Starts the controller and returns the channel on which it publishes the current view.
    /// Returns `None` if `tasks` is cancelled first.
    pub(crate) async fn spawn(
        mut self,
        manifests: watch::Receiver<Arc<App>>,
        tasks: &Tasks,
    ) -> Option<watch::Receiver<Arc<DispatchView>>> {
        let shutdown = tasks.child();
        let startup = async {
            let mut watch = self.watch_status().await;
            self.next_status(&mut watch).await;
            watch
        };
        let watch = tokio::select! {
            biased;
            () = shutdown.cancelled() => return None,
            watch = startup => watch,
        };
        // An earlier daemon may have left state behind.
        let app = manifests.borrow().clone();
        self.delete_stale_state(&app).await;
        let first = self.view(&app);
        let (views, receiver) = watch::channel(Arc::new(first));
        tasks.spawn(TaskKind::transient("rebuilds-of-app"), async move {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => {}
                () = self.run(manifests, watch, views) => {}
            }
        });
        Some(receiver)
    }

    async fn run(
        mut self,
        mut manifests: watch::Receiver<Arc<App>>,
        mut watch: StatusWatch,
        views: watch::Sender<Arc<DispatchView>>,
    ) {
        loop {
            let is_rebuilding = self.services.iter().any(|item| item.directories.next.is_some());
            let mut needs_cleanup = false;
            tokio::select! {
                biased;
                changed = manifests.changed() => if changed.is_err() { return },
                differs = self.next_status(&mut watch) => needs_cleanup = differs,
                () = sleep(POLL_INTERVAL), if is_rebuilding => {
                    let app = manifests.borrow().clone();
                    if let Err(error) = self.advance(&app).await {
                        tracing::warn!(app = self.app, %error, "failed to advance a rebuild; retrying");
                    }
                }
            }
            let view = self.view(&manifests.borrow());
            views.send_if_modified(|current| {
                let differs = **current != view;
                if differs {
                    *current = Arc::new(view);
                }
                differs
            });
            if needs_cleanup {
                let app = manifests.borrow().clone();
                self.delete_stale_state(&app).await;
            }
        }
    }

    fn view(&self, app: &App) -> DispatchView {
        let paused: BTreeSet<String> = self.pauses.keys().cloned().collect();
        build_view(app, &self.services, &paused, self.server.as_deref())
    }

    async fn watch_status(&self) -> StatusWatch {
        let jobs = Jobs::new(Arc::clone(&self.store));
        let mut backoff = StoreBackoff::default();
        loop {
            match jobs.watch_status(&self.app).await {
                Ok(watch) => return watch,
                Err(error) => self.back_off(&mut backoff, &error).await,
            }
        }
    }

    /// Waits for the app's next status. Returns whether the set of running rebuilds has changed.
    async fn next_status(&mut self, watch: &mut StatusWatch) -> bool {
        let mut backoff = StoreBackoff::default();
        let services = loop {
            match watch.next().await {
                Ok(status) => break status.map(|status| status.services).unwrap_or_default(),
                Err(error) => self.back_off(&mut backoff, &error).await,
            }
        };
        let next_directories = |services: &[ServiceStatus]| -> Vec<Option<u32>> {
            services.iter().map(|service| service.directories.next).collect()
        };
        let changed = next_directories(&services) != next_directories(&self.services);
        self.services = services;
        let services = &self.services;
        let next = |name: &String| {
            let service = services.iter().find(|service| service.name == *name);
            service.and_then(|service| service.directories.next)
        };
        // End the pause once its directory is current. From then on, `served_app` holds events back
        // as needed.
        self.pauses.retain(|service, pause| next(service) == Some(pause.directory));
        changed
    }

    async fn back_off(&self, backoff: &mut StoreBackoff, error: &AppReadError) {
        tracing::warn!(app = self.app, %error, "failed to read the app's status for rebuilds; retrying");
        backoff.wait().await;
    }

    /// Checks each rebuild, and finishes or aborts it if that is due.
    async fn advance(&mut self, app: &App) -> Result<(), RebuildError> {
        let statuses = self.live_statuses().await;
        for service in self.services.clone() {
            let Some(directory) = service.directories.next else { continue };
            let subscriptions = app
                .subscriptions
                .values()
                .filter(|spec| spec.to.as_ref().is_some_and(|to| to.service == service.name));
            let names: Vec<&str> = subscriptions.map(|spec| spec.name.as_str()).collect();
            if let Some(reason) = self.abort_reason(&names, directory, &statuses).await? {
                let jobs = Jobs::new(Arc::clone(&self.store));
                jobs.abort_rebuild(&self.app, &service.name, &reason).await?;
                continue;
            }
            if self.prepare_cutover(&service.name, directory, &names, &statuses).await? {
                self.commit_cutover(&service.name, directory, &names).await?;
            }
        }
        Ok(())
    }

    async fn live_statuses(&self) -> Vec<LiveStatus> {
        let Some(dispatcher) = self.dispatchers.wait_for(&self.app).await else {
            return Vec::new();
        };
        let (reply, response) = oneshot::channel();
        // If the dispatcher has stopped, the result is empty.
        let _ = dispatcher.send(DispatcherRequest::Status(reply)).await;
        response.await.unwrap_or_default()
    }

    /// Returns the reason why a rebuild can never finish, if there is one.
    async fn abort_reason(
        &self,
        names: &[&str],
        directory: u32,
        statuses: &[LiveStatus],
    ) -> Result<Option<String>, Error> {
        if names.is_empty() {
            return Ok(Some("no subscription delivers to it any more".to_owned()));
        }
        for base in names {
            let rebuild = rebuild_name(base, directory);
            let mut count =
                RangeRequest::new(self.keyspace, KeyRange::prefix(dead_letters_prefix(&rebuild)));
            count.count_only = true;
            if self.store.range(count, Consistency::Linearizable).await?.count > DEAD_LETTERS_MAX {
                let status = statuses.iter().find(|status| status.name == rebuild);
                let failure = status.and_then(|status| status.last_failure.as_ref());
                let last = failure.map(|failure| format!("; last failure: {}", failure.reason));
                let last = last.unwrap_or_default();
                return Ok(Some(format!("it rejected more than {DEAD_LETTERS_MAX} events{last}")));
            }
        }
        Ok(None)
    }

    /// Returns whether the standby has every event that the active instance has. Pauses delivery to
    /// the active instance once the standby is close.
    async fn prepare_cutover(
        &mut self,
        service: &str,
        directory: u32,
        names: &[&str],
        statuses: &[LiveStatus],
    ) -> Result<bool, Error> {
        let find = |name: &str| statuses.iter().find(|status| status.name == name);
        let covers = |target: &dyn Fn(&str) -> Option<Checkpoint>| {
            names.iter().all(|base| {
                let rebuild = find(&rebuild_name(base, directory)).map(|status| &status.checkpoint);
                rebuild.zip(target(base)).is_some_and(|(rebuild, target)| rebuild.covers(&target))
            })
        };
        let active_checkpoint = |base: &str| find(base).map(|status| status.checkpoint.clone());
        let Some(pause) = self.pauses.get_mut(service) else {
            let is_backing_off = self.cutover_retry_at.is_some_and(|until| until > Instant::now());
            if !is_backing_off
                && covers(&active_checkpoint)
                && self.is_nearly_caught_up(directory, names, statuses).await?
            {
                // The standby need not finish events that the active instance has not finished.
                let mut target = Checkpoint::default();
                for base in names.iter().filter_map(|base| active_checkpoint(base)) {
                    target.open.extend(base.open);
                    target.backlogs.extend(base.backlogs);
                }
                let pause =
                    CutoverPause { directory, started_at: Instant::now(), target, is_final: false };
                self.pauses.insert(service.to_owned(), pause);
            }
            return Ok(false);
        };
        if pause.started_at.elapsed() > CUTOVER_TIMEOUT {
            self.pauses.remove(service);
            self.cutover_retry_at = Some(Instant::now() + CUTOVER_RETRY_DELAY);
            return Ok(false);
        }
        if names.iter().any(|base| find(base).is_some()) {
            return Ok(false);
        }
        if !pause.is_final {
            pause.target.done = last_position(&*self.store, self.keyspace).await?;
            pause.is_final = true;
        }
        let target = pause.target.clone();
        Ok(covers(&|_| Some(target.clone())))
    }

    /// Returns whether the standby is within [`CUTOVER_LAG_MAX`] of the newest event.
    async fn is_nearly_caught_up(
        &self,
        directory: u32,
        names: &[&str],
        statuses: &[LiveStatus],
    ) -> Result<bool, Error> {
        let last = last_position(&*self.store, self.keyspace).await?;
        Ok(names.iter().all(|base| {
            let rebuild = rebuild_name(base, directory);
            let rebuild = statuses.iter().find(|status| status.name == rebuild);
            rebuild
                .is_some_and(|status| status.checkpoint.done.get() + CUTOVER_LAG_MAX >= last.get())
        }))
    }

    async fn commit_cutover(
        &mut self,
        service: &str,
        directory: u32,
        names: &[&str],
    ) -> Result<(), RebuildError> {
        let (mut compares, mut ops) = (Vec::new(), Vec::new());
        for base in names {
            // With too many dead letters, the next poll aborts the rebuild.
            let Some(txn) = cutover_txn(&*self.store, self.keyspace, base, directory).await? else {
                return Ok(());
            };
            compares.extend(txn.0);
            ops.extend(txn.1);
        }
        let jobs = Jobs::new(Arc::clone(&self.store));
        if jobs.finish_rebuild(&self.app, service, directory, (compares, ops)).await? {
            tracing::info!(app = self.app, service, directory, "rebuild finished");
        }
        Ok(())
    }

    /// Deletes the checkpoints and dead letters of aborted rebuilds.
    async fn delete_stale_state(&self, app: &App) {
        let next = |spec: &Subscription| {
            let to = &spec.to.as_ref()?.service;
            let service = self.services.iter().find(|service| service.name == *to)?;
            Some(rebuild_name(&spec.name, service.directories.next?))
        };
        let next: BTreeSet<String> = app.subscriptions.values().filter_map(next).collect();
        let cleared = async {
            let listing =
                list(&*self.store, self.keyspace, &[KeyRange::prefix(CHECKPOINTS_PREFIX)]).await?;
            let names = listing.kvs.iter().map(|kv| kv.key.to_text_lossy());
            let names =
                names.filter_map(|key| Some(key.strip_prefix(CHECKPOINTS_PREFIX)?.to_owned()));
            let is_stale = |name: &String| is_rebuild(name) && !next.contains(name);
            for name in names.filter(is_stale) {
                let ranges = [
                    KeyRange::key(checkpoint_key(&name)),
                    KeyRange::prefix(dead_letters_prefix(&name)),
                ];
                let delete = |range| Op::Delete(DeleteRange::new(self.keyspace, range));
                self.store.txn(Txn::new(ranges.map(delete).into())).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = cleared.await {
            // The next change of the app retries this.
            tracing::debug!(app = self.app, %error, "failed to delete the state of an aborted rebuild");
        }
    }
}
