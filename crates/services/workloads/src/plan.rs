//! Computes the requests that make one owner's objects match its job.

use std::sync::Arc;

use serde_json::{Value, json};
use synod_k8s::ObjectKind;

use crate::cache::OwnedObjects;
use crate::meta::Meta;
use crate::object::{DesiredObject, ObjectId, ObservedObject, is_workload};
use crate::pod::{CANCEL_DEADLINE_SECONDS, Pod, PodState};
use crate::stamp::digest;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The task has finished, and must not run again even if its Job is deleted.
    Done,
    /// The run is over or cancelled. Stop its Pod without deleting it.
    KeepLog,
    /// The workload has a rollout's stable version. Update only the other objects.
    KeepPods,
    Remove,
    Run,
    /// Delete the workload, and keep the other objects.
    Stop,
    /// Leave the workload as it is until other services have started or stopped.
    Wait,
}

pub(crate) enum Action {
    Apply(Arc<DesiredObject>),
    Delete { id: ObjectId, uid: String },
    Patch { id: ObjectId, patch: Value, digest: String },
}

impl Action {
    fn delete(kind: ObjectKind, meta: &Meta) -> Option<Self> {
        (!meta.is_terminating)
            .then(|| Self::Delete { id: (kind, meta.name.clone()), uid: meta.uid.clone() })
    }

    pub(crate) fn patch_pod(pod: &Pod, mut patch: Value) -> Self {
        // The uid makes the patch fail if another Pod has taken the name.
        patch["metadata"]["uid"] = pod.meta.uid.clone().into();
        Self::Patch { id: (ObjectKind::Pod, pod.meta.name.clone()), digest: digest(&patch), patch }
    }

    /// Returns whether this deletes a Service that the old Pods of any service may still call.
    pub(crate) fn deletes_gateway_service(&self) -> bool {
        let Self::Delete { id: (ObjectKind::Service, name), .. } = self else { return false };
        name.ends_with("-gateway") || name.ends_with("-route")
    }

    /// Returns the object, and a text that tells this write from others to the same object.
    pub(crate) fn identity(&self) -> (&ObjectId, &String) {
        match self {
            Self::Apply(object) => (&object.id, &object.digest),
            Self::Delete { id, uid } => (id, uid),
            Self::Patch { id, digest, .. } => (id, digest),
        }
    }
}

pub(crate) struct Planner<'a> {
    /// In the order of their creation, with the workload last.
    pub(crate) desired: &'a [Arc<DesiredObject>],
    pub(crate) owned: &'a OwnedObjects,
}

