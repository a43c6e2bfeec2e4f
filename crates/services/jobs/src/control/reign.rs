//! The loop while it holds the epoch.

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

use super::LoopOptions;
use super::batch::Batch;
use super::ports;
use crate::AppState;
use crate::keys::Key;
use crate::mirror::{Mirror, MirroredApp, Scope};

/// A job: app and service.
type JobName = (String, String);

/// The loop while it holds the epoch.
pub(super) struct Reign<'a> {
    options: &'a LoopOptions,
    epoch: Epoch,
    mirror: Mirror,
    follow: RangeWatcher,
    /// The most operations in a transaction.
    most: usize,
    /// What to reconsider: apps, and services of them.
    dirty: BTreeMap<String, BTreeSet<String>>,
    /// When to reconsider a job even if nothing changes. The machine's clock may be set back
    /// meanwhile, so these times are not of that one.
    wakes: BTreeMap<JobName, Instant>,
    /// Jobs that wait for room on a node.
    crowded: BTreeSet<JobName>,
    /// Nodes that have instances and are away, and since when.
    away: BTreeMap<String, Instant>,
    /// When the next of them counts as lost.
    lost_at: Option<Instant>,
    /// Corrupt keys that were complained about.
    reported: BTreeSet<String>,
}

impl<'a> Reign<'a> {
    pub(super) async fn begin(
        store: Arc<dyn Store>,
        options: &'a LoopOptions,
        epoch: Epoch,
    ) -> Result<Self, StoreError> {
        let most = store.capabilities().max_ops;
        let (mirror, follow) = Mirror::follow(store, Scope::All).await?;
        let (dirty, wakes, crowded, away, lost_at, reported) = Default::default();
        let mut reign = Self {
            options,
            epoch,
            mirror,
            follow,
            most,
            dirty,
            wakes,
            crowded,
            away,
            lost_at,
            reported,
        };
        reign.mark_all();
        Ok(reign)
    }

    /// Reconsiders what changed until the reign ends.
    pub(super) async fn rule(&mut self) -> RoundError {
        loop {
            let acted = match self.dirty.keys().next().cloned() {
                Some(app) => self.act(&app).await,
                None => self.advance().await,
            };
            if let Err(interrupt) = acted {
                return interrupt;
            }
        }
    }

    /// Waits for the next thing to happen, and takes note of it.
    async fn advance(&mut self) -> Result<(), RoundError> {
        let wake = self.wakes.values().copied().chain(self.lost_at).min();
        // The far end of time where nothing is to be waited for.
        let deadline = wake.unwrap_or_else(|| Instant::now() + Duration::from_secs(86_400));
        // Biased, so that what wakes considers the newest state.
        tokio::select! {
            biased;
            news = self.follow.try_next() => self.on_news(&news?),
            () = tokio::time::sleep_until(deadline) => self.on_wake(),
        }
        Ok(())
    }

    fn on_news(&mut self, news: &RangeUpdate) {
        if news.is_snapshot() {
            self.mirror.apply(news);
            return self.mark_all();
        }
        for (kind, kv) in news.changes() {
            self.on_change(kind, kv);
        }
        self.mirror.revision = news.revision();
    }

    fn on_wake(&mut self) {
        let now = Instant::now();
        if self.lost_at.is_some_and(|at| at <= now) {
            self.lost_at = None;
            self.mark_all();
        }
        let due: Vec<_> = self.wakes.iter().filter(|(_, at)| **at <= now).collect();
        let due: Vec<JobName> = due.into_iter().map(|(name, _)| name.clone()).collect();
        for name in due {
            self.wakes.remove(&name);
            self.mark(name);
        }
    }

