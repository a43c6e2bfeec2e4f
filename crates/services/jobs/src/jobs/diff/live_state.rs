//! Carries the state that the manifest does not describe over to a job's successor.

use synod_placement::{Job, JobState};
use synod_spec::{Kind, Service};

use crate::jobs::rollout_start::{ChangeKind, JobChange};
use crate::plan::{ApplyPlan, PlanChange, PlannedRollout};

/// Copies the rollout, the runs and a scaled instance count. `declared` is the previous manifest's
/// entry.
pub(super) fn inherit(job: &mut Job, old: &Job, declared: Option<&Service>) {
    job.stable.clone_from(&old.stable);
    job.rollout.clone_from(&old.rollout);
    if job.spec.kind == Kind::Task {
        job.runs.clone_from(&old.runs);
        job.runs.next_ms.take_if(|_| job.spec.schedule != old.spec.schedule);
    }
    if old.state == JobState::Remove || job.spec.scaling_obstacle().is_some() {
        return;
    }
    let is_unchanged = |it: &Service| it.autoscale.is_none() && it.instances == job.spec.instances;
    job.spec.instances = match job.spec.autoscale {
        Some(range) => old.spec.instances.max(range.min).min(range.max),
        None if declared.is_some_and(is_unchanged) => old.spec.instances,
        None => return,
    };
    job.scaling = old.scaling.clone().filter(|decision| decision.to == job.spec.instances);
}

/// Applies the change to the job's rollout, and describes the result in `plan` and `row`.
pub(super) fn plan_rollout(
    change: &JobChange<'_>,
    job: &mut Job,
    plan: &mut ApplyPlan,
    row: &mut PlanChange,
) {
    plan.notes.extend(change.update_rollout(job));
    if job.rollout == change.old.rollout {
        return;
    }
    if *row == PlanChange::Unchanged && job.state == JobState::Run {
        let reason = match change.kind {
            ChangeKind::Apply => "retrying its rollout",
            _ => "ending its rollout",
        };
        *row = PlanChange::Restart { reason: reason.to_owned() };
    }
    plan.rollouts.extend(job.open_rollout().map(|rollout| PlannedRollout {
        service: job.spec.name.clone(),
        id: rollout.id,
        policy: rollout.policy.clone(),
    }));
}

/// Returns a note if `synod scale` overrides the manifest's count, or a rollout delays it.
pub(super) fn scaling_note(job: &Job, declared: &Service) -> Option<String> {
    let (name, count) = (&declared.name, job.spec.instances);
    if let Some(obstacle) = job.stable_start_obstacle().filter(|_| job.stable_count() < count) {
        return Some(format!(
            "service {name} grows to {count} instances only after its promotion, because {obstacle}"
        ));
    }
    (declared.autoscale.is_none() && count != declared.instances).then(|| {
        format!(
            "service {name} keeps the instance count {count} from `synod scale`; the manifest has {}",
            declared.instances
        )
    })
}
