//! Exports schedules and autoscaling as `CronJob` and `HorizontalPodAutoscaler`.

use serde_json::{Value, json};
use synod_spec::{Autoscale, RunOverlap, Service, TaskSchedule};

use crate::render::remove_unset;

const WINDOW_SECONDS_MAX: u64 = 3600;

/// Adapts a service's workload, and returns its autoscaler if it has one.
pub(super) fn export(
    service: &Service,
    workload: &mut Value,
    omit: &mut dyn FnMut(&str, &str),
) -> Option<Value> {
    if service.rollout.is_some() {
        omit("update", "steps and gates need Synod; the workload has a rolling update");
    }
    if service.singleton {
        omit("singleton", "the StatefulSet has at most one Pod, but no $SYNOD_FENCING_TOKEN");
    }
    if let Some(schedule) = &service.schedule {
        workload["kind"] = "CronJob".into();
        workload["metadata"]["name"] = service.name.clone().into();
        workload["spec"] = cron_job_spec(schedule, &workload["spec"], omit);
    }
    autoscaler(service, service.autoscale.as_ref()?, workload, omit)
}

fn cron_job_spec(schedule: &TaskSchedule, job: &Value, omit: &mut dyn FnMut(&str, &str)) -> Value {
    let cron = schedule.cron.as_deref().filter(|cron| is_standard_cron(cron));
    if cron != schedule.cron.as_deref() {
        let remedy =
            "the CronJob is suspended; use five fields without L, W, # and +, and 0 for Sunday";
        omit("schedule", remedy);
    }
    json!({
        // Even a suspended CronJob needs a schedule.
        "schedule": cron.unwrap_or("@yearly"),
        "suspend": cron.is_none(),
        "timeZone": schedule.zone,
        "concurrencyPolicy": match schedule.overlap {
            RunOverlap::All => "Allow",
            RunOverlap::Replace => "Replace",
            RunOverlap::Skip => "Forbid",
        },
        "successfulJobsHistoryLimit": schedule.history,
        "failedJobsHistoryLimit": schedule.history,
        "jobTemplate": { "spec": job },
    })
}

fn is_standard_cron(cron: &str) -> bool {
    match cron.to_uppercase().split_whitespace().collect::<Vec<_>>()[..] {
        [nickname] => nickname.starts_with('@'),
        [_, _, day, _, weekday] => {
            !day.contains(['L', 'W'])
                && !weekday.contains(['L', '#', '+', '7'])
                && !weekday.contains("-SUN")
        }
        _ => false,
    }
}

fn autoscaler(
    service: &Service,
    settings: &Autoscale,
    workload: &mut Value,
    omit: &mut dyn FnMut(&str, &str),
) -> Option<Value> {
    let Autoscale { min, max, cpu, requests_per_hour, lag, window } = *settings;
    for key in super::set_keys([
        ("instances.lag", lag.is_some()),
        ("instances.requests", requests_per_hour.is_some()),
    ]) {
        omit(key, "only Synod measures this; use `cpu`, or an autoscaler with your own metrics");
    }
    // Unlike a utilization, an amount also works for a Pod without a CPU request.
    let millis = (cpu?.fraction() * f64::from(service.resources.cpu_millis.unwrap_or(1000)))
        .round()
        .max(1.0);
    if window.as_secs() > WINDOW_SECONDS_MAX {
        omit("instances.window", "is shortened to 1h, the limit of Kubernetes");
    }
    // Each apply would otherwise reset the autoscaler's count.
    workload["spec"]["replicas"].take();
    remove_unset(workload);
    Some(json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": workload["metadata"],
        "spec": {
            "scaleTargetRef": { "apiVersion": workload["apiVersion"], "kind": workload["kind"], "name": service.name },
            "minReplicas": min,
            "maxReplicas": max,
            "metrics": [{ "type": "ContainerResource", "containerResource": {
                "name": "cpu",
                "container": crate::names::CONTAINER,
                "target": { "type": "AverageValue", "averageValue": format!("{millis}m") },
            } }],
            "behavior": { "scaleDown": { "stabilizationWindowSeconds": window.as_secs().min(WINDOW_SECONDS_MAX) } },
        },
    }))
}
