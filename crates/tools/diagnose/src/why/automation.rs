//! Problems of rollouts, autoscaling and the runs of tasks.

use anyhow::Result;
use synod_client::AdminClient;
use synod_diagnosis::{Cause, Reason, ServiceFacts};
use synod_jobs::{AppStatus, ServiceStatus};
use synod_placement::{JobState, Rollout, RolloutPhase, RunOutcome};

use super::facts::ago_us;
use crate::RECENT_WINDOW;

/// A step whose instances take longer to start is reported as waiting.
const SLOW_START_MS: u64 = 10_000;

/// Adds the causes of all services or the `selected` one. A failed rollout comes first, because it
/// explains the service's recent errors.
pub(super) async fn add(
    client: &AdminClient,
    app: &AppStatus,
    selected: Option<&str>,
    causes: &mut Vec<Cause>,
) -> Result<()> {
    let since_ms = ago_us(RECENT_WINDOW)? / 1000;
    for service in &app.services {
        if service.desired != JobState::Run || selected.is_some_and(|name| name != service.name) {
            continue;
        }
        let reverted = reverted_rollout(client, service, since_ms).await;
        causes.splice(..0, reverted.or_else(|| halted_rollout(service)));
        causes.extend(waiting_rollout(service));
        causes.extend(failed_run(service, since_ms));
        causes.extend(limited_autoscaler(service));
    }
    Ok(())
}

/// Keeps the crashes of a reverted version out of the service's recent problems. The time of the
/// revert does not separate them, because its instances can still crash while they stop.
pub(super) fn skip_reverted_crashes(service: &ServiceStatus, facts: &mut ServiceFacts) {
    let mut instances = service.instances.iter().map(|report| &report.instance);
    let has_crashed = instances.any(|it| it.version == service.version && it.restarts > 0);
    if rollout_in(service, RolloutPhase::Reverted).is_some()
        && !has_crashed
        && let Some(last) = facts.crashes.last()
    {
        facts.recent_since_ms = facts.recent_since_ms.max(last.at_ms + 1);
    }
}

pub fn halted_rollout(service: &ServiceStatus) -> Option<Cause> {
    let rollout = rollout_in(service, RolloutPhase::Halted)?;
    let problem = format!("has a halted rollout: {}", rollout.failure.as_ref()?);
    let remedy = format!("it was not reverted, because {}", rollout.halt_reason.as_ref()?);
    let reasons = failure_evidence(service, rollout);
    Some(cause(service, "rollout-halted", &problem, reasons, remedy))
}

/// Reports a revert while it is recent and the app's newest release.
async fn reverted_rollout(
    client: &AdminClient,
    service: &ServiceStatus,
    since_ms: u64,
) -> Option<Cause> {
    let rollout = rollout_in(service, RolloutPhase::Reverted)?;
    let app = &service.summary.app;
    let releases = client.app(app).list_releases().await.ok()?.releases;
    let release =
        releases.first().filter(|it| it.note.author == "synod" && it.note.at_ms >= since_ms)?;
    let mut reasons = failure_evidence(service, rollout);
    reasons.push(Reason {
        text: format!("release {}: {}", release.number, release.note.message),
        at_ms: Some(release.note.at_ms),
        command: Some(format!("synod release ls --app {app}")),
    });
    let problem = format!("was reverted: {}", rollout.failure.as_ref()?);
    let remedy = match problem.contains("the gate needs") {
        true => {
            "deploy it again with more traffic, larger steps, a longer `update.deadline` or a \
                 lower `gate.requests`; `synod up --no-canary` skips the gate"
        }
        false => "fix the new version, and deploy it again",
    };
    Some(cause(service, "rollout-reverted", &problem, reasons, remedy.to_owned()))
}

fn failure_evidence(service: &ServiceStatus, rollout: &Rollout) -> Vec<Reason> {
    let trace = rollout.reading.iter().flat_map(|reading| &reading.trace).map(|trace| Reason {
        text: "a request to the new version failed or was slow".to_owned(),
        at_ms: None,
        command: Some(format!("synod why {trace}")),
    });
    trace.chain([status_reason(service, "the stable version gets all requests".into())]).collect()
}

