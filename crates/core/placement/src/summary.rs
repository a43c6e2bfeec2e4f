//! Computes a service's status, for display and for dependency checks.

use synod_spec::{Kind, RestartWhen};

use crate::backoff::{NEVER_MS, backoff, format_delay, given_up_message};
use crate::observed::group_by_slot;
use crate::{Desired, Instance, Job, JobState, ObservedInstance, Phase, RolloutTrack};

/// The status of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSummary {
    pub app: String,
    pub service: String,
    pub kind: Kind,
    pub state: ServiceState,
    /// The desired number of instances.
    pub desired: u32,
    /// The number of slots with a running instance.
    pub running: u32,
    /// The number of slots with a ready or finished instance.
    pub ready: u32,
    /// A one-line reason why the service is not ready or done.
    pub reason: Option<String>,
}

/// The overall state of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServiceState {
    /// Some instances are ready, and some fail.
    Degraded,
    /// The task or service finished successfully.
    Done,
    /// No instance is ready, and some have failed. They are retried.
    Failed,
    /// No instance has started yet.
    Pending,
    /// All desired instances are ready.
    Ready,
    Running,
    Starting,
    /// The service was stopped, and no instance is left.
    Stopped,
    /// The service was stopped, and instances are still running.
    Stopping,
    /// All instances are running, but some are not ready.
    Unready,
    /// All slots are serving, but requests may still reach an older version.
    Updating,
}

impl std::fmt::Display for ServiceState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Degraded => "degraded",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Pending => "pending",
            Self::Ready => "ready",
            Self::Running => "running",
            Self::Starting => "starting",
            Self::Stopped => "stopped",
            Self::Stopping => "stopping",
            Self::Unready => "unready",
            Self::Updating => "updating",
        })
    }
}

