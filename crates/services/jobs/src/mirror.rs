//! A copy of the objects in the store at one revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::{RangeUpdate, RangeWatcher, list};
use synod_placement::{Instance, InstanceStatus, Job, Node, ObservedInstance, summary};
use synod_store::{Error as StoreError, EventKind, KeyRange, KeyValue, Revision, SYNOD, Store};

use crate::format;
use crate::keys::{self, CorruptValueError, Key};
use crate::status::{AppOverview, AppStatus, InstanceReport, ServiceStatus};
use crate::{AppRecord, NotFound, ReadError};

/// A value with the revision that wrote it.
#[derive(Clone, Debug)]
pub(crate) struct Stored<T> {
    pub(crate) value: Arc<T>,
    pub(crate) revision: Revision,
}

/// Everything that is kept of one app.
#[derive(Clone, Debug, Default)]
pub(crate) struct MirroredApp {
    pub(crate) record: Option<Stored<AppRecord>>,
    pub(crate) jobs: BTreeMap<String, Stored<Job>>,
    pub(crate) instances: BTreeMap<String, Stored<Instance>>,
    pub(crate) statuses: BTreeMap<String, InstanceStatus>,
    /// Values that cannot be read, by key.
    pub(crate) corrupt: BTreeMap<String, CorruptValueError>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    All,
    App(&'a str),
}

impl Scope<'_> {
    fn ranges(self) -> Vec<KeyRange> {
        match self {
            Self::All => vec![KeyRange::all()],
            Self::App(app) => vec![
                KeyRange::key(keys::app(app)),
                KeyRange::prefix(keys::jobs(app)),
                KeyRange::prefix(keys::instances(app)),
                KeyRange::prefix(keys::statuses(app)),
            ],
        }
    }
}

/// A copy of the objects in the store at one revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mirror {
    pub(crate) revision: Revision,
    pub(crate) apps: BTreeMap<String, MirroredApp>,
    pub(crate) nodes: BTreeMap<String, Node>,
}

impl Mirror {
    /// Reads everything in `scope` at one revision.
    pub(crate) async fn load(store: &dyn Store, scope: Scope<'_>) -> Result<Self, StoreError> {
        let mut mirror = Self::default();
        mirror.apply(&RangeUpdate::Snapshot(list(store, SYNOD, &scope.ranges()).await?));
        Ok(mirror)
    }

    /// Reads everything in `scope`, for somebody who follows it from there on.
    pub(crate) async fn follow(
        store: Arc<dyn Store>,
        scope: Scope<'_>,
    ) -> Result<(Self, RangeWatcher), StoreError> {
        let mut follow = RangeWatcher::new(store, SYNOD, scope.ranges());
        let mut mirror = Self::default();
        mirror.apply(&follow.try_next().await?);
        Ok((mirror, follow))
    }

    /// Takes in news; says whether they may be about any object.
    pub(crate) fn apply(&mut self, news: &RangeUpdate) -> bool {
        if news.is_snapshot() {
            *self = Self::default();
        }
        self.revision = news.revision();
        news.changes()
            .fold(news.is_snapshot(), |is_news, (kind, kv)| self.on_change(kind, kv) | is_news)
    }

    /// Takes in a version of a key; says whether it is of an object.
    pub(crate) fn on_change(&mut self, kind: EventKind, kv: &KeyValue) -> bool {
        let Some(key) = Key::parse(&kv.key) else { return false };
        let app = match key {
            Key::App { app }
            | Key::Instance { app, .. }
            | Key::Job { app, .. }
            | Key::Status { app, .. } => app,
            Key::Node { node } => {
                let value = (kind == EventKind::Put).then(|| keys::decode::<Node>(kv));
                if let Some(Err(error)) = &value {
                    tracing::warn!(%error, "a node's record is not usable; the node counts as gone");
                }
                set(&mut self.nodes, node, value.and_then(Result::ok));
                return true;
            }
        };
        let state = self.apps.entry(app.to_owned()).or_default();
        match key {
            Key::App { .. } => {
                state.record = state.read(kind, kv).map(|value| Stored::new(value, kv));
            }
            Key::Instance { id, .. } => {
                let value = state.read(kind, kv).map(|value| Stored::new(value, kv));
                set(&mut state.instances, id, value);
            }
            Key::Job { service, .. } => {
                let value = state.read(kind, kv).map(|value| Stored::new(value, kv));
                set(&mut state.jobs, service, value);
            }
            Key::Node { .. } => {}
            Key::Status { id, .. } => {
                let value = state.read(kind, kv);
                set(&mut state.statuses, id, value);
            }
        }
        if state.is_empty() {
            self.apps.remove(app);
        }
        true
    }

