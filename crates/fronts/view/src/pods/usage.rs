//! Reads the Pods' CPU and memory from `metrics.k8s.io`, which not every cluster has.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use serde_json::Value;
use synod_agent::InstanceUsage;
use synod_k8s::names;
use synod_placement::Instance;
use synod_sys::usage::ResourceUsage;
use tokio::time::{Instant, timeout};

use super::{PodView, instances_by_pod};

/// metrics-server measures at most this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The request counters wait for this request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const NANOS: u128 = 1_000_000_000;

/// Turns Kubernetes' CPU rates into the totals that the admin API reports.
#[derive(Default)]
pub(super) struct UsageLedger {
    pods: BTreeMap<String, PodUsage>,
    refreshed: Option<Instant>,
    advanced: Option<Instant>,
}

#[derive(Debug, PartialEq)]
struct PodUsage {
    nanocores: u64,
    cpu: Duration,
    memory_bytes: u64,
}

impl UsageLedger {
    fn advance(&mut self, now: Instant) {
        let elapsed = self.advanced.replace(now).map_or(Duration::ZERO, |before| now - before);
        for pod in self.pods.values_mut() {
            let nanos = elapsed.as_nanos() * u128::from(pod.nanocores) / NANOS;
            pod.cpu += Duration::from_nanos(nanos.try_into().unwrap_or(0));
        }
    }

    /// Takes the rates from a `PodMetricsList`.
    fn refresh(&mut self, list: &Value) {
        let pods = list["items"].as_array().into_iter().flatten().filter_map(|pod| {
            let name = pod["metadata"]["name"].as_str()?;
            let mut containers = pod["containers"].as_array()?.iter();
            let usage = &containers.find(|it| it["name"] == names::CONTAINER)?["usage"];
            let usage = PodUsage {
                nanocores: nano_units(&usage["cpu"])?.try_into().ok()?,
                cpu: self.pods.get(name).map_or(Duration::ZERO, |before| before.cpu),
                memory_bytes: (nano_units(&usage["memory"])? / NANOS).try_into().ok()?,
            };
            Some((name.to_owned(), usage))
        });
        self.pods = pods.collect();
    }
}

/// Parses a quantity in canonical form, which has no fraction.
fn nano_units(quantity: &Value) -> Option<u128> {
    let text = quantity.as_str()?;
    let (number, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let exponent = |all: &[&str]| all.iter().zip(0..).find(|it| *it.0 == suffix).map(|it| it.1);
    let factor = match exponent(&["n", "u", "m", "", "k", "M", "G", "T"]) {
        Some(exponent) => 1000_u128.pow(exponent),
        None => NANOS * 1024_u128.pow(exponent(&["", "Ki", "Mi", "Gi", "Ti"])?),
    };
    factor.checked_mul(number.parse().ok()?)
}

impl PodView {
    /// Omits the instances for which Kubernetes has no figures.
    pub(super) async fn read_usage(&self) -> Vec<InstanceUsage> {
        let (mut ledger, now) = (self.usage.lock().await, Instant::now());
        ledger.advance(now);
        if ledger.refreshed.is_none_or(|before| now - before >= REFRESH_INTERVAL) {
            let path =
                format!("/apis/metrics.k8s.io/v1beta1/namespaces/{}/pods", self.kube.namespace());
            let query = [("labelSelector", names::APP_LABEL)];
            let list =
                timeout(REQUEST_TIMEOUT, self.kube.request(Method::GET, &path, &query, None));
            ledger.refresh(&list.await.ok().and_then(Result::ok).unwrap_or_default());
            ledger.refreshed = Some(now);
        }
        let mut all = Vec::new();
        if ledger.pods.is_empty() {
            return all;
        }
        for app in self.jobs.apps().await.unwrap_or_default() {
            let pods = self.jobs.status(&app.app).await.map(instances_by_pod).unwrap_or_default();
            all.extend(pods.into_iter().filter_map(|(pod, report)| {
                let &PodUsage { cpu, memory_bytes, .. } = ledger.pods.get(&pod)?;
                let Instance { app, service, id, .. } = report.instance;
                let usage = ResourceUsage { cpu, memory_bytes, open_files: None };
                Some(InstanceUsage { app, service, instance: id, usage })
            }));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn adds_up_cpu_rates_of_the_main_container() {
        let (mut ledger, start) = (UsageLedger::default(), Instant::now());
        for (seconds, cpu) in [(0, "250000000n"), (4, "500m"), (6, "0")] {
            ledger.advance(start + Duration::from_secs(seconds));
            ledger.refresh(&json!({"items": [{"metadata": {"name": "web"}, "containers": [
                {"name": "sidecar", "usage": {"cpu": "1", "memory": "1Gi"}},
                {"name": "main", "usage": {"cpu": cpu, "memory": "3Ki"}},
            ]}]}));
        }
        let expected = PodUsage { nanocores: 0, cpu: Duration::from_secs(2), memory_bytes: 3072 };
        assert_eq!(ledger.pods["web"], expected);
        ledger.refresh(&Value::Null);
        assert!(ledger.pods.is_empty());
    }
}
