//! Computes a service's instances from its Pods.
//!
//! An instance is one run of a Pod's container. A slot without a Pod has a held instance if there
//! is a reason to show.

use std::collections::{BTreeMap, BTreeSet};

use synod_jobs::{InstanceReport, ServiceStatus};
use synod_placement::{
    Bindings, Desired, Exit, ExitCause, Instance, InstanceStatus, Job, JobState, NEVER_MS,
    ObservedInstance, Phase,
};
use synod_registry::{InstanceHealth, Registration};

use crate::object::WorkloadCondition;
use crate::pod::{Pod, PodState};
use crate::slots::assign_slots;

/// The time after which a rejection fails `up`. A shorter one may be about the previous version.
const REJECTION_GRACE_MS: u64 = 5000;
/// Covers the rounding of start times to seconds, and the delay with which a kubelet reports an exit.
const UNPROVEN_MS: u64 = 4000;

pub(crate) struct PodMirror<'a> {
    pub(crate) job: &'a Job,
    pub(crate) pods: &'a BTreeMap<String, Pod>,
    pub(crate) stored: &'a [ObservedInstance<'a>],
    pub(crate) slot_count: u32,
    pub(crate) wait_reasons: &'a [String],
    pub(crate) condition: Option<WorkloadCondition>,
    /// Whether the service's `ConfigMap`s and Secrets have the job's values.
    pub(crate) has_values: bool,
    /// The lowest serial for new instances.
    pub(crate) serial: u64,
    pub(crate) now_ms: u64,
}

impl<'a> PodMirror<'a> {
    pub(crate) fn instances(&self) -> Vec<InstanceReport> {
        let should_run = self.job.state == JobState::Run;
        // A finished instance outlives its Pod, so that a task runs once per version.
        let finished = self.stored.iter().filter(|old| should_run && old.has_finished(self.job));
        let mut reports: Vec<_> = finished.map(stored_report).collect();
        let by_pod = self.stored.iter().filter_map(|old| Some((old.status?.pod.as_ref()?, *old)));
        let by_pod: BTreeMap<_, _> = by_pod.collect();
        let pods = self.relevant_pods(&reports);
        let previous = |pod: &Pod| by_pod.get(&pod.meta.name).copied();
        let slots: Vec<_> = pods
            .iter()
            .map(|(pod, _)| (*pod, previous(pod).map(|old| old.instance.slot)))
            .collect();
        let slots = assign_slots(self.job, self.slot_count, &slots);
        for ((pod, attempts), slot) in pods.into_iter().zip(slots) {
            let old = previous(pod).filter(|old| is_same_run(old.instance, pod, attempts));
            reports.push(self.pod_report(pod, slot, attempts, old));
        }
        if should_run {
            self.fill_empty_slots(&mut reports);
        }
        self.assign_ids(&mut reports);
        reports
    }

    /// Returns the Pods to show, each with the number of earlier attempts. A Job keeps the Pods of
    /// failed attempts, and only the last one is shown.
    fn relevant_pods(&self, finished: &[InstanceReport]) -> Vec<(&'a Pod, u32)> {
        let mut pods: Vec<_> =
            self.pods.values().filter(|pod| pod.state != PodState::Abandoned).collect();
        pods.sort_by_key(|pod| pod.meta.created_ms);
        if !pods.iter().any(|pod| pod.can_finish) {
            return pods.into_iter().map(|pod| (pod, pod.restarts)).collect();
        }
        let mut shown: Vec<(&Pod, u32)> = Vec::new();
        for pod in pods {
            let earlier = shown.iter_mut().find(|(old, _)| {
                (old.can_finish && old.exit().is_some_and(|exit| exit.failure))
                    && (&old.controller, old.index) == (&pod.controller, pod.index)
            });
            match earlier {
                Some(entry) => *entry = (pod, entry.1 + 1 + pod.restarts),
                None => shown.push((pod, pod.restarts)),
            }
        }
        let is_done = |slot| finished.iter().any(|report| report.instance.slot == slot);
        shown.retain(|(pod, _)| {
            !(pod.stamp.is_current(self.job) && is_done(pod.index.unwrap_or(0)))
        });
        shown
    }

