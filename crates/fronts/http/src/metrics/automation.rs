//! Metrics of rollouts, autoscaling and the runs of tasks.

use std::collections::BTreeSet;

use synod_api::UsageSnapshot;
use synod_jobs::ServiceStatus;
use synod_placement::{JobState, RolloutPhase, RunEnd, RunOutcome};
use synod_serve::MetricsPage;

use crate::api::AdminApi;

type GaugeGetter = fn(&ServiceStatus) -> Option<f64>;

const GAUGES: [(&str, &str, GaugeGetter); 6] = [
    ("synod_rollout_halted", "Whether a rollout failed and could not be reverted.", |service| {
        let is_halted = service.rollout.iter().any(|it| it.state.phase == RolloutPhase::Halted);
        Some((is_halted && service.desired == JobState::Run).into())
    }),
    ("synod_rollout_weight_ratio", "The new version's share of requests.", |service| {
        Some(service.rollout.as_ref()?.state.weight.fraction())
    }),
    (
        "synod_autoscale_instances",
        "The instance count that the autoscaler has chosen.",
        |service| service.autoscale.map(|_| service.summary.desired.into()),
    ),
    ("synod_autoscale_max_instances", "The autoscaler's upper limit.", |service| {
        Some(service.autoscale?.max.into())
    }),
    ("synod_task_last_run_succeeded", "Whether the last completed run succeeded.", |task| {
        Some((last_result(task)?.outcome == RunOutcome::Succeeded).into())
    }),
    ("synod_task_last_run_timestamp_seconds", "The end of the last completed run.", |task| {
        Some(last_result(task)?.at_ms as f64 / 1e3)
    }),
];

/// Writes the metrics. Skips unreadable apps, so that they do not hide the others.
pub(super) async fn write(page: &mut MetricsPage, api: &AdminApi, usage: &UsageSnapshot) {
    let apps: BTreeSet<&str> = usage.services.iter().map(|status| status.app.as_str()).collect();
    let mut services = Vec::new();
    for app in apps {
        services.extend(api.jobs().status(app).await.map(|app| app.services).unwrap_or_default());
    }
    let name = "synod_rollout_phase";
    page.family(name, "gauge", "1 for the phase of the service's newest rollout.");
    for service in &services {
        let Some(rollout) = &service.rollout else { continue };
        let phase = rollout.state.phase.to_string();
        page.value(name, &[&labels(service)[..], &[("phase", &*phase)]].concat(), 1);
    }
    for (name, help, value) in GAUGES {
        page.family(name, "gauge", help);
        for service in &services {
            if let Some(value) = value(service) {
                page.value(name, &labels(service), value);
            }
        }
    }
}

fn labels(service: &ServiceStatus) -> [(&'static str, &str); 2] {
    [("app", &service.summary.app), ("service", &service.name)]
}

fn last_result(task: &ServiceStatus) -> Option<&RunEnd> {
    let mut ends = task.runs.list.iter().flat_map(|run| &run.end);
    ends.rfind(|end| !matches!(end.outcome, RunOutcome::Cancelled | RunOutcome::Skipped))
}
