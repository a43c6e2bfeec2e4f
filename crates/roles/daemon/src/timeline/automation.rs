//! The timeline events of rollouts, scaling decisions and the runs of tasks.

use synod_jobs::ServiceStatus;
use synod_placement::{RunOutcome, ScalingDecision};

/// Returns the time, kind and text of each event between two statuses of a service.
pub(super) fn events(
    before: Option<&ServiceStatus>,
    after: &ServiceStatus,
    now_us: u64,
) -> Vec<(u64, &'static str, String)> {
    let name = &after.name;
    let mut events = Vec::new();
    let [old, new] = [before, Some(after)].map(|service| Some(&service?.rollout.as_ref()?.state));
    if old.is_some_and(|old| old.phase.is_running() && new.is_none_or(|new| new.id != old.id)) {
        events.push((now_us, "rollout", format!("{name}: a newer change superseded the rollout")));
    }
    if let Some(new) = new
        && old.is_none_or(|old| (old.id, old.step, old.phase) != (new.id, new.step, new.phase))
    {
        events.push((now_us, "rollout", format!("{name}: {}", new.describe())));
    }
    if let Some(ScalingDecision { from, to, reason, at_ms }) = &after.scaling
        && before.is_none_or(|before| before.scaling != after.scaling)
    {
        let change = if from == to {
            format!("stays at {to}")
        } else {
            format!("was scaled from {from} to {to}")
        };
        events.push((at_ms * 1000, "scaled", format!("{name} {change}: {reason}")));
    }
    for run in &after.runs.list {
        let earlier_end = before.and_then(|before| before.runs.get(run.number)?.end.as_ref());
        let Some(end) = run.end.as_ref().filter(|_| earlier_end.is_none()) else { continue };
        let (kind, outcome) = match end.outcome {
            RunOutcome::Cancelled | RunOutcome::Succeeded => continue,
            RunOutcome::Failed => ("run-failed", "failed"),
            RunOutcome::Skipped => ("run-skipped", "was skipped"),
            RunOutcome::Unknown => ("run-failed", "has an unknown outcome"),
        };
        let (number, reason) = (run.number, end.reason.as_deref().unwrap_or_default());
        events.push((
            end.at_ms * 1000,
            kind,
            format!("run {number} of {name} {outcome}: {reason}"),
        ));
    }
    events
}
