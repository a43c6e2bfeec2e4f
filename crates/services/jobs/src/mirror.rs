//! An in-memory copy of the apps and nodes in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::{RangeUpdate, RangeWatcher, VersionedRecord, list};
use synod_placement::{
    Instance, InstanceStatus, Job, JobSummary, Node, ObservedInstance, RolloutProgress,
    RolloutTrack, summary,
};
use synod_store::{Error as StoreError, EventKind, KeyRange, KeyValue, Revision, SYNOD, Store};

use crate::external::{self, ExternalEndpoints};
use crate::format;
use crate::keys::{self, CorruptValueError, ObjectKey};
use crate::status::{AppOverview, AppStatus, InstanceReport, RolloutStatus, ServiceStatus};
use crate::{AppReadError, AppRecord, NotFoundError};

/// A value with the revision that wrote it.
#[derive(Clone, Debug)]
pub struct Versioned<T> {
    pub value: Arc<T>,
    /// The revision that created the key.
    pub created: Revision,
    pub revision: Revision,
}

/// The stored objects of one app.
#[derive(Clone, Debug, Default)]
pub struct MirroredApp {
    pub record: Option<Versioned<AppRecord>>,
    pub jobs: BTreeMap<String, Versioned<Job>>,
    pub instances: BTreeMap<String, Versioned<Instance>>,
    pub statuses: BTreeMap<String, InstanceStatus>,
    /// By service.
    pub progress: BTreeMap<String, RolloutProgress>,
    /// By service.
    external: BTreeMap<String, ExternalEndpoints>,
    /// Values that cannot be read, by key.
    pub(crate) corrupt: BTreeMap<String, CorruptValueError>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum MirrorScope<'a> {
    All,
    App(&'a str),
}

impl MirrorScope<'_> {
    fn ranges(self) -> Vec<KeyRange> {
        match self {
            Self::All => vec![KeyRange::all()],
            Self::App(app) => vec![
                KeyRange::key(keys::app(app)),
                KeyRange::prefix(keys::external(app, "")),
                KeyRange::prefix(keys::jobs(app)),
                KeyRange::prefix(keys::instances(app)),
                KeyRange::prefix(keys::rollout(app, "")),
                KeyRange::prefix(keys::statuses(app)),
            ],
        }
    }
}

/// A copy of the objects in the store at one revision.
#[derive(Clone, Debug, Default)]
pub struct JobsMirror {
    pub revision: Revision,
    pub apps: BTreeMap<String, MirroredApp>,
    /// The nodes that hold their lease.
    pub nodes: BTreeMap<String, Node>,
}

impl JobsMirror {
    /// Reads everything in `scope` at one revision.
    pub(crate) async fn load(
        store: &dyn Store,
        scope: MirrorScope<'_>,
    ) -> Result<Self, StoreError> {
        let mut mirror = Self::default();
        mirror.apply(&RangeUpdate::Snapshot(list(store, SYNOD, &scope.ranges()).await?));
        Ok(mirror)
    }

    /// Reads everything in `scope`, and returns a watcher for later changes.
    pub(crate) async fn load_and_watch(
        store: Arc<dyn Store>,
        scope: MirrorScope<'_>,
    ) -> Result<(Self, RangeWatcher), StoreError> {
        let mut watcher = RangeWatcher::new(store, SYNOD, scope.ranges());
        let mut mirror = Self::default();
        mirror.apply(&watcher.try_next().await?);
        Ok((mirror, watcher))
    }

    /// Applies a watch update. Returns whether a mirrored object may have changed.
    pub fn apply(&mut self, update: &RangeUpdate) -> bool {
        if update.is_snapshot() {
            *self = Self::default();
        }
        self.revision = update.revision();
        update.changes().fold(update.is_snapshot(), |has_changed, (kind, kv)| {
            self.on_change(kind, kv) | has_changed
        })
    }