/// Reports a step that waits for more than its `hold`.
fn waiting_rollout(service: &ServiceStatus) -> Option<Cause> {
    let status = service.rollout.as_ref()?;
    let (rollout, name) = (&status.state, qualified_name(service));
    let reason = match (rollout.phase, &status.progress) {
        (RolloutPhase::Paused, _) => "it needs a manual promotion",
        (RolloutPhase::Starting, Some(it)) if it.elapsed_ms >= SLOW_START_MS => {
            it.waiting.as_deref()?
        }
        (RolloutPhase::Observing, Some(it))
            if u128::from(it.held_ms) >= rollout.policy.hold.as_millis() =>
        {
            it.waiting.as_deref()?
        }
        _ => return None,
    };
    let mut remedy = format!("`synod rollout abort {name}` returns to the stable version");
    if rollout.phase != RolloutPhase::Starting {
        remedy = format!("`synod rollout promote {name}` ends the step, and {remedy}");
    }
    let problem = format!("has a rollout that waits: {reason}");
    let reasons = vec![status_reason(service, rollout.describe())];
    Some(cause(service, "rollout-waiting", &problem, reasons, remedy))
}

/// Reports the last completed run if it failed, unless it is an old one-off run.
fn failed_run(task: &ServiceStatus, since_ms: u64) -> Option<Cause> {
    let mut ended = task.runs.list.iter().filter_map(|run| Some((run, run.end.as_ref()?)));
    let (run, end) = ended
        .rfind(|(_, end)| !matches!(end.outcome, RunOutcome::Cancelled | RunOutcome::Skipped))?;
    let (problem, remedy) = match end.outcome {
        _ if run.scheduled_ms.is_none() && end.at_ms < since_ms => return None,
        RunOutcome::Failed => ("failed in its last run", "fix the cause"),
        RunOutcome::Unknown => ("has a last run whose outcome is unknown", "check its effects"),
        _ => return None,
    };
    let (name, number) = (qualified_name(task), run.number);
    let reason = Reason {
        text: format!("run {number}: {}", end.reason.as_deref().unwrap_or_default()),
        at_ms: Some(end.at_ms),
        command: Some(format!("synod task logs {name} {number}")),
    };
    let remedy = format!("{remedy}; a run is not retried, and `synod run {name}` starts another");
    Some(cause(task, "run-failed", problem, vec![reason], remedy))
}

fn limited_autoscaler(service: &ServiceStatus) -> Option<Cause> {
    let (max, decision) = (service.autoscale?.max, service.scaling.as_ref()?);
    let open = service.rollout.as_ref().filter(|rollout| rollout.stable_version.is_some());
    let (rule, problem, remedy) = if open.and_then(|it| it.state.stable_start_obstacle()).is_some()
    {
        if decision.from != decision.to {
            return None;
        }
        let remedy = "wait for the promotion, or end the rollout with `synod up --no-canary`";
        ("autoscale-held", "is not scaled during its rollout".to_owned(), remedy)
    } else if decision.from == decision.to {
        let remedy = "check the nodes with `synod doctor`, or choose another target in `instances`";
        ("autoscale-unmeasured", "lacks a measurement for autoscaling".to_owned(), remedy)
    } else if decision.to == max {
        let remedy = "if it is overloaded, raise `instances.max`, and run `synod up`";
        ("autoscale-at-max", format!("is at its maximum of {max} instances"), remedy)
    } else {
        return None;
    };
    let command = Some("synod top".to_owned());
    let reason = Reason { text: decision.reason.clone(), at_ms: Some(decision.at_ms), command };
    Some(cause(service, rule, &problem, vec![reason], remedy.to_owned()))
}

fn rollout_in(service: &ServiceStatus, phase: RolloutPhase) -> Option<&Rollout> {
    let rollout = &service.rollout.as_ref()?.state;
    (rollout.phase == phase && service.desired == JobState::Run).then_some(rollout)
}

fn status_reason(service: &ServiceStatus, text: String) -> Reason {
    let command = Some(format!("synod rollout status {}", qualified_name(service)));
    Reason { text, at_ms: None, command }
}

fn qualified_name(service: &ServiceStatus) -> String {
    format!("{}/{}", service.summary.app, service.name)
}

fn cause(
    service: &ServiceStatus,
    rule: &'static str,
    predicate: &str,
    reasons: Vec<Reason>,
    remedy: String,
) -> Cause {
    let problem = format!("{} {predicate}", qualified_name(service));
    let (app, service) = (Some(service.summary.app.clone()), Some(service.name.clone()));
    Cause { app, service, rule, problem, reasons, remedy }
}
