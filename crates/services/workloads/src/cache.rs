//! An in-memory copy of the apps' objects in the namespace.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{BoxStream, StreamExt, select_all};
use serde_json::Value;
use synod_k8s::{MeshProvider, ObjectKind, names};
use synod_kube::{KubeClient, WatchEvent};
use synod_placement::Job;

use crate::meta::{Meta, Owner, describe, text, time_ms};
use crate::object::{ObjectId, ObservedObject, WorkloadCondition, is_workload};
use crate::pod::Pod;

pub(crate) const KINDS: [ObjectKind; 9] = [
    ObjectKind::ConfigMap,
    ObjectKind::DaemonSet,
    ObjectKind::Deployment,
    ObjectKind::Event,
    ObjectKind::Job,
    ObjectKind::Pod,
    ObjectKind::Secret,
    ObjectKind::Service,
    ObjectKind::StatefulSet,
];

pub(crate) enum CacheItem {
    Failure(CreateFailure),
    Object(ObservedObject),
    Pod(Pod),
}

/// An Event that reports a rejected Pod. Only Deployments also have a condition for that.
pub(crate) struct CreateFailure {
    name: String,
    workload_uid: String,
    at_ms: u64,
    reason: String,
}

/// The objects and Pods of one owner.
#[derive(Default)]
pub(crate) struct OwnedObjects {
    pub(crate) objects: BTreeMap<ObjectId, ObservedObject>,
    pub(crate) pods: BTreeMap<String, Pod>,
}

impl OwnedObjects {
    /// Returns the newest workload.
    pub(crate) fn workload(&self) -> Option<(ObjectKind, &ObservedObject)> {
        let workloads = self.objects.iter().filter(|(id, _)| is_workload(id.0));
        workloads.map(|(id, object)| (id.0, object)).max_by_key(|(_, it)| it.meta.created_ms)
    }

    /// Returns the workload that has the job's version.
    pub(crate) fn workload_of(&self, job: &Job) -> Option<&ObservedObject> {
        let mut objects = self.objects.values();
        objects.find(|object| object.stamp.as_ref().is_some_and(|stamp| stamp.is_current(job)))
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.pods.is_empty() || self.workload().is_some()
    }
}

#[derive(Default)]
pub(crate) struct ObjectCache {
    owned: BTreeMap<Owner, OwnedObjects>,
    owners: BTreeMap<ObjectId, Owner>,
    failures: BTreeMap<String, CreateFailure>,
    listed: BTreeSet<ObjectKind>,
    pub(crate) mesh_kinds: &'static [ObjectKind],
    /// The errors of the interrupted watches.
    pub(crate) errors: BTreeMap<ObjectKind, String>,
}

pub(crate) type CacheEvent = (ObjectKind, WatchEvent<CacheItem>);

pub(crate) fn watch(
    kube: &KubeClient,
    mesh_kinds: &[ObjectKind],
) -> BoxStream<'static, CacheEvent> {
    let labels = format!("{}={},{}", names::MANAGED_BY_LABEL, names::MANAGER, names::APP_LABEL);
    select_all(KINDS.iter().chain(mesh_kinds).map(|&kind| {
        let labels = ("labelSelector", labels.clone());
        let events = match kind {
            ObjectKind::Event => {
                kube.watch(kind, ("fieldSelector", "reason=FailedCreate".into()), read_failure)
            }
            ObjectKind::Pod => kube.watch(kind, labels, |pod| CacheItem::Pod(Pod::read(pod))),
            _ => kube.watch(kind, labels, |object| CacheItem::Object(ObservedObject::read(object))),
        };
        events.map(move |event| (kind, event))
    }))
    .boxed()
}

fn read_failure(event: &Value) -> CacheItem {
    CacheItem::Failure(CreateFailure {
        name: text(&event["metadata"]["name"]).into(),
        workload_uid: text(&event["involvedObject"]["uid"]).into(),
        at_ms: time_ms(&event["lastTimestamp"]).unwrap_or(0),
        reason: describe(event),
    })
}

impl CacheItem {
    pub(crate) fn meta(&self) -> Option<&Meta> {
        match self {
            Self::Failure(_) => None,
            Self::Object(ObservedObject { meta, .. }) | Self::Pod(Pod { meta, .. }) => Some(meta),
        }
    }
}

impl ObjectCache {
    pub(crate) fn new(mesh: Option<MeshProvider>) -> Self {
        Self { mesh_kinds: mesh.map(MeshProvider::kinds).unwrap_or_default(), ..Self::default() }
    }

