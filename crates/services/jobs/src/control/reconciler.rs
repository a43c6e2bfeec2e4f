//! The work of the control loop while it holds the epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synod_controller::{Epoch, RangeUpdate, RangeWatcher, RoundError};
use synod_store::{EventKind, KeyRange, KeyValue, SYNOD, Store};
use tokio::time::Instant;

use super::ControlLoopOptions;
use super::app_planner::AppPlanner;
use super::batch::ActionBatch;
use super::cluster_records::{Affected, ClusterRecords};
use super::nodes::NodeMonitor;
use super::ports;
use crate::AppState;
use crate::keys::ObjectKey;
use crate::mirror::JobsMirror;

/// An app name and a service name.
type JobName = (String, String);

/// The control loop's state for one epoch.
pub(super) struct JobReconciler<'a> {
    options: &'a ControlLoopOptions,
    epoch: Epoch,
    mirror: JobsMirror,
    records: ClusterRecords,
    monitor: &'a NodeMonitor,
    watcher: RangeWatcher,
    /// The store's limit on operations per transaction.
    max_ops: usize,
    /// The services to reconcile, by app.
    dirty: BTreeMap<String, BTreeSet<String>>,
    /// The times at which to reconcile jobs even if nothing changes. Monotonic, because the wall
    /// clock may be set back.
    timers: BTreeMap<JobName, Instant>,
    /// Jobs that wait for capacity on a node.
    unplaced: BTreeSet<JobName>,
    /// Corrupt keys that have been logged.
    logged_corrupt_keys: BTreeSet<String>,
}

impl<'a> JobReconciler<'a> {
    pub(super) fn new(
        store: Arc<dyn Store>,
        options: &'a ControlLoopOptions,
        monitor: &'a NodeMonitor,
        epoch: Epoch,
    ) -> Self {
        Self {
            options,
            epoch,
            mirror: JobsMirror::default(),
            records: ClusterRecords::default(),
            monitor,
            max_ops: store.capabilities().max_ops,
            watcher: RangeWatcher::new(store, SYNOD, [KeyRange::all()]),
            dirty: BTreeMap::new(),
            timers: BTreeMap::new(),
            unplaced: BTreeSet::new(),
            logged_corrupt_keys: BTreeSet::new(),
        }
    }

    /// Reconciles changes until the loop is interrupted.
    pub(super) async fn run(&mut self) -> RoundError {
        match self.watcher.try_next().await {
            Ok(snapshot) => self.load(&snapshot),
            Err(error) => return error.into(),
        }
        loop {
            let result = match self.dirty.keys().next().cloned() {
                Some(app) => self.reconcile_app(&app).await,
                None => self.advance().await,
            };
            if let Err(error) = result {
                return error;
            }
        }
    }

    /// Waits for a store update or a timer, and handles it.
    async fn advance(&mut self) -> Result<(), RoundError> {
        let wake = self.timers.values().copied().chain(self.monitor.next_change()).min();
        // Without a timer, use a distant deadline.
        let deadline = wake.unwrap_or_else(|| Instant::now() + Duration::from_secs(86_400));
        // Biased, so that timers see the newest state.
        tokio::select! {
            biased;
            update = self.watcher.try_next() => self.on_update(&update?),
            () = tokio::time::sleep_until(deadline) => self.on_timer(),
        }
        Ok(())
    }

    fn load(&mut self, snapshot: &RangeUpdate) {
        self.mirror.apply(snapshot);
        self.records = ClusterRecords::default();
        for (kind, kv) in snapshot.changes() {
            self.records.on_change(kind, kv);
        }
        self.mark_all();
    }