    pub(crate) fn pod_report(
        &self,
        pod: &Pod,
        slot: u32,
        attempts: u32,
        old: Option<ObservedInstance<'_>>,
    ) -> InstanceReport {
        let failures = self.failures(pod, attempts);
        let has_given_up = matches!(self.condition, Some(WorkloadCondition::Failed(_)));
        // A singleton's container keeps its token when it restarts, and so its id.
        let id = pod.fencing_token.map(|token| format!("{}-{slot}-{token}", self.job.spec.name));
        let instance = Instance {
            id: id.or_else(|| Some(old?.instance.id.clone())).unwrap_or_default(),
            version: pod.stamp.version.clone(),
            restart_nonce: pod.stamp.restart_nonce,
            node: pod.node.clone(),
            desired: if pod.meta.is_terminating { Desired::Stop } else { Desired::Run },
            failures,
            restarts: attempts,
            not_before_ms: if failures > 0 && has_given_up { NEVER_MS } else { 0 },
            created_ms: pod.meta.created_ms,
            previous_exit: pod.previous_exit.clone(),
            ..self.held_instance(slot)
        };
        InstanceReport { instance, status: Some(self.pod_status(pod, old.and_then(|o| o.status))) }
    }

    /// Estimates the consecutive failures of a Pod that is down. Kubernetes counts only the total.
    fn failures(&self, pod: &Pod, attempts: u32) -> u32 {
        let exit = pod.exit().filter(|exit| exit.failure && pod.stamp.is_current(self.job));
        let Some(exit) = exit else { return 0 };
        let ran_ms = exit.at_ms.saturating_sub(pod.started_ms.unwrap_or(exit.at_ms));
        match exit.cause {
            ExitCause::StartFailed(_) => ServiceStatus::FAILURES_MAX,
            _ if !pod.can_finish
                && u128::from(ran_ms) > self.job.spec.restart.reset.as_millis() =>
            {
                1
            }
            _ => attempts.saturating_add(1),
        }
    }

    fn pod_status(&self, pod: &Pod, old: Option<&InstanceStatus>) -> InstanceStatus {
        let phase = match pod.state {
            PodState::Exited(_) => Phase::Exited,
            _ if pod.meta.is_terminating => Phase::Stopping,
            _ if pod.is_running() => Phase::Running,
            _ => Phase::Starting,
        };
        let ready = phase == Phase::Running
            && pod.state == PodState::Ready
            && (old.is_some_and(|old| old.ready) || !self.is_unproven(pod))
            && self.job.spec.kind == synod_spec::Kind::Service;
        let mut status = InstanceStatus {
            ready,
            reason: pod.reason.clone().filter(|_| !pod.meta.is_terminating),
            ports: pod.stamp.ports.iter().map(|(name, port)| (name.clone(), port.number)).collect(),
            started_ms: pod.started_ms,
            ready_ms: old.and_then(|old| old.ready_ms).or(ready.then_some(self.now_ms)),
            bindings: old
                .or_else(|| self.sibling_status(pod))
                .map(|old| old.bindings.clone())
                .unwrap_or_default(),
            address: pod.address,
            pod: Some(pod.meta.name.clone()),
            ..bare_status(phase, pod.exit().cloned())
        };
        match &self.condition {
            _ if !pod.stamp.is_current(self.job) => {}
            _ if self.has_values => status.bindings.clone_from(&self.job.bindings),
            Some(WorkloadCondition::Rejected(reason)) => {
                status.reload_error = Some(reason.clone());
                status.failed_bindings.clone_from(&self.job.bindings);
            }
            _ => {}
        }
        status
    }

    /// Returns the status of another Pod with the same template, and so with the same values.
    fn sibling_status(&self, pod: &Pod) -> Option<&InstanceStatus> {
        self.stored.iter().filter_map(|old| old.status).find(|status| {
            let other = status.pod.as_ref().and_then(|name| self.pods.get(name));
            other.is_some_and(|other| other.stamp == pod.stamp)
        })
    }

    /// Kubernetes reports a container without a probe as ready, even if it exits at once.
    fn is_unproven(&self, pod: &Pod) -> bool {
        self.job.spec.health.ready.is_none()
            && pod.stamp.ports.is_empty()
            && pod.started_ms.is_some_and(|at_ms| at_ms.abs_diff(self.now_ms) < UNPROVEN_MS)
    }

    fn fill_empty_slots(&self, reports: &mut Vec<InstanceReport>) {
        let is_current =
            |instance| ObservedInstance { instance, status: None }.is_current(self.job);
        let instances = reports.iter().map(|report| &report.instance);
        let filled = instances.filter(|new| new.desired == Desired::Run && is_current(new));
        let filled: BTreeSet<_> = filled.map(|instance| instance.slot).collect();
        let held =
            self.stored.iter().filter(|old| old.status.is_none() && old.is_current(self.job));
        let held: BTreeMap<_, _> = held.map(|old| (old.instance.slot, old.instance)).collect();
        let empty = (0..self.slot_count).filter(|slot| !filled.contains(slot));
        reports.extend(empty.filter_map(|slot| self.placeholder(slot, held.get(&slot).copied())));
    }