/// Computes the job's status from its instances. During a rollout, only the stable ones count.
#[must_use]
pub fn summary(job: &Job, instances: &[ObservedInstance<'_>]) -> JobSummary {
    match job.open_rollout().zip(job.stable_job()) {
        Some((rollout, stable)) if job.state == JobState::Run => {
            let is_stable =
                |i: &ObservedInstance<'_>| job.track(i.instance) == Some(RolloutTrack::Stable);
            let instances: Vec<_> = instances.iter().copied().filter(is_stable).collect();
            let mut summary = version_summary(&stable, &instances);
            if matches!(summary.state, ServiceState::Ready | ServiceState::Updating) {
                (summary.state, summary.reason) =
                    (ServiceState::Updating, Some(rollout.describe()));
            }
            summary
        }
        _ => version_summary(job, instances),
    }
}

fn version_summary(job: &Job, instances: &[ObservedInstance<'_>]) -> JobSummary {
    let desired = if job.state == JobState::Run { job.spec.instances } else { 0 };
    // A rebuild or a run does not affect the status, except that it must also exit when the
    // service stops.
    let serving = instances.iter().filter(|observed| {
        desired == 0 || !observed.is_rebuilding(job) && observed.instance.run.is_none()
    });
    let instances: &[_] = &serving.copied().collect::<Vec<_>>();
    let mut summary = JobSummary {
        app: job.app.clone(),
        service: job.spec.name.clone(),
        kind: job.spec.kind,
        state: ServiceState::Stopped,
        desired,
        running: 0,
        ready: 0,
        reason: None,
    };
    if desired == 0 {
        let is_alive =
            |i: &&ObservedInstance<'_>| !i.is_exited() && i.instance.desired != Desired::Hold;
        for observed in instances.iter().filter(is_alive) {
            summary.state = ServiceState::Stopping;
            summary.reason = summary.reason.or_else(|| observed.status?.reason.clone());
        }
        return summary;
    }
    if job.spec.schedule.is_some() {
        return JobSummary { state: ServiceState::Done, desired: 0, ..summary };
    }
    let slots: Vec<_> = slot_summaries(job, instances);
    let count = |test: fn(&SlotSummary) -> bool| {
        u32::try_from(slots.iter().filter(|slot| test(slot)).count()).unwrap_or(u32::MAX)
    };
    summary.desired = count(|_| true);
    summary.running = count(|slot| slot.running);
    summary.ready = count(|slot| slot.progress == SlotProgress::Ready);
    let outdated = instances.iter().any(|i| !i.is_current(job) && i.may_serve());
    summary.state =
        match slots.iter().map(|slot| slot.progress).min().expect("at least one slot is desired") {
            SlotProgress::Ready if slots.iter().all(|slot| slot.has_finished) => ServiceState::Done,
            SlotProgress::Ready if slots.iter().all(|slot| slot.current_is_ready) && !outdated => {
                ServiceState::Ready
            }
            SlotProgress::Ready => ServiceState::Updating,
            SlotProgress::Failed if summary.ready == 0 => ServiceState::Failed,
            SlotProgress::Failed => ServiceState::Degraded,
            SlotProgress::Running if job.spec.kind == Kind::Task => ServiceState::Running,
            SlotProgress::Running => ServiceState::Unready,
            SlotProgress::Held if slots.iter().all(|slot| slot.progress == SlotProgress::Held) => {
                ServiceState::Pending
            }
            SlotProgress::Held | SlotProgress::Starting => ServiceState::Starting,
        };
    let worst = slots.into_iter().filter(|slot| slot.reason.is_some());
    summary.reason = worst.min_by_key(|slot| slot.progress).and_then(|slot| slot.reason);
    if summary.state == ServiceState::Updating {
        summary.reason = summary.reason.or_else(|| update_reason(job, instances));
    }
    summary
}

/// Summarizes each desired slot. A daemon has as many as the control loop has filled.
fn slot_summaries(job: &Job, instances: &[ObservedInstance<'_>]) -> Vec<SlotSummary> {
    let mut slots = group_by_slot(instances);
    if job.spec.place.per_node {
        slots.retain(|_, slot| slot.iter().any(|i| i.instance.desired != Desired::Stop));
        if !slots.is_empty() {
            return slots.values().map(|slot| SlotSummary::new(job, slot)).collect();
        }
    }
    let numbers = 0..job.spec.instances;
    numbers.map(|slot| SlotSummary::new(job, &slots.remove(&slot).unwrap_or_default())).collect()
}

/// Describes an outdated instance that is still serving, if there is one.
fn update_reason(job: &Job, instances: &[ObservedInstance<'_>]) -> Option<String> {
    let mut old = instances.iter().filter(|i| !i.is_current(job) && i.may_serve());
    let old = old.next()?.instance;
    let slot = instances.iter().filter(|i| i.instance.slot == old.slot);
    let has_next = slot.filter(|i| i.is_current(job)).any(ObservedInstance::is_ready);
    let id = &old.id;
    Some(if has_next || old.desired == Desired::Stop {
        format!("{id} is stopping")
    } else {
        format!("{id} serves until the new one is ready")
    })
}

/// The progress of a slot. A service's progress is the minimum over its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SlotProgress {
    Failed,
    Held,
    Starting,
    Running,
    Ready,
}

struct SlotSummary {
    progress: SlotProgress,
    running: bool,
    has_finished: bool,
    /// Whether an instance of the current version is ready.
    current_is_ready: bool,
    reason: Option<String>,
}

impl SlotSummary {
    fn new(job: &Job, instances: &[ObservedInstance<'_>]) -> Self {
        let in_slot = || instances.iter();
        let current = || in_slot().filter(|observed| observed.is_current(job));
        let running = in_slot().any(ObservedInstance::is_running);
        let is_ready = |observed: &ObservedInstance<'_>| {
            observed.has_finished(job) || job.spec.kind == Kind::Service && observed.is_ready()
        };
        let has_finished = in_slot().any(|observed| observed.has_finished(job));
        let newest = current().max_by_key(|observed| observed.instance.serial());
        let (progress, reason) = match newest {
            Some(newest) => progress(job, *newest),
            None => (SlotProgress::Held, None),
        };
        let slot_progress = if in_slot().any(is_ready) { SlotProgress::Ready } else { progress };
        Self {
            progress: slot_progress,
            running,
            has_finished,
            current_is_ready: current().any(is_ready),
            reason,
        }
    }
}

/// Returns the progress of a slot's newest instance, and the reason it is not ready.
fn progress(job: &Job, newest: ObservedInstance<'_>) -> (SlotProgress, Option<String>) {
    let ObservedInstance { instance, status } = newest;
    if let Some(reason) = status.and_then(|status| status.pod_failure()) {
        return (SlotProgress::Failed, Some(reason.clone()));
    }
    if newest.is_exited() {
        return match newest.failure() {
            Some(cause) => (SlotProgress::Failed, Some(cause.to_string())),
            None => (SlotProgress::Held, None),
        };
    }
    if instance.desired == Desired::Hold {
        let failed = retry_message(job, instance);
        let waits = (!instance.wait_reasons.is_empty()).then(|| instance.wait_reasons.join("; "));
        return match failed {
            Some(failed) => (SlotProgress::Failed, Some(failed)),
            None => (SlotProgress::Held, waits),
        };
    }
    if instance.waits_for_node() {
        return (SlotProgress::Running, Some(instance.wait_reasons.join("; ")));
    }
    let reason = status.and_then(|status| status.reason.clone()).or_else(|| {
        let previous = instance.previous_exit.as_ref().filter(|exit| exit.failure)?;
        (instance.failures > 0).then(|| format!("the previous run {}", previous.cause))
    });
    match status.map(|status| status.phase) {
        None | Some(Phase::Starting) => (SlotProgress::Starting, reason),
        // Running, but never ready so far.
        Some(Phase::Running) if job.spec.kind == Kind::Service && !newest.has_served() => {
            (SlotProgress::Starting, reason)
        }
        Some(_) => (SlotProgress::Running, reason.filter(|_| !newest.is_ready())),
    }
}

/// Describes the slot's last failure and its retry delay. The text does not change over time.
pub(crate) fn retry_message(job: &Job, held: &Instance) -> Option<String> {
    let exit = held.previous_exit.as_ref().filter(|exit| exit.failure && held.not_before_ms > 0)?;
    if held.not_before_ms == NEVER_MS && job.spec.restart.when == RestartWhen::Never {
        return Some(format!("{}, and is not restarted", exit.cause));
    }
    if held.not_before_ms == NEVER_MS {
        return Some(format!("{}, {}", exit.cause, given_up_message(held.failures)));
    }
    let wait = format_delay(backoff(&job.spec.restart, held.failures));
    Some(format!("{}, retrying after {wait}", exit.cause))
}