    /// Takes note of a change: updates the copy, and marks the jobs that it may concern.
    fn on_change(&mut self, kind: EventKind, kv: &KeyValue) {
        let Some(key) = Key::parse(&kv.key) else { return };
        let service = |mirror: &Mirror, app: &str, id: &str| {
            let instance = mirror.apps.get(app)?.instances.get(id)?;
            Some(instance.value.service.clone())
        };
        // A deleted instance is known only before, a new one only after.
        let before = match key {
            Key::Instance { app, id } | Key::Status { app, id } => service(&self.mirror, app, id),
            _ => None,
        };
        self.mirror.on_change(kind, kv);
        match key {
            Key::App { app } | Key::Job { app, .. } => self.mark_app(app),
            Key::Instance { app, id } | Key::Status { app, id } => {
                if let Some(service) = before.or_else(|| service(&self.mirror, app, id)) {
                    self.mark_around(app, &service);
                }
                if let Some(state) = self.mirror.apps.get(app) {
                    let concerned = ports::concerned(state);
                    self.dirty.entry(app.to_owned()).or_default().extend(concerned);
                }
                if kind == EventKind::Delete || matches!(key, Key::Status { .. }) {
                    // It may have made room.
                    let crowded = std::mem::take(&mut self.crowded);
                    crowded.into_iter().for_each(|name| self.mark(name));
                }
            }
            Key::Node { .. } => self.mark_all(),
        }
    }

    /// Marks a service, those that wait for it, and those that may stop once it has.
    fn mark_around(&mut self, app: &str, service: &str) {
        let Some(state) = self.mirror.apps.get(app) else { return };
        let mut concerned = BTreeSet::from([service.to_owned()]);
        for (name, job) in &state.jobs {
            if job.value.spec.needs.iter().any(|need| need.service == service) {
                concerned.insert(name.clone());
            }
        }
        let mut ahead = vec![service];
        while let Some(next) = ahead.pop() {
            for need in state.jobs.get(next).iter().flat_map(|job| &job.value.spec.needs) {
                if concerned.insert(need.service.clone()) {
                    ahead.push(&need.service);
                }
            }
        }
        self.dirty.entry(app.to_owned()).or_default().extend(concerned);
    }