    fn placeholder(&self, slot: u32, old: Option<&Instance>) -> Option<InstanceReport> {
        let mut instance = self.held_instance(slot);
        // An apply that retries a failure clears `not_before_ms`, which restarts the grace period.
        let old = old.filter(|old| old.previous_exit.is_none() || old.not_before_ms > 0);
        if let Some(old) = old {
            (instance.id, instance.created_ms) = (old.id.clone(), old.created_ms);
        }
        let at_ms = instance.created_ms;
        let exit = |cause, failure| Some(Exit { cause, failure, at_ms, unobserved: false });
        let mut status = None;
        match &self.condition {
            None if self.wait_reasons.is_empty() => return None,
            None => instance.wait_reasons = self.wait_reasons.to_vec(),
            Some(WorkloadCondition::Complete) => {
                instance.desired = Desired::Run;
                status = Some(bare_status(Phase::Exited, exit(ExitCause::Code(0), false)));
            }
            Some(WorkloadCondition::Failed(reason) | WorkloadCondition::Rejected(reason)) => {
                instance.wait_reasons = vec![reason.clone()];
                // A terminating Pod is about to free its share of a quota.
                let may_recover = self.pods.values().any(|pod| pod.meta.is_terminating);
                if self.now_ms >= at_ms + REJECTION_GRACE_MS && !may_recover {
                    instance.failures = ServiceStatus::FAILURES_MAX;
                    instance.not_before_ms = at_ms;
                    instance.previous_exit = exit(ExitCause::StartFailed(reason.clone()), true);
                }
            }
        }
        Some(InstanceReport { instance, status })
    }

    pub(crate) fn held_instance(&self, slot: u32) -> Instance {
        Instance {
            id: String::new(),
            app: self.job.app.clone(),
            service: self.job.spec.name.clone(),
            slot,
            version: self.job.version.clone(),
            restart_nonce: self.job.restart_nonce,
            directory: self.job.directories.current,
            node: None,
            desired: Desired::Hold,
            on_standby: false,
            wait_reasons: Vec::new(),
            failures: 0,
            restarts: 0,
            not_before_ms: 0,
            created_ms: self.now_ms,
            previous_exit: None,
            reservation: None,
            run: None,
        }
    }

    pub(crate) fn assign_ids(&self, reports: &mut [InstanceReport]) {
        let newest = self.stored.iter().map(|old| old.instance.serial()).max().unwrap_or(0);
        let mut serials = BTreeMap::new();
        for InstanceReport { instance, status } in reports {
            if instance.id.is_empty() {
                let serial = serials.entry(instance.slot).or_insert(self.serial.max(newest + 1));
                instance.id = format!("{}-{}-{serial}", instance.service, instance.slot);
                *serial += 1;
            }
            if let Some(status) = status {
                status.id.clone_from(&instance.id);
            }
        }
    }

    /// Returns the registration of a running instance that has been ready.
    pub(crate) fn registration(&self, report: &InstanceReport) -> Option<Registration> {
        let (instance, status) = (&report.instance, report.status.as_ref()?);
        let health = match status.phase {
            Phase::Running if status.ready => InstanceHealth::Passing,
            Phase::Running => InstanceHealth::Failing,
            Phase::Draining | Phase::Stopping => InstanceHealth::Draining,
            Phase::Starting | Phase::Exited => return None,
        };
        Some(Registration {
            since_ms: status.ready_ms?,
            app: instance.app.clone(),
            service: instance.service.clone(),
            instance: instance.id.clone(),
            node: instance.node.clone().unwrap_or_default(),
            version: instance.version.clone(),
            address: status.address?,
            ports: self.pods.get(status.pod.as_ref()?)?.stamp.ports.clone(),
            health,
        })
    }
}

/// A `StatefulSet` reuses the names of its Pods, so an equal name is not enough.
fn is_same_run(old: &Instance, pod: &Pod, attempts: u32) -> bool {
    (old.created_ms, old.restarts, &old.version)
        == (pod.meta.created_ms, attempts, &pod.stamp.version)
        && (old.node.is_none() || !pod.is_gated)
}

pub(crate) fn stored_report(old: &ObservedInstance<'_>) -> InstanceReport {
    InstanceReport { instance: old.instance.clone(), status: old.status.cloned() }
}

pub(crate) fn bare_status(phase: Phase, exit: Option<Exit>) -> InstanceStatus {
    InstanceStatus {
        id: String::new(),
        phase,
        ready: false,
        standby_address: None,
        reason: None,
        pid: None,
        ports: BTreeMap::new(),
        started_ms: None,
        ready_ms: None,
        files_unchanged: true,
        bindings: Bindings::default(),
        reload_error: None,
        failed_bindings: Bindings::default(),
        has_private_ports: true,
        address: None,
        unenforced_limits: Vec::new(),
        pod: None,
        exit,
    }
}
