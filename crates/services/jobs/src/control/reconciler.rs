//! The work of the control loop while it holds the epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synod_controller::{Epoch, RangeUpdate, RangeWatcher, RoundError};
use synod_placement::{
    Desired, JobState, JobSummary, JobView, Node, NodeLoad, ObservedInstance, ReconcileAction,
    ReconcilePlan, ServiceState, reconcile, summary,
};
use synod_spec::{Kind, Service};
use synod_store::{Error as StoreError, EventKind, KeyValue, Store};
use tokio::time::Instant;

use super::ControlLoopOptions;
use super::batch::ActionBatch;
use super::ports;
use crate::AppState;
use crate::keys::ObjectKey;
use crate::mirror::{JobsMirror, MirrorScope, MirroredApp};

/// An app name and a service name.
type JobName = (String, String);

/// The control loop's state for one epoch.
pub(super) struct JobReconciler<'a> {
    options: &'a ControlLoopOptions,
    epoch: Epoch,
    mirror: JobsMirror,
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
    /// The time at which each node that still has instances disappeared.
    absent_since: BTreeMap<String, Instant>,
    /// The time at which the next absent node counts as lost.
    next_node_lost_at: Option<Instant>,
    /// Corrupt keys that have been logged.
    logged_corrupt_keys: BTreeSet<String>,
}

impl<'a> JobReconciler<'a> {
    pub(super) async fn load(
        store: Arc<dyn Store>,
        options: &'a ControlLoopOptions,
        epoch: Epoch,
    ) -> Result<Self, StoreError> {
        let max_ops = store.capabilities().max_ops;
        let (mirror, watcher) = JobsMirror::load_and_watch(store, MirrorScope::All).await?;
        let (dirty, timers, unplaced, absent_since, lost_at, reported) = Default::default();
        let mut reconciler = Self {
            options,
            epoch,
            mirror,
            watcher,
            max_ops,
            dirty,
            timers,
            unplaced,
            absent_since,
            next_node_lost_at: lost_at,
            logged_corrupt_keys: reported,
        };
        reconciler.mark_all();
        Ok(reconciler)
    }

    /// Reconciles changes until the loop is interrupted.
    pub(super) async fn run(&mut self) -> RoundError {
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
        let wake = self.timers.values().copied().chain(self.next_node_lost_at).min();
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

    fn on_update(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            self.mirror.apply(update);
            return self.mark_all();
        }
        for (kind, kv) in update.changes() {
            self.on_change(kind, kv);
        }
        self.mirror.revision = update.revision();
    }

    fn on_timer(&mut self) {
        let now = Instant::now();
        if self.next_node_lost_at.is_some_and(|at| at <= now) {
            self.next_node_lost_at = None;
            self.mark_all();
        }
        let due: Vec<_> = self.timers.iter().filter(|(_, at)| **at <= now).collect();
        let due: Vec<JobName> = due.into_iter().map(|(name, _)| name.clone()).collect();
        for name in due {
            self.timers.remove(&name);
            self.mark_dirty(name);
        }
    }

