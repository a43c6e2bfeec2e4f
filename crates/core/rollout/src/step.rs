//! Moves a rollout through its steps.
//!
//! Time is a sum of intervals in the stored progress. A new leader continues from it, and neither a
//! clock jump nor an outage of the servers uses up `hold` or the deadline.

use std::time::Duration;

use synod_placement::{
    Desired, GateReading, Job, JobState, NEVER_MS, ObservedInstance, Rollout, RolloutPhase,
    RolloutProgress, RolloutTrack, summary,
};
use synod_spec::BasisPoints;
use synod_text::format_duration;

use crate::{GateVerdict, StepSample, evaluate};

/// The number of consecutive crashes of one new instance that fail the rollout.
const FAILURES_MAX: u32 = 3;

/// The input of [`decide_step`].
#[derive(Clone, Copy, Debug)]
pub struct StepView<'a> {
    pub job: &'a Job,
    /// All instances of the job.
    pub instances: &'a [ObservedInstance<'a>],
    pub progress: Option<&'a RolloutProgress>,
    /// The requests of the current step, on all nodes that responded.
    pub sample: &'a StepSample,
    /// A live node that did not respond.
    pub silent_node: Option<&'a str>,
    /// A dependency that is in a rollout itself.
    pub dependency: Option<&'a str>,
    /// The time since this leader's previous decision.
    pub interval_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepDecision {
    /// Store the rollout's next state.
    Change(Box<Rollout>),
    /// The step continues with this progress.
    Continue(RolloutProgress),
    Idle,
    /// The failed version serves no more requests, so the stable release can be restored.
    Revert,
}

#[must_use]
pub fn decide_step(view: &StepView<'_>) -> StepDecision {
    let job = view.job;
    let Some(rollout) = job.open_rollout() else { return StepDecision::Idle };
    if rollout.phase == RolloutPhase::Failing && job.state != JobState::Remove {
        let mut serving = view.instances.iter().filter(|observed| observed.may_serve());
        let is_drained = serving.all(|it| job.track(it.instance) == Some(RolloutTrack::Stable));
        return if is_drained { StepDecision::Revert } else { StepDecision::Idle };
    }
    if !rollout.phase.is_running() || job.state != JobState::Run {
        return StepDecision::Idle;
    }
    let stored = view.progress.filter(|progress| progress.belongs_to(rollout));
    let progress = RolloutProgress {
        rollout: rollout.id,
        step: rollout.step,
        reading: view.sample.reading(),
        waiting: None,
        ..stored.cloned().unwrap_or_default()
    };
    let canaries = view.instances.iter().copied().filter(|it| it.is_current(job)).collect();
    RunningStep { view, rollout, canaries, progress }.decide()
}

struct RunningStep<'a> {
    view: &'a StepView<'a>,
    rollout: &'a Rollout,
    canaries: Vec<ObservedInstance<'a>>,
    progress: RolloutProgress,
}

