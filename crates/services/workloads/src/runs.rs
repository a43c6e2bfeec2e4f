//! Gives each run of a task one Job, and mirrors its Pod.

use synod_jobs::InstanceReport;
use synod_placement::{Desired, Exit, ExitCause, JobState, Phase, TaskRun};

use crate::mirror::{PodMirror, bare_status, stored_report};
use crate::object::WorkloadCondition;
use crate::order::has_exclusive_data;
use crate::part::PartView;
use crate::plan::Goal;
use crate::pod::Pod;

impl PartView<'_> {
    pub(crate) fn run_goal(self, number: u64) -> Goal {
        let Some(run) = self.job.runs.get(number) else { return Goal::Remove };
        if !run.should_run() {
            // A Pod that has not started has no log to keep, and must not start later.
            let has_log = self.owned.pods.values().any(|pod| pod.has_ended || pod.is_running());
            return if has_log { Goal::KeepLog } else { Goal::Remove };
        }
        let stored = self.app.state.instances_of(&self.job.spec.name);
        let may_have_started = run.instance.is_some()
            || self.owned.is_active()
            || stored.iter().any(|old| old.instance.run == Some(number) && old.status.is_some());
        if may_have_started { Goal::Wait } else { self.start_or(Goal::Wait) }
    }

    /// `ReadWriteOnce` does not keep two Pods on one node apart.
    pub(crate) fn data_wait_reason(self, number: u64) -> Option<String> {
        let spec = &self.job.spec;
        let is_busy =
            self.job.runs.active().any(|run| run.number < number && run.instance.is_none())
                || self.app.owned(&spec.name).pods.values().any(|pod| !pod.has_ended);
        (is_busy && has_exclusive_data(spec)).then(|| "an earlier run needs its data".to_owned())
    }
}

impl PodMirror<'_> {
    /// Returns the instance of `run`. Once the run names one, its absence means an unknown outcome.
    pub(crate) fn run_instance(&self, run: &TaskRun) -> Option<InstanceReport> {
        let should_run = self.job.state == JobState::Run;
        let placed = self.stored.iter().copied().find(|old| old.status.is_some());
        let mut report = match (placed, self.pods.values().next()) {
            (Some(old), _) if old.is_exited() && should_run => stored_report(&old),
            (_, Some(pod)) => adapt_to_run(self.pod_report(pod, 0, 0, placed), pod),
            _ if run.instance.is_some() || !should_run => return None,
            (Some(old), None) if run.end.is_none() => stored_report(&old),
            (None, None) if run.should_run() => self.run_without_pod(),
            _ => return None,
        };
        report.instance.run = Some(run.number);
        self.assign_ids(std::slice::from_mut(&mut report));
        Some(report)
    }

    fn run_without_pod(&self) -> InstanceReport {
        let mut instance = self.held_instance(0);
        if let Some(old) = self.stored.first() {
            (instance.id, instance.created_ms) = (old.instance.id.clone(), old.instance.created_ms);
        }
        let (cause, failure) = match &self.condition {
            // The Pod ran and was deleted while no loop was watching.
            Some(WorkloadCondition::Complete) => (ExitCause::Code(0), false),
            Some(WorkloadCondition::Failed(_)) => (ExitCause::ShimLost, true),
            Some(WorkloadCondition::Rejected(reason)) => {
                instance.wait_reasons = vec![reason.clone()];
                return InstanceReport { instance, status: None };
            }
            None => {
                instance.wait_reasons = match self.wait_reasons {
                    [] => vec!["its Pod is being created".to_owned()],
                    reasons => reasons.to_vec(),
                };
                return InstanceReport { instance, status: None };
            }
        };
        instance.desired = Desired::Run;
        let exit = Exit { cause, failure, at_ms: self.now_ms, unobserved: true };
        InstanceReport { instance, status: Some(bare_status(Phase::Exited, Some(exit))) }
    }
}

fn adapt_to_run(mut report: InstanceReport, pod: &Pod) -> InstanceReport {
    // An apply would retry a failed instance, by running the task again.
    (report.instance.failures, report.instance.not_before_ms) = (0, 0);
    if pod.is_cancelled() {
        report.instance.desired = Desired::Stop;
    }
    let exit = report.status.as_mut().and_then(|status| status.exit.as_mut());
    if let Some(exit) = exit.filter(|_| pod.is_lost) {
        exit.cause = ExitCause::ShimLost;
    }
    report
}