    /// Applies a change to the mirror, and marks the jobs that it may affect as dirty.
    fn on_change(&mut self, kind: EventKind, kv: &KeyValue) {
        let Some(key) = ObjectKey::parse(&kv.key) else { return };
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
        self.mirror.on_change(kind, kv);
        match key {
            ObjectKey::App { app } | ObjectKey::Job { app, .. } => self.mark_app(app),
            ObjectKey::Instance { app, id } | ObjectKey::Status { app, id } => {
                if let Some(service) = before.or_else(|| service(&self.mirror, app, id)) {
                    self.mark_related(app, &service);
                }
                if let Some(state) = self.mirror.apps.get(app) {
                    let affected = ports::affected_services(state);
                    self.dirty.entry(app.to_owned()).or_default().extend(affected);
                }
                if kind == EventKind::Delete || matches!(key, ObjectKey::Status { .. }) {
                    // The change may have freed capacity.
                    let unplaced = std::mem::take(&mut self.unplaced);
                    unplaced.into_iter().for_each(|name| self.mark_dirty(name));
                }
            }
            ObjectKey::Node { .. } => self.mark_all(),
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
        let services = self.dirty.remove(app).unwrap_or_default();
        let Some(state) = self.mirror.apps.get(app).cloned() else { return Ok(()) };
        if self.report_corrupt(&state) {
            return Ok(());
        }
        let mut nodes = self.node_loads();
        let mut batch = ActionBatch::new(self.max_ops);
        for service in services {
            let name = (app.to_owned(), service);
            if !batch.has_capacity() {
                self.mark_dirty(name);
                continue;
            }
            self.reconcile_job(&mut batch, &state, name, &mut nodes);
        }
        let is_removing = state.record.as_ref().is_some_and(|r| r.value.state == AppState::Remove);
        if is_removing && state.jobs.is_empty() && state.instances.is_empty() {
            batch.remove_app(app, &state);
        }
        self.commit(batch).await
    }

    /// Adds the actions for one job to the batch.
    fn reconcile_job(
        &mut self,
        batch: &mut ActionBatch,
        state: &MirroredApp,
        name: JobName,
        nodes: &mut [NodeLoad],
    ) {
        let (app, service) = &name;
        let Some(job) = state.jobs.get(service) else {
            return self.remove_orphans(batch, state, &name);
        };
        batch.guard(job);
        let now_ms = self.now_ms();
        let plan = {
            let instances = state.instances_of(service);
            let needs = job.value.spec.needs.iter().filter_map(|need| {
                let needed = state.jobs.get(&need.service)?;
                let summary = summary(&needed.value, &state.instances_of(&need.service));
                Some((need.service.clone(), summary))
            });
            let needs = needs.collect();
            let view = JobView {
                job: &job.value,
                instances,
                must_release_data: task_needs_data(state, &job.value.spec, &needs),
                port_holders: ports::port_holders(state, &job.value),
                ports_to_release: ports::ports_to_release(state, service),
                needs,
                dependents: stopping_dependents(state, service),
                nodes,
                serial: self.mirror.revision.get(),
            };
            reconcile(&view, now_ms)
        };
        let ReconcilePlan { actions, wake_at_ms, needs_capacity } = plan;
        match wake_at_ms {
            Some(at_ms) => {
                let wait = Duration::from_millis(at_ms.saturating_sub(now_ms));
                self.timers.insert(name.clone(), Instant::now() + wait);
            }
            None => drop(self.timers.remove(&name)),
        }
        if needs_capacity {
            self.unplaced.insert(name.clone());
        }
        for action in actions {
            if !batch.has_capacity() {
                self.mark_dirty(name);
                return;
            }
            reserve_capacity(nodes, app, service, &action);
            self.add_action(batch, state, &name, action);
        }
    }

    fn add_action(
        &mut self,
        batch: &mut ActionBatch,
        state: &MirroredApp,
        name: &JobName,
        action: ReconcileAction,
    ) {
        let (app, service) = name;
        tracing::debug!(app, service, ?action, "reconcile");
        if let Err(error) = batch.push(app, service, state, action) {
            tracing::error!(%error, "failed to encode an instance");
        }
    }

    /// Stops and removes instances that belong to no job.
    fn remove_orphans(&mut self, batch: &mut ActionBatch, state: &MirroredApp, name: &JobName) {
        for orphan in state.instances_of(&name.1) {
            let ObservedInstance { instance, .. } = orphan;
            if !batch.has_capacity() {
                return self.mark_dirty(name.clone());
            }
            let id = instance.id.clone();
            let is_gone = orphan.is_exited() || instance.desired == Desired::Hold;
            let action = match instance.desired {
                _ if is_gone || !self.is_node_alive(instance.node.as_deref()) => {
                    ReconcileAction::Remove { id }
                }
                Desired::Stop => continue,
                _ => ReconcileAction::Stop { id },
            };
            self.add_action(batch, state, name, action);
        }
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
    fn report_corrupt(&mut self, state: &MirroredApp) -> bool {
        for (key, error) in &state.corrupt {
            if self.logged_corrupt_keys.insert(key.clone()) {
                tracing::error!(%error, "skipping an app with an unreadable value; delete or repair the value");
            }
        }
        !state.corrupt.is_empty()
    }

    /// Returns the nodes with their load. A node that disappeared recently is listed as ineligible,
    /// because its instances may still be running and it may return.
    fn node_loads(&mut self) -> Vec<NodeLoad> {
        let now = Instant::now();
        let listed = self.mirror.nodes.values().cloned().map(|node| (node.name.clone(), node));
        let mut loads: BTreeMap<_, _> = listed.map(|(name, n)| (name, NodeLoad::new(n))).collect();
        let (mut absent_since, mut lost_at) = (BTreeMap::new(), None::<Instant>);
        for state in self.mirror.apps.values() {
            for instance in state.instances.values().map(|instance| &instance.value) {
                let Some(name) = &instance.node else { continue };
                if !loads.contains_key(name) {
                    let since = self.absent_since.get(name).copied().unwrap_or(now);
                    absent_since.insert(name.clone(), since);
                    let at = since + self.options.lost_after;
                    if now < at {
                        lost_at = Some(lost_at.unwrap_or(at).min(at));
                        let attributes = BTreeMap::new();
                        let name = name.clone();
                        let node = Node { name, eligible: false, capacity: 0, attributes };
                        loads.insert(node.name.clone(), NodeLoad::new(node));
                    }
                }
                let status = state.statuses.get(&instance.id);
                if !(ObservedInstance { instance, status }.is_exited())
                    && let Some(load) = loads.get_mut(name)
                {
                    load.add(&instance.app, &instance.service);
                }
            }
        }
        (self.absent_since, self.next_node_lost_at) = (absent_since, lost_at);
        loads.into_values().collect()
    }

    fn is_node_alive(&self, node: Option<&str>) -> bool {
        let lost = |name| {
            let since = self.absent_since.get(name).copied();
            since.is_some_and(|since| since + self.options.lost_after <= Instant::now())
        };
        node.is_some_and(|name| self.mirror.nodes.contains_key(name) || !lost(name))
    }

    fn now_ms(&self) -> u64 {
        (self.options.now_ms)()
    }
}

/// Returns the services that must exit before `service` may stop.
fn stopping_dependents(state: &MirroredApp, service: &str) -> Vec<String> {
    let dependents = state.dependents(service).into_iter();
    let waits_for = dependents.filter(|name| {
        let stops = state.jobs.get(*name).is_some_and(|job| job.value.state != JobState::Run);
        stops && !state.instances_of(name).is_empty()
    });
    waits_for.map(str::to_owned).collect()
}

/// Whether a task that `spec` needs waits for a directory or volume that the instances of `spec` own.
fn task_needs_data(
    state: &MirroredApp,
    spec: &Service,
    needs: &BTreeMap<String, JobSummary>,
) -> bool {
    needs.iter().any(|(name, summary)| {
        let task = state.jobs.get(name).map(|job| &job.value.spec);
        summary.kind == Kind::Task
            && summary.state == ServiceState::Starting
            && task.is_some_and(|task| {
                task.directories().any(|task_dir| spec.directories().any(|dir| dir == task_dir))
                    || task
                        .exclusive_volumes()
                        .any(|volume| spec.exclusive_volumes().any(|own| own == volume))
            })
    })
}

/// Reserves the node capacity that an action will use.
fn reserve_capacity(nodes: &mut [NodeLoad], app: &str, service: &str, action: &ReconcileAction) {
    let node = match action {
        ReconcileAction::Create(instance) => instance.node.as_ref(),
        ReconcileAction::Run { node, .. } => Some(node),
        _ => None,
    };
    if let Some(load) = nodes.iter_mut().find(|load| Some(&load.node.name) == node) {
        load.add(app, service);
    }
}