    /// Returns whether every kind has been listed, so that an absent object does not exist. A mesh
    /// that was uninstalled must not stop the apps without one, so its kinds may also have failed.
    pub(crate) fn is_complete(&self) -> bool {
        let is_listed = |kind| self.listed.contains(kind);
        KINDS.iter().all(is_listed)
            && self.mesh_kinds.iter().all(|kind| is_listed(kind) || self.errors.contains_key(kind))
    }

    pub(crate) fn get(&self, owner: &Owner) -> &OwnedObjects {
        static NONE: OwnedObjects =
            OwnedObjects { objects: BTreeMap::new(), pods: BTreeMap::new() };
        self.owned.get(owner).unwrap_or(&NONE)
    }

    /// Returns the owners in `app` that have an object or a Pod.
    pub(crate) fn owners(&self, app: &str) -> impl Iterator<Item = &Owner> {
        self.owned.keys().filter(move |owner| owner.app == app)
    }

    /// Returns the objects of each part of the service whose main part is `main`.
    pub(crate) fn parts(&self, main: Owner) -> impl Iterator<Item = &OwnedObjects> {
        let following = self.owned.range(main.clone()..);
        following.map_while(move |(owner, owned)| owner.is_same_service(&main).then_some(owned))
    }

    pub(crate) fn pod_count(&self) -> usize {
        self.owned.values().map(|owned| owned.pods.len()).sum()
    }

    /// Returns a workload's condition. An Event counts until the next apply or the next new Pod.
    pub(crate) fn condition(&self, workload: &ObservedObject) -> Option<WorkloadCondition> {
        if workload.is_acknowledged && workload.node_count == Some(0) {
            return Some(WorkloadCondition::Rejected("no node matches `place`".to_owned()));
        }
        workload.condition.clone().or_else(|| {
            let failures = self.failures.values().filter(|f| f.workload_uid == workload.meta.uid);
            let last = failures.max_by_key(|failure| failure.at_ms)?;
            let mut pods = self.get(&workload.meta.owner).pods.values();
            (last.at_ms >= workload.applied_ms && pods.all(|pod| last.at_ms >= pod.meta.created_ms))
                .then(|| WorkloadCondition::Rejected(last.reason.clone()))
        })
    }

    pub(crate) fn apply(&mut self, (kind, event): CacheEvent) {
        let previous_error = self.errors.remove(&kind);
        match event {
            WatchEvent::Changed(item) => self.insert(kind, item),
            WatchEvent::Deleted(CacheItem::Failure(gone)) => drop(self.failures.remove(&gone.name)),
            WatchEvent::Deleted(
                CacheItem::Object(ObservedObject { meta, .. }) | CacheItem::Pod(Pod { meta, .. }),
            ) => self.remove(&(kind, meta.name)),
            WatchEvent::Failed(error) => {
                if previous_error.is_none() {
                    tracing::warn!(%kind, %error, "a watch of Kubernetes failed; retrying");
                }
                self.errors.insert(kind, error.to_string());
            }
            WatchEvent::Listed(items) => self.replace(kind, items),
            WatchEvent::Resumed => {}
        }
    }

    fn replace(&mut self, kind: ObjectKind, items: Vec<CacheItem>) {
        let old: Vec<_> = self.owners.keys().filter(|id| id.0 == kind).cloned().collect();
        for id in &old {
            self.remove(id);
        }
        if kind == ObjectKind::Event {
            self.failures.clear();
        }
        for item in items {
            self.insert(kind, item);
        }
        self.listed.insert(kind);
    }

    fn insert(&mut self, kind: ObjectKind, item: CacheItem) {
        match item {
            CacheItem::Failure(new) => drop(self.failures.insert(new.name.clone(), new)),
            CacheItem::Object(new) => {
                self.entry(kind, &new.meta).objects.insert((kind, new.meta.name.clone()), new);
            }
            CacheItem::Pod(new) => {
                self.entry(kind, &new.meta).pods.insert(new.meta.name.clone(), new);
            }
        }
    }

    /// Moves an object's name to its owner, because labels can change.
    fn entry(&mut self, kind: ObjectKind, meta: &Meta) -> &mut OwnedObjects {
        let id = (kind, meta.name.clone());
        self.remove(&id);
        self.owners.insert(id, meta.owner.clone());
        self.owned.entry(meta.owner.clone()).or_default()
    }

    fn remove(&mut self, id: &ObjectId) {
        let Some(owner) = self.owners.remove(id) else { return };
        let Some(owned) = self.owned.get_mut(&owner) else { return };
        owned.objects.remove(id);
        if id.0 == ObjectKind::Pod {
            owned.pods.remove(&id.1);
        }
        if owned.objects.is_empty() && owned.pods.is_empty() {
            self.owned.remove(&owner);
        }
    }
}