    /// The app, if there is one and all that is kept of it can be read.
    pub(crate) fn app(&self, app: &str) -> Result<&MirroredApp, ReadError> {
        let state = self.apps.get(app);
        if let Some(corrupt) = state.and_then(|state| state.corrupt.values().next()) {
            return Err(corrupt.clone().into());
        }
        match state {
            Some(state) if state.record.is_some() => Ok(state),
            _ => Err(NotFound::new("app", app, self.apps.keys()).into()),
        }
    }
}

impl MirroredApp {
    /// The value that is now at a key, if it can be read.
    fn read<T: format::Stored>(&mut self, kind: EventKind, kv: &KeyValue) -> Option<T> {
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
            && self.corrupt.is_empty()
    }

    /// The instances of a service, oldest first within a slot.
    pub(crate) fn instances_of(&self, service: &str) -> Vec<ObservedInstance<'_>> {
        let all = self.instances.values().map(|instance| &*instance.value);
        let of = all.filter(|instance| instance.service == service);
        let observed = of
            .map(|instance| ObservedInstance { instance, status: self.statuses.get(&instance.id) });
        let mut observed: Vec<_> = observed.collect();
        observed.sort_by_key(|observed| (observed.instance.slot, observed.instance.serial()));
        observed
    }

    /// The services that need `service`, directly or through others.
    pub(crate) fn dependents(&self, service: &str) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        let mut ahead = vec![service];
        while let Some(needed) = ahead.pop() {
            for (name, job) in &self.jobs {
                let needs = job.value.spec.needs.iter().any(|need| need.service == needed);
                if needs && found.insert(name.as_str()) {
                    ahead.push(name);
                }
            }
        }
        found
    }

    pub(crate) fn overview(&self, record: &AppRecord) -> AppOverview {
        let summaries = self.jobs.iter();
        AppOverview {
            app: record.app.name.clone(),
            path: record.app.path.clone(),
            state: record.state,
            services: summaries
                .map(|(name, job)| summary(&job.value, &self.instances_of(name)))
                .collect(),
        }
    }

    pub(crate) fn status(&self, record: &AppRecord, revision: Revision) -> AppStatus {
        AppStatus {
            app: record.app.name.clone(),
            path: record.app.path.clone(),
            generation: record.generation,
            state: record.state,
            revision: revision.get(),
            services: self.jobs.iter().map(|(name, job)| self.service(name, &job.value)).collect(),
            routes: record.app.routes.clone(),
        }
    }

    fn service(&self, name: &str, job: &Job) -> ServiceStatus {
        let observed = self.instances_of(name);
        let report = |observed: &ObservedInstance<'_>| InstanceReport {
            instance: observed.instance.clone(),
            status: observed.status.cloned(),
        };
        ServiceStatus {
            name: name.to_owned(),
            kind: job.spec.kind,
            desired: job.state,
            summary: summary(job, &observed),
            version: job.version.clone(),
            needs: job.spec.needs.clone(),
            ports: job.spec.ports.clone(),
            directories: job.directories.clone(),
            restart_nonce: job.restart_nonce,
            instances: observed.iter().map(report).collect(),
        }
    }
}

impl<T> Stored<T> {
    fn new(value: T, kv: &KeyValue) -> Self {
        Self { value: Arc::new(value), revision: kv.mod_revision }
    }
}

fn set<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
    match value {
        Some(value) => drop(map.insert(key.to_owned(), value)),
        None => drop(map.remove(key)),
    }
}
