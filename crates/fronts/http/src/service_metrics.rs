//! Metrics per service. They exist before the first request or failure and have no instance id, so
//! `rate()` and `increase()` see every change.

use std::collections::{BTreeMap, BTreeSet};

use synod_api::{ServiceUsage, UsageSnapshot};
use synod_jobs::{AppReadError, Jobs};
use synod_serve::MetricsPage;
use synod_telemetry::ServiceCounter;

/// The totals since the daemon's first scrape.
#[derive(Default)]
pub(crate) struct ServiceMetrics {
    cpu_us: ServiceCounter,
    restarts: ServiceCounter,
}

impl ServiceMetrics {
    pub(crate) async fn update(
        &mut self,
        jobs: &Jobs,
        usage: &UsageSnapshot,
    ) -> Result<(), AppReadError> {
        let cpu =
            usage.services.iter().flat_map(|ServiceUsage { app, service, instances, .. }| {
                instances
                    .iter()
                    .filter_map(move |one| Some(([&**app, service, &one.instance], one.cpu_us?)))
            });
        self.cpu_us.update(&Vec::from_iter(cpu));
        let restarts = restart_counts(jobs, usage).await?;
        let restarts =
            restarts.iter().map(|(key, count)| (key.each_ref().map(String::as_str), *count));
        self.restarts.update(&Vec::from_iter(restarts));
        Ok(())
    }

    pub(crate) fn write(&self, page: &mut MetricsPage, usage: &UsageSnapshot) {
        let mut family = |suffix: &str, help: &str, value: &dyn Fn(&ServiceUsage) -> f64| {
            let name = format!("synod_service_{suffix}");
            page.family(&name, if suffix.ends_with("_total") { "counter" } else { "gauge" }, help);
            for service in &usage.services {
                let labels = [("app", &*service.app), ("service", &*service.service)];
                page.value(&name, &labels, value(service));
            }
        };
        family("requests_total", "Requests to the service.", &|service| service.requests as f64);
        family("request_errors_total", "Requests that failed.", &|service| service.errors as f64);
        family("restarts_total", "Restarts after an instance exited on its own.", &|service| {
            self.restarts.total(&service.app, &service.service) as f64
        });
        family("cpu_seconds_total", "CPU time of current and past instances.", &|service| {
            self.cpu_us.total(&service.app, &service.service) as f64 / 1e6
        });
        family("memory_bytes", "Resident memory of all instances.", &|service| {
            service.instances.iter().filter_map(|one| one.memory_bytes).sum::<u64>() as f64
        });
        family("instances_ready", "Instances that accept requests.", &|service| {
            service.ready() as f64
        });
    }
}

/// Returns the restart count of each slot and rollout. Unlike `usage`, this covers slots whose
/// instance has just exited.
async fn restart_counts(
    jobs: &Jobs,
    usage: &UsageSnapshot,
) -> Result<BTreeMap<[String; 3], u64>, AppReadError> {
    let mut counts = BTreeMap::new();
    let apps: BTreeSet<&str> = usage.services.iter().map(|service| &*service.app).collect();
    for app in apps {
        let status = match jobs.status(app).await {
            Err(AppReadError::NotFound(_)) => continue,
            status => status?,
        };
        for report in status.services.into_iter().flat_map(|service| service.instances) {
            let instance = report.instance;
            let id = format!("{}/{}/{}", instance.slot, instance.version, instance.restart_nonce);
            let count = counts.entry([instance.app, instance.service, id]).or_default();
            *count = u64::from(instance.restarts).max(*count);
        }
    }
    Ok(counts)
}