impl Planner<'_> {
    pub(crate) fn plan(&self, goal: Goal) -> Vec<Action> {
        let OwnedObjects { objects, pods } = self.owned;
        let has_workload = objects.keys().any(|id| is_workload(id.0));
        match goal {
            Goal::Done => self.delete(|id| !self.is_desired(id)),
            Goal::KeepLog if pods.values().all(|pod| pod.has_ended) => {
                self.delete(|id| !is_workload(id.0))
            }
            Goal::KeepLog => {
                let patch = json!({ "spec": { "activeDeadlineSeconds": CANCEL_DEADLINE_SECONDS } });
                let running = pods.values().filter(|pod| !pod.is_cancelled());
                running.map(|pod| Action::patch_pod(pod, patch.clone())).collect()
            }
            Goal::KeepPods => self.apply(|new| !new.is_for_workload() && !self.has(new)),
            Goal::Remove | Goal::Stop if has_workload => self.delete(|id| is_workload(id.0)),
            Goal::Remove if pods.is_empty() => self.delete(|_| true),
            // The garbage collector would miss a Pod that was orphaned.
            Goal::Remove | Goal::Stop => self.delete_pods(|pod| pod.controller.is_empty()),
            Goal::Run => self.run(),
            // Resolvers cache a missing name, and the old Pods may need a deleted object.
            Goal::Wait => {
                self.apply(|new| !new.is_for_workload() && !objects.contains_key(&new.id))
            }
        }
    }

    fn run(&self) -> Vec<Action> {
        // Two versions of a task never run together.
        let is_old_job = |id: &ObjectId| id.0 == ObjectKind::Job && !self.is_desired(id);
        let is_old_run =
            |pod: &Pod| pod.can_finish && pod.is_running() && !self.has_controller(pod);
        if self.owned.objects.keys().any(is_old_job) || self.owned.pods.values().any(is_old_run) {
            return self.delete(is_old_job);
        }
        let workload = self.desired.last().filter(|object| object.stamp.is_some());
        // A change would replace a Job, and so interrupt its task.
        let is_busy = self.owned.pods.values().any(|pod| {
            pod.can_finish && (pod.is_running() || pod.exit().is_some_and(|exit| !exit.failure))
        });
        let needs_workload = workload.is_some_and(|new| match self.owned.objects.get(&new.id) {
            Some(old) => !(old.matches(new) || is_busy && old.condition.is_none()),
            None => true,
        });
        let applies =
            self.apply(|new| if new.is_for_workload() { needs_workload } else { !self.has(new) });
        match workload {
            _ if !applies.is_empty() => applies,
            Some(workload) => self.finish_rollout(workload),
            None => self.delete(|id| !self.is_desired(id)),
        }
    }

    /// Deletes the objects of earlier versions once they are no longer needed.
    fn finish_rollout(&self, workload: &DesiredObject) -> Vec<Action> {
        let observed = self.owned.objects.get(&workload.id);
        let is_job = workload.id.0 == ObjectKind::Job;
        let Some(observed) = observed.filter(|old| old.is_acknowledged || is_job) else {
            return Vec::new();
        };
        let is_new = |pod: &Pod| Some(&pod.stamp) == workload.stamp.as_ref();
        let pods = self.owned.pods.values().filter(|pod| pod.state != PodState::Abandoned);
        let (new, old): (Vec<_>, Vec<_>) = pods.partition(|pod| is_new(pod));
        if old.is_empty() {
            return self.delete(|id| !self.is_desired(id));
        }
        let is_healthy = new.iter().all(|pod| pod.state == PodState::Ready);
        // A workload of another kind serves until this one does, unless a singleton waits for it.
        let is_replaced =
            is_job || new.iter().any(|pod| pod.is_gated) || is_healthy && !new.is_empty();
        let mut actions = self.delete(|id| is_replaced && is_workload(id.0) && *id != workload.id);
        // A `StatefulSet` waits forever for a broken Pod, even after its template is corrected.
        if workload.id.0 == ObjectKind::StatefulSet && is_healthy {
            actions.extend(self.delete_pods(|pod| {
                pod.controller == observed.meta.uid && !is_new(pod) && pod.state != PodState::Ready
            }));
        }
        actions
    }

    /// Returns whether the `ConfigMap`s and Secrets are up to date.
    pub(crate) fn has_values(&self) -> bool {
        let is_value = |kind| matches!(kind, ObjectKind::ConfigMap | ObjectKind::Secret);
        self.desired.iter().all(|new| !is_value(new.id.0) || self.has(new))
    }

    /// Returns whether every object has been applied in its current form.
    pub(crate) fn is_applied(&self) -> bool {
        let digest = |id| self.owned.objects.get(id).map(|old| &old.digest);
        self.desired.iter().all(|new| digest(&new.id) == Some(&new.digest))
    }

    pub(crate) fn has_outdated_pods(&self) -> bool {
        let stamp = self.desired.last().and_then(|workload| workload.stamp.as_ref());
        self.owned.pods.values().any(|pod| pod.is_running() && Some(&pod.stamp) != stamp)
    }

    pub(crate) fn applied_workload(&self) -> Option<&ObservedObject> {
        let new = self.desired.last()?;
        self.owned.objects.get(&new.id).filter(|old| old.digest == new.digest)
    }

    fn has(&self, new: &DesiredObject) -> bool {
        self.owned.objects.get(&new.id).is_some_and(|old| old.matches(new))
    }

    fn has_controller(&self, pod: &Pod) -> bool {
        self.owned.objects.values().any(|object| object.meta.uid == pod.controller)
    }

    fn is_desired(&self, id: &ObjectId) -> bool {
        self.desired.iter().any(|object| object.id == *id)
    }

    fn apply(&self, selects: impl Fn(&DesiredObject) -> bool) -> Vec<Action> {
        self.desired.iter().filter(|new| selects(new)).cloned().map(Action::Apply).collect()
    }

    fn delete(&self, selects: impl Fn(&ObjectId) -> bool) -> Vec<Action> {
        let selected = self.owned.objects.iter().filter(|(id, _)| selects(id));
        selected.filter_map(|(id, object)| Action::delete(id.0, &object.meta)).collect()
    }

    fn delete_pods(&self, selects: impl Fn(&Pod) -> bool) -> Vec<Action> {
        let selected = self.owned.pods.values().filter(|pod| selects(pod));
        selected.filter_map(|pod| Action::delete(ObjectKind::Pod, &pod.meta)).collect()
    }
}