    fn on_update(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            self.monitor.restart_grace();
            return self.load(update);
        }
        for (kind, kv) in update.changes() {
            self.on_change(kind, kv);
        }
        for (app, services) in &mut self.dirty {
            services
                .extend(self.mirror.apps.get(app).into_iter().flat_map(ports::affected_services));
        }
        self.mirror.revision = update.revision();
    }

    fn on_timer(&mut self) {
        let now = Instant::now();
        self.update_presence();
        let due: Vec<_> = self.timers.iter().filter(|(_, at)| **at <= now).collect();
        let due: Vec<JobName> = due.into_iter().map(|(name, _)| name.clone()).collect();
        for name in due {
            self.timers.remove(&name);
            self.mark_dirty(name);
        }
    }

    fn update_presence(&mut self) {
        if self.monitor.update(&self.mirror, &self.records) {
            self.mark_all();
        }
    }

    /// Applies a change to the mirror, and marks the jobs that it may affect as dirty.
    fn on_change(&mut self, kind: EventKind, kv: &KeyValue) {
        let Some(key) = ObjectKey::parse(&kv.key) else {
            return match self.records.on_change(kind, kv) {
                Some(Affected::All) => self.mark_all(),
                Some(Affected::App(app)) => self.mark_app(&app),
                None => {}
            };
        };
        let service = |mirror: &JobsMirror, app: &str, id: &str| {
            let instance = mirror.apps.get(app)?.instances.get(id)?;
            Some(instance.value.service.clone())
        };
        // A deleted instance is in the mirror only before the change, and a new one only after it.
        let before = match key {
            ObjectKey::Instance { app, id } | ObjectKey::Status { app, id } => {
                service(&self.mirror, app, id)
            }
            _ => None,
        };
        self.apply_in_own_time(key, kind, kv);
        match key {
            ObjectKey::App { app } | ObjectKey::Job { app, .. } => self.mark_app(app),
            ObjectKey::External { app, service } => self.mark_related(app, service),
            ObjectKey::Instance { app, id } | ObjectKey::Status { app, id } => {
                if let Some(service) = before.or_else(|| service(&self.mirror, app, id)) {
                    self.mark_related(app, &service);
                }
                if kind == EventKind::Delete || matches!(key, ObjectKey::Status { .. }) {
                    // The change may have freed capacity.
                    let unplaced = std::mem::take(&mut self.unplaced);
                    unplaced.into_iter().for_each(|name| self.mark_dirty(name));
                }
            }
            ObjectKey::Rollout { .. } => {}
            ObjectKey::Node { .. } => {
                self.monitor.update(&self.mirror, &self.records);
                self.mark_all();
            }
        }
    }

    /// Applies a change to the mirror. In a cluster, an instance counts as ready from the time that
    /// the loop learns of it, because its node's clock may differ.
    fn apply_in_own_time(&mut self, key: ObjectKey<'_>, kind: EventKind, kv: &KeyValue) {
        let (ObjectKey::Status { app, id }, true) = (key, self.records.is_cluster()) else {
            self.mirror.on_change(kind, kv);
            return;
        };
        let known_ms = self.mirror.apps.get(app).and_then(|state| state.statuses.get(id)?.ready_ms);
        self.mirror.on_change(kind, kv);
        let status = self.mirror.apps.get_mut(app).and_then(|state| state.statuses.get_mut(id));
        if let Some(ready_ms) = status.and_then(|status| status.ready_ms.as_mut()) {
            *ready_ms = known_ms.unwrap_or_else(|| (self.options.now_ms)());
        }
    }

    /// Marks a service, its direct dependents, and its transitive dependencies, which may stop
    /// after it.
    fn mark_related(&mut self, app: &str, service: &str) {
        let Some(state) = self.mirror.apps.get(app) else { return };
        let mut affected = BTreeSet::from([service.to_owned()]);
        for (name, job) in &state.jobs {
            if job.value.spec.needs.iter().any(|need| need.service == service) {
                affected.insert(name.clone());
            }
        }
        let mut stack = vec![service];
        while let Some(next) = stack.pop() {
            for need in state.jobs.get(next).iter().flat_map(|job| &job.value.spec.needs) {
                if affected.insert(need.service.clone()) {
                    stack.push(&need.service);
                }
            }
        }
        self.dirty.entry(app.to_owned()).or_default().extend(affected);
    }

    fn mark_dirty(&mut self, (app, service): JobName) {
        self.dirty.entry(app).or_default().insert(service);
    }

    fn mark_app(&mut self, app: &str) {
        let dirty = self.dirty.entry(app.to_owned()).or_default();
        if let Some(state) = self.mirror.apps.get(app) {
            dirty.extend(state.jobs.keys().cloned());
            dirty.extend(state.instances.values().map(|instance| instance.value.service.clone()));
        }
    }

    fn mark_all(&mut self) {
        let apps: Vec<_> = self.mirror.apps.keys().cloned().collect();
        apps.iter().for_each(|app| self.mark_app(app));
    }

    /// Reconciles an app's dirty jobs in one transaction.
    async fn reconcile_app(&mut self, app: &str) -> Result<(), RoundError> {
        self.update_presence();
        let services = self.dirty.remove(app).unwrap_or_default();
        if self.report_corrupt(app) {
            return Ok(());
        }
        let Some(state) = self.mirror.apps.get(app) else { return Ok(()) };
        let now_ms = (self.options.now_ms)();
        let mut planner = AppPlanner {
            app,
            state,
            records: &self.records,
            bindings: self.records.bindings(app),
            nodes: self.monitor.nodes(&self.mirror, &self.records),
            batch: ActionBatch::new(self.max_ops),
            serial: self.mirror.revision.get(),
            now_ms,
        };
        for service in services {
            let Some(plan) = planner.add_service(&service) else {
                self.dirty.entry(app.to_owned()).or_default().insert(service);
                continue;
            };
            let name = (app.to_owned(), service);
            if plan.needs_capacity {
                self.unplaced.insert(name.clone());
            }
            match plan.wake_at_ms.map(|at_ms| Duration::from_millis(at_ms.saturating_sub(now_ms))) {
                Some(wait) => self.timers.insert(name, Instant::now() + wait),
                None => self.timers.remove(&name),
            };
        }
        let mut batch = planner.batch;
        let is_removing = state.record.as_ref().is_some_and(|r| r.value.state == AppState::Remove);
        if is_removing && state.jobs.is_empty() && state.instances.is_empty() {
            batch.remove_app(app, state);
        }
        self.commit(batch).await
    }

    /// Commits the batch, and waits until the mirror includes it.
    async fn commit(&mut self, batch: ActionBatch) -> Result<(), RoundError> {
        if batch.ops.is_empty() {
            return Ok(());
        }
        let written = self.epoch.write(batch.compares, batch.ops).await?;
        while self.mirror.revision < written {
            self.advance().await?;
        }
        Ok(())
    }

    /// Logs each corrupt value of the app once, and returns whether there is any. Such an app is
    /// skipped, because acting on partial state could stop instances that should run.
    fn report_corrupt(&mut self, app: &str) -> bool {
        let Some(state) = self.mirror.apps.get(app) else { return false };
        for (key, error) in &state.corrupt {
            if self.logged_corrupt_keys.insert(key.clone()) {
                tracing::error!(%error, "skipping an app with an unreadable value; delete or repair the value");
            }
        }
        !state.corrupt.is_empty()
    }
}