    fn mark(&mut self, (app, service): JobName) {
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

    /// Reconsiders what is marked of an app, in one transaction.
    async fn act(&mut self, app: &str) -> Result<(), RoundError> {
        let services = self.dirty.remove(app).unwrap_or_default();
        let Some(state) = self.mirror.apps.get(app).cloned() else { return Ok(()) };
        if self.report(&state) {
            return Ok(());
        }
        let mut nodes = self.nodes();
        let mut batch = Batch::new(self.most);
        for service in services {
            let name = (app.to_owned(), service);
            if !batch.has_room() {
                self.mark(name);
                continue;
            }
            self.consider(&mut batch, &state, name, &mut nodes);
        }
        let ends = state.record.as_ref().is_some_and(|r| r.value.state == AppState::Remove);
        if ends && state.jobs.is_empty() && state.instances.is_empty() {
            batch.remove_app(app, &state);
        }
        self.commit(batch).await
    }

    /// Adds what is to do for one job to the batch.
    fn consider(
        &mut self,
        batch: &mut Batch,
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
                must_release_data: lends_data(state, &job.value.spec, &needs),
                port_holders: ports::taken(state, &job.value),
                ports_to_release: ports::claimed(state, service),
                needs,
                dependents: stopping_dependents(state, service),
                nodes,
                serial: self.mirror.revision.get(),
            };
            reconcile(&view, now_ms)
        };
        let ReconcilePlan { actions, wake_at_ms, needs_capacity: wants_room } = plan;
        match wake_at_ms {
            Some(at_ms) => {
                let wait = Duration::from_millis(at_ms.saturating_sub(now_ms));
                self.wakes.insert(name.clone(), Instant::now() + wait);
            }
            None => drop(self.wakes.remove(&name)),
        }
        if wants_room {
            self.crowded.insert(name.clone());
        }
        for action in actions {
            if !batch.has_room() {
                self.mark(name);
                return;
            }
            occupy(nodes, app, service, &action);
            self.add(batch, state, &name, action);
        }
    }

    fn add(
        &mut self,
        batch: &mut Batch,
        state: &MirroredApp,
        name: &JobName,
        action: ReconcileAction,
    ) {
        let (app, service) = name;
        tracing::debug!(app, service, ?action, "reconcile");
        if let Err(error) = batch.act(app, service, state, action) {
            tracing::error!(%error, "an instance cannot be written");
        }
    }

    /// Ends instances that belong to no job.
    fn remove_orphans(&mut self, batch: &mut Batch, state: &MirroredApp, name: &JobName) {
        for orphan in state.instances_of(&name.1) {
            let ObservedInstance { instance, .. } = orphan;
            if !batch.has_room() {
                return self.mark(name.clone());
            }
            let id = instance.id.clone();
            let is_gone = orphan.is_exited() || instance.desired == Desired::Hold;
            let action = match instance.desired {
                _ if is_gone || !self.is_there(instance.node.as_deref()) => {
                    ReconcileAction::Remove { id }
                }
                Desired::Stop => continue,
                _ => ReconcileAction::Stop { id },
            };
            self.add(batch, state, name, action);
        }
    }

    /// Writes the batch, and reads up to it.
    async fn commit(&mut self, batch: Batch) -> Result<(), RoundError> {
        if batch.ops.is_empty() {
            return Ok(());
        }
        let written = self.epoch.write(batch.compares, batch.ops).await?;
        while self.mirror.revision < written {
            self.advance().await?;
        }
        Ok(())
    }

    /// Whether something of the app cannot be read; complains about it once. Such an app is left
    /// alone: acting on half of what is known could stop what should run.
    fn report(&mut self, state: &MirroredApp) -> bool {
        for (key, error) in &state.corrupt {
            if self.reported.insert(key.clone()) {
                tracing::error!(%error, "an app is left as it is; delete or repair the value");
            }
        }
        !state.corrupt.is_empty()
    }

    /// The nodes with what is on them. One that went away a moment ago is listed, but takes
    /// nothing new: its instances may well run on, and it may come back.
    fn nodes(&mut self) -> Vec<NodeLoad> {
        let now = Instant::now();
        let listed = self.mirror.nodes.values().cloned().map(|node| (node.name.clone(), node));
        let mut loads: BTreeMap<_, _> = listed.map(|(name, n)| (name, NodeLoad::new(n))).collect();
        let (mut away, mut lost_at) = (BTreeMap::new(), None::<Instant>);
        for state in self.mirror.apps.values() {
            for instance in state.instances.values().map(|instance| &instance.value) {
                let Some(name) = &instance.node else { continue };
                if !loads.contains_key(name) {
                    let since = self.away.get(name).copied().unwrap_or(now);
                    away.insert(name.clone(), since);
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
        (self.away, self.lost_at) = (away, lost_at);
        loads.into_values().collect()
    }

    fn is_there(&self, node: Option<&str>) -> bool {
        let lost = |name| {
            let since = self.away.get(name).copied();
            since.is_some_and(|since| since + self.options.lost_after <= Instant::now())
        };
        node.is_some_and(|name| self.mirror.nodes.contains_key(name) || !lost(name))
    }

    fn now_ms(&self) -> u64 {
        (self.options.now_ms)()
    }
}

/// The services that must be gone before `service` may stop.
fn stopping_dependents(state: &MirroredApp, service: &str) -> Vec<String> {
    let dependents = state.dependents(service).into_iter();
    let waits_for = dependents.filter(|name| {
        let stops = state.jobs.get(*name).is_some_and(|job| job.value.state != JobState::Run);
        stops && !state.instances_of(name).is_empty()
    });
    waits_for.map(str::to_owned).collect()
}

/// Whether a task that `spec` needs waits for a directory that the instances of `spec` own.
fn lends_data(state: &MirroredApp, spec: &Service, needs: &BTreeMap<String, JobSummary>) -> bool {
    needs.iter().any(|(name, summary)| {
        let task = state.jobs.get(name).map(|job| &job.value.spec);
        summary.kind == Kind::Task
            && summary.state == ServiceState::Starting
            && task.is_some_and(|task| {
                task.directories().any(|own| spec.directories().any(|at| at == own))
            })
    })
}

/// Takes up the room that an action will need.
fn occupy(nodes: &mut [NodeLoad], app: &str, service: &str, action: &ReconcileAction) {
    let node = match action {
        ReconcileAction::Create(instance) => instance.node.as_ref(),
        ReconcileAction::Run { node, .. } => Some(node),
        _ => None,
    };
    if let Some(load) = nodes.iter_mut().find(|load| Some(&load.node.name) == node) {
        load.add(app, service);
    }
}