    /// Applies a change of one key. Returns whether the key belongs to a mirrored object.
    pub(crate) fn on_change(&mut self, kind: EventKind, kv: &KeyValue) -> bool {
        let Some(key) = ObjectKey::parse(&kv.key) else { return false };
        let app = match key {
            ObjectKey::App { app }
            | ObjectKey::External { app, .. }
            | ObjectKey::Instance { app, .. }
            | ObjectKey::Job { app, .. }
            | ObjectKey::Rollout { app, .. }
            | ObjectKey::Status { app, .. } => app,
            ObjectKey::Node { node } => {
                let value = (kind == EventKind::Put).then(|| keys::decode::<Node>(kv));
                if let Some(Err(error)) = &value {
                    tracing::warn!(%error, "failed to decode a node's record; treating the node as absent");
                }
                insert_or_remove(&mut self.nodes, node, value.and_then(Result::ok));
                return true;
            }
        };
        let state = self.apps.entry(app.to_owned()).or_default();
        match key {
            ObjectKey::App { .. } => {
                state.record = state.decode(kind, kv).map(|value| Versioned::new(value, kv));
            }
            ObjectKey::External { service, .. } => {
                // An unreadable copy counts as absent, because the servers write it again.
                let value =
                    (kind == EventKind::Put).then(|| ExternalEndpoints::from_key_value(kv).ok());
                insert_or_remove(&mut state.external, service, value.flatten().map(|(_, it)| it));
            }
            ObjectKey::Instance { id, .. } => {
                let value = state.decode(kind, kv).map(|value| Versioned::new(value, kv));
                insert_or_remove(&mut state.instances, id, value);
            }
            ObjectKey::Job { service, .. } => {
                let value = state.decode(kind, kv).map(|value| Versioned::new(value, kv));
                insert_or_remove(&mut state.jobs, service, value);
            }
            ObjectKey::Node { .. } => {}
            ObjectKey::Rollout { service, .. } => {
                // Without a readable value, the step's time starts again.
                let value = (kind == EventKind::Put).then(|| keys::decode(kv).ok());
                insert_or_remove(&mut state.progress, service, value.flatten());
            }
            ObjectKey::Status { id, .. } => {
                let value = state.decode(kind, kv);
                insert_or_remove(&mut state.statuses, id, value);
            }
        }
        if state.is_empty() {
            self.apps.remove(app);
        }
        true
    }

    /// Returns the jobs of the apps whose values are all readable.
    pub fn readable_jobs(&self) -> impl Iterator<Item = (&MirroredApp, &Versioned<Job>)> {
        let apps = self.apps.values().filter(|state| state.corrupt.is_empty());
        apps.flat_map(|state| state.jobs.values().map(move |job| (state, job)))
    }

    /// Returns the app, if it exists and all its values are readable.
    pub fn app(&self, app: &str) -> Result<&MirroredApp, AppReadError> {
        let state = self.apps.get(app);
        if let Some(corrupt) = state.and_then(|state| state.corrupt.values().next()) {
            return Err(corrupt.clone().into());
        }
        match state {
            Some(state) if state.record.is_some() => Ok(state),
            _ => Err(NotFoundError::new("app", app, self.apps.keys()).into()),
        }
    }
}

impl MirroredApp {
    /// Decodes a key's new value, and tracks whether it is corrupt.
    fn decode<T: format::StoredValue>(&mut self, kind: EventKind, kv: &KeyValue) -> Option<T> {
        let key = kv.key.to_text_lossy();
        self.corrupt.remove(&key);
        let value = (kind == EventKind::Put).then(|| keys::decode(kv))?;
        value.map_err(|error| self.corrupt.insert(key, error)).ok()
    }

    fn is_empty(&self) -> bool {
        self.record.is_none()
            && self.jobs.is_empty()
            && self.instances.is_empty()
            && self.statuses.is_empty()
            && self.external.is_empty()
            && self.progress.is_empty()
            && self.corrupt.is_empty()
    }