impl RunningStep<'_> {
    fn decide(mut self) -> StepDecision {
        let Rollout { policy, phase, step, weight, .. } = self.rollout;
        if let Some(reason) = self.crash_reason() {
            return self.change(|rollout| rollout.fail(reason));
        }
        if *phase == RolloutPhase::Starting {
            return self.await_instances();
        }
        let has_traffic = *weight > BasisPoints::ZERO;
        let gate = policy.gate.filter(|_| has_traffic);
        let verdict =
            gate.map(|it| evaluate(&it, self.view.sample, self.has_baseline(it.requests)));
        let gate_blocker = match verdict {
            Some(GateVerdict::Fail { reason, trace }) => {
                self.progress.reading.trace = trace;
                return self.change(|rollout| rollout.fail(reason));
            }
            Some(GateVerdict::Wait(reason)) => Some(reason),
            Some(GateVerdict::Pass) => self
                .view
                .silent_node
                .map(|node| format!("node {node} has not reported its requests")),
            None => None,
        };
        if *phase == RolloutPhase::Paused {
            return StepDecision::Continue(self.progress);
        }
        if let Some(reason) = self.unready_reason().filter(|_| !self.is_only_growing()) {
            return self.wait(reason);
        }
        let remaining = policy.hold.saturating_sub(Duration::from_millis(self.progress.held_ms));
        self.progress.held_ms += self.view.interval_ms;
        let hold_blocker = (has_traffic && !remaining.is_zero()).then(|| {
            let seconds = Duration::from_secs(remaining.as_secs().max(1));
            format!("{} {}", RolloutProgress::HOLDING, format_duration(seconds))
        });
        match gate_blocker.or(hold_blocker) {
            Some(reason) => self.wait(reason),
            None if policy.pauses_after(*step) => self.change(|it| it.phase = RolloutPhase::Paused),
            None => self.change(Rollout::next_step),
        }
    }

    /// A stable version that is down cannot complete its sample, and the new one may be its fix.
    /// A stable instance that has started with the new files or secret shares the new version's faults.
    fn has_baseline(&self, requests_min: u32) -> bool {
        let StepView { job, instances, sample, .. } = self.view;
        let is_up = instances.iter().any(|it| it.is_ready() && !it.is_current(job));
        let is_affected = |it: &ObservedInstance<'_>| {
            job.track(it.instance) == Some(RolloutTrack::Stable)
                && self
                    .rollout
                    .first_affected_serial
                    .is_some_and(|first| it.instance.serial() >= first)
        };
        self.rollout.weight < BasisPoints::ALL
            && !instances.iter().any(is_affected)
            && (is_up || sample.stable.requests() >= u64::from(requests_min))
    }

    /// Returns whether the new version serves, and lacks only instances that are still starting for
    /// the first time, as after a scale-up.
    fn is_only_growing(&self) -> bool {
        let is_starting = |it: &ObservedInstance<'_>| {
            !it.has_served() && !it.is_exited() && it.instance.previous_exit.is_none()
        };
        let wanted = || self.canaries.iter().filter(|it| it.instance.desired != Desired::Stop);
        wanted().any(ObservedInstance::is_ready)
            && wanted().all(|it| it.is_ready() || is_starting(it))
    }

    fn await_instances(mut self) -> StepDecision {
        match (self.unready_reason(), self.view.dependency) {
            (None, _) => self.change(|rollout| {
                rollout.phase = RolloutPhase::Observing;
                rollout.weight = rollout.policy.weight(rollout.step);
            }),
            // The other rollout has its own deadline.
            (Some(_), Some(name)) => {
                self.progress.waiting = Some(format!("the rollout of {name} has not finished"));
                StepDecision::Continue(self.progress)
            }
            (Some(reason), _) => self.wait(reason),
        }
    }

    fn crash_reason(&self) -> Option<String> {
        self.canaries.iter().find_map(|observed| {
            let instance = observed.instance;
            if instance.failures < FAILURES_MAX && instance.not_before_ms != NEVER_MS {
                return None;
            }
            let exit = instance.previous_exit.as_ref().map(|exit| format!("it {}", exit.cause));
            let cause = observed.status.and_then(|it| it.pod_failure().cloned()).or(exit);
            Some(format!(
                "the new version keeps failing: {}",
                cause.or_else(|| self.unready_reason())?
            ))
        })
    }

    fn unready_reason(&self) -> Option<String> {
        let job = self.view.job.canary_job()?;
        let ready = self.canaries.iter().filter(|observed| observed.is_ready()).count();
        let desired = job.spec.instances as usize;
        (ready < desired).then(|| {
            let reason = summary(&job, &self.canaries).reason.map(|reason| format!(": {reason}"));
            format!("{ready} of {desired} new instances are ready{}", reason.unwrap_or_default())
        })
    }

    fn wait(mut self, reason: String) -> StepDecision {
        let (number, deadline) = (self.rollout.step + 1, self.rollout.policy.deadline);
        if Duration::from_millis(self.progress.elapsed_ms) >= deadline {
            let deadline = format_duration(deadline);
            let reason = format!("step {number} did not pass within {deadline}: {reason}");
            return self.change(|rollout| rollout.fail(reason));
        }
        self.progress.elapsed_ms += self.view.interval_ms;
        self.progress.waiting = Some(reason);
        StepDecision::Continue(self.progress)
    }

    fn change(self, edit: impl FnOnce(&mut Rollout)) -> StepDecision {
        let mut rollout = Box::new(self.rollout.clone());
        rollout.reading = Some(self.progress.reading).filter(|it| *it != GateReading::default());
        edit(&mut rollout);
        StepDecision::Change(rollout)
    }
}