    /// Returns the instances of a service by slot, oldest first within a slot.
    #[must_use]
    pub fn instances_of(&self, service: &str) -> Vec<ObservedInstance<'_>> {
        // Each id starts with `<service>-`, and `.` is the character after `-`.
        let range = self.instances.range(format!("{service}-")..format!("{service}."));
        let all = range.map(|(_, instance)| &*instance.value);
        let matching = all.filter(|instance| instance.service == service);
        let observed = matching
            .map(|instance| ObservedInstance { instance, status: self.statuses.get(&instance.id) });
        let mut observed: Vec<_> = observed.collect();
        observed.sort_by_key(|observed| (observed.instance.slot, observed.instance.serial()));
        observed
    }

    /// Returns the services that depend on `service`, directly or indirectly.
    #[must_use]
    pub fn dependents(&self, service: &str) -> BTreeSet<&str> {
        let mut dependents = BTreeSet::new();
        let mut stack = vec![service];
        while let Some(needed) = stack.pop() {
            for (name, job) in &self.jobs {
                let needs = job.value.spec.needs.iter().any(|need| need.service == needed);
                if needs && dependents.insert(name.as_str()) {
                    stack.push(name);
                }
            }
        }
        dependents
    }

    /// Returns a service in an open rollout that `service` depends on, directly or indirectly.
    #[must_use]
    pub fn rollout_dependency(&self, service: &str) -> Option<&str> {
        let open = self.jobs.iter().filter(|(_, job)| job.value.open_rollout().is_some());
        open.map(|(name, _)| name.as_str()).find(|name| self.dependents(name).contains(service))
    }

    pub(crate) fn summary(&self, job: &Job) -> JobSummary {
        let name = &job.spec.name;
        external::summarize(job, self.external.get(name), summary(job, &self.instances_of(name)))
    }

    pub(crate) fn overview(&self, record: &AppRecord) -> AppOverview {
        AppOverview {
            app: record.app.name.clone(),
            path: record.app.path.clone(),
            state: record.state,
            services: self.jobs.values().map(|job| self.summary(&job.value)).collect(),
        }
    }

    pub(crate) fn status(&self, record: &AppRecord, revision: Revision) -> AppStatus {
        AppStatus {
            app: record.app.name.clone(),
            path: record.app.path.clone(),
            generation: record.generation,
            state: record.state,
            revision: revision.get(),
            services: self
                .jobs
                .iter()
                .map(|(name, job)| self.service_status(name, &job.value))
                .collect(),
            routes: record.app.routes.clone(),
        }
    }

    fn service_status(&self, name: &str, job: &Job) -> ServiceStatus {
        let (runs, observed): (Vec<_>, Vec<_>) = self
            .instances_of(name)
            .into_iter()
            .partition(|observed| observed.instance.run.is_some() && observed.is_exited());
        let rollout = job.rollout.clone().filter(|it| !it.is_abandoned()).map(|state| {
            let canaries = observed.iter().map(|observed| observed.instance);
            let canaries = canaries.filter(|it| job.track(it) == Some(RolloutTrack::Canary));
            RolloutStatus {
                progress: self.progress.get(name).filter(|it| it.belongs_to(&state)).cloned(),
                stable_version: job.stable.as_ref().map(|stable| stable.version.clone()),
                canary_instances: canaries.map(|instance| instance.id.clone()).collect(),
                state,
            }
        });
        let report = |observed: &ObservedInstance<'_>| InstanceReport {
            instance: observed.instance.clone(),
            status: observed.status.cloned(),
        };
        ServiceStatus {
            name: name.to_owned(),
            kind: job.spec.kind,
            desired: job.state,
            summary: self.summary(job),
            external: job.spec.external.clone(),
            meshed: job.spec.is_meshed(),
            version: job.version.clone(),
            needs: job.spec.needs.clone(),
            ports: job.spec.ports.clone(),
            directories: job.directories.clone(),
            bindings: job.bindings.clone(),
            image: job.spec.image().map(|image| image.source.to_string()),
            digest: job.spec.digests().next().map(str::to_owned),
            resources: job.spec.resources,
            restart_when: job.spec.restart.when,
            restart_nonce: job.restart_nonce,
            rollout,
            autoscale: job.spec.autoscale,
            scaling: job.scaling.clone(),
            singleton: job.spec.singleton,
            schedule: job.spec.schedule.clone(),
            runs: job.runs.clone(),
            exited_runs: runs.iter().map(report).collect(),
            instances: observed.iter().map(report).collect(),
        }
    }
}

impl<T> Versioned<T> {
    fn new(value: T, kv: &KeyValue) -> Self {
        Self { value: Arc::new(value), created: kv.create_revision, revision: kv.mod_revision }
    }
}

fn insert_or_remove<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
    match value {
        Some(value) => drop(map.insert(key.to_owned(), value)),
        None => drop(map.remove(key)),
    }
}
