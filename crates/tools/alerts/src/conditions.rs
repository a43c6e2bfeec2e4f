//! Polls the daemon for the conditions that can become alerts.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use synod_api::{NodeCheckParams, TimelineParams, UsageParams};
use synod_client::AdminClient;
use synod_client::manifest::applied;
use synod_datadir::DataDir;
use synod_diagnose::{disks, stalled, why};
use synod_diagnosis::DiskFacts;
use synod_jobs::ServiceStatus;
use synod_placement::ServiceState;
use synod_sys::clock::now_ms;
use synod_text::format_duration;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::alert::{Alert, AlertId, AlertKind};
use crate::error_rate::{ErrorRate, RequestCounts, WINDOW_DELAYS};
use crate::tracker::Observation;

const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// A service that is ready between its crashes is in a crash loop after this many.
const CRASHES_MIN: usize = 3;
const APP_KINDS: [AlertKind; 5] = [
    AlertKind::CrashLoop,
    AlertKind::SubscriptionBlocked,
    AlertKind::SagaStuck,
    AlertKind::Certificate,
    AlertKind::RolloutHalted,
];

pub(crate) struct Conditions {
    client: AdminClient,
    data_dir: PathBuf,
    is_cluster: bool,
    delay: Duration,
    crash_window: Duration,
    error_window: Duration,
    error_rates: BTreeMap<AlertId, ErrorRate>,
    /// Each app's directories. They are kept while the store is unavailable.
    write_dirs: BTreeMap<String, Vec<(PathBuf, String)>>,
    /// A check that hangs on a network file system is awaited again, so that it holds one thread.
    disk_check: Option<JoinHandle<Vec<DiskFacts>>>,
}

impl Conditions {
    pub(crate) fn new(data_dir: &DataDir, delay: Duration) -> Self {
        Self {
            client: data_dir.client(),
            data_dir: data_dir.path().to_owned(),
            is_cluster: data_dir.has_cluster_view(),
            delay,
            crash_window: delay * 10,
            error_window: delay * WINDOW_DELAYS,
            error_rates: BTreeMap::new(),
            write_dirs: BTreeMap::new(),
            disk_check: None,
        }
    }

    pub(crate) async fn observe(&mut self, now: Duration) -> Observation {
        let mut found = Observation::default();
        if let Ok(Ok(apps)) = timeout(CHECK_TIMEOUT, self.client.list_apps()).await {
            self.write_dirs.retain(|name, _| apps.iter().any(|app| app.app == *name));
            for app in apps.iter().map(|overview| overview.app.as_str()) {
                let [crash, subscription, saga, certificate, rollout] = APP_KINDS;
                check(&mut found, crash, Some(app), self.crash_loops(app)).await;
                check(&mut found, subscription, Some(app), self.blocked_subscriptions(app)).await;
                check(&mut found, saga, Some(app), self.stuck_sagas(app)).await;
                check(&mut found, certificate, Some(app), self.certificates(app)).await;
                check(&mut found, rollout, Some(app), self.halted_rollouts(app)).await;
            }
        } else {
            found.unknown.extend(APP_KINDS.map(|kind| (kind, None)));
        }
        check(&mut found, AlertKind::ErrorRate, None, self.high_error_rates(now)).await;
        check(&mut found, AlertKind::DiskFull, None, self.full_disks()).await;
        if self.is_cluster {
            check(&mut found, AlertKind::NodeLost, None, self.lost_nodes()).await;
        }
        found
    }

    async fn lost_nodes(&self) -> Result<Vec<Alert>> {
        let namespace = self.client.kube_namespace().await?;
        let alerts = self.client.list_nodes().await?.nodes.into_iter().filter_map(|node| {
            let cause = match &namespace {
                Some(namespace) => why::lost_pod(&node, namespace)?,
                None => why::lost_node(&node)?,
            };
            let id =
                AlertId { kind: AlertKind::NodeLost, app: None, subject: Some(node.record.name) };
            Some(Alert::from_cause(id, &cause))
        });
        Ok(alerts.collect())
    }

    async fn crash_loops(&mut self, app: &str) -> Result<Vec<Alert>> {
        let status = self.client.app(app).show().await?;
        if let Some(applied) = applied(&self.client, app, &status.path).await {
            let dirs = applied.services.values().map(|service| disks::write_dir(app, service));
            self.write_dirs.insert(app.into(), dirs.collect());
        }
        let mut alerts = Vec::new();
        for service in &status.services {
            let is_failing = match service.summary.state {
                ServiceState::Failed | ServiceState::Degraded => true,
                ServiceState::Done | ServiceState::Stopped | ServiceState::Stopping => false,
                _ => self.has_crashed_often(app, service).await?,
            };
            if is_failing {
                let problem = "keeps failing";
                alerts.push(service_alert(AlertKind::CrashLoop, app, &service.name, problem));
            }
        }
        Ok(alerts)
    }

    async fn has_crashed_often(&self, app: &str, service: &ServiceStatus) -> Result<bool> {
        let since_ms = now_ms().saturating_sub(self.crash_window.as_secs() * 1000);
        let mut exits = service.instances.iter().flat_map(|item| &item.instance.previous_exit);
        if !exits.any(|exit| exit.failure && exit.at_ms >= since_ms) {
            return Ok(false);
        }
        let params = TimelineParams {
            app: Some(app.into()),
            service: Some(service.name.clone()),
            kind: Some("exited".into()),
            since_us: Some(since_ms * 1000),
            ..TimelineParams::default()
        };
        // Count by slot, since one crash of each replica is no loop.
        let mut crashes = BTreeMap::<_, Vec<_>>::new();
        let exits = self.client.show_timeline(&params).await?.events;
        for exit in exits.iter().filter(|exit| !exit.text.contains("ended as it should")) {
            crashes.entry(exit.text.split(' ').next()).or_default().push(exit.at_us);
        }
        Ok(crashes.values().any(|times_us| is_crash_loop(times_us, self.delay)))
    }

    async fn high_error_rates(&mut self, now: Duration) -> Result<Vec<Alert>> {
        let usage = self.client.show_usage(&UsageParams { app: None }).await?;
        let mut earlier = std::mem::take(&mut self.error_rates);
        let mut alerts = Vec::new();
        for item in usage.services {
            let id = AlertId::new(AlertKind::ErrorRate, &item.app, &item.service);
            let mut rate = earlier.remove(&id).unwrap_or_default();
            let totals = RequestCounts { requests: item.requests, errors: item.errors };
            if let Some(counts) = rate.sample(totals, now, self.error_window) {
                let RequestCounts { requests, errors } = counts;
                let window = format_duration(self.error_window);
                let problem = format!("failed {errors} of {requests} requests within {window}");
                alerts.push(service_alert(id.kind, &item.app, &item.service, &problem));
            }
            self.error_rates.insert(id, rate);
        }
        Ok(alerts)
    }

    async fn blocked_subscriptions(&self, app: &str) -> Result<Vec<Alert>> {
        let list = self.client.app(app).list_subscriptions().await?;
        let alerts = list.subscriptions.iter().filter_map(|status| {
            let id = AlertId::new(AlertKind::SubscriptionBlocked, app, &status.name);
            Some(Alert::from_cause(id, &stalled::subscriptions::blockage(status, app)?))
        });
        Ok(alerts.collect())
    }

    async fn halted_rollouts(&self, app: &str) -> Result<Vec<Alert>> {
        let status = self.client.app(app).show().await?;
        let alerts = status.services.iter().filter_map(|service| {
            let id = AlertId::new(AlertKind::RolloutHalted, app, &service.name);
            Some(Alert::from_cause(id, &why::halted_rollout(service)?))
        });
        Ok(alerts.collect())
    }

    async fn stuck_sagas(&self, app: &str) -> Result<Vec<Alert>> {
        // Listing the sagas of an app that has stored nothing would create its keyspace.
        if self.client.app(app).show_quota().await?.used_bytes == 0 {
            return Ok(Vec::new());
        }
        let id = AlertId { kind: AlertKind::SagaStuck, app: Some(app.into()), subject: None };
        let causes = stalled::sagas::stuck(&self.client, app).await?;
        Ok(causes.first().map(|cause| Alert::from_cause(id, cause)).into_iter().collect())
    }

    async fn certificates(&self, app: &str) -> Result<Vec<Alert>> {
        let list = self.client.list_certificates(Some(app)).await?;
        let alerts = list.certificates.iter().filter_map(|status| {
            let id = AlertId::new(AlertKind::Certificate, app, &status.host);
            Some(Alert::from_cause(id, &stalled::certificates::cause(status)?))
        });
        Ok(alerts.collect())
    }

    async fn disks(&mut self) -> Result<Vec<DiskFacts>> {
        if self.is_cluster {
            let checks = self.client.check_nodes(&NodeCheckParams { ports: false }).await?;
            return Ok(disks::of_nodes(&checks));
        }
        let mut dirs = vec![(self.data_dir.clone(), "the daemon".to_owned())];
        dirs.extend(self.write_dirs.values().flatten().cloned());
        let start = || tokio::task::spawn_blocking(|| disks::group_by_disk(dirs));
        let result = self.disk_check.get_or_insert_with(start).await;
        self.disk_check = None;
        Ok(result?)
    }

    async fn full_disks(&mut self) -> Result<Vec<Alert>> {
        let alert = |DiskFacts { path, free, size, services }| {
            let summary = format!("{path} has {} MiB free of {}", free >> 20, size >> 20);
            let description = format!("Written by {}\nFix: free disk space", services.join(", "));
            let id = AlertId { kind: AlertKind::DiskFull, app: None, subject: Some(path) };
            Alert::new(id, summary, description)
        };
        Ok(self.disks().await?.into_iter().filter(disks::is_nearly_full).map(alert).collect())
    }
}

/// A burst of crashes that is shorter than `delay`, such as while a database starts, is no loop.
fn is_crash_loop(times_us: &[u64], delay: Duration) -> bool {
    let range = times_us.iter().min().zip(times_us.iter().max());
    times_us.len() >= CRASHES_MIN
        && range.is_some_and(|(first, last)| Duration::from_micros(last - first) >= delay)
}

async fn check(
    found: &mut Observation,
    kind: AlertKind,
    app: Option<&str>,
    alerts: impl Future<Output = Result<Vec<Alert>>>,
) {
    match timeout(CHECK_TIMEOUT, alerts).await {
        Ok(Ok(alerts)) => found.present.extend(alerts),
        _ => found.unknown.push((kind, app.map(Into::into))),
    }
}

/// The monitor replaces the description with a diagnosis when the alert starts.
fn service_alert(kind: AlertKind, app: &str, service: &str, problem: &str) -> Alert {
    let description = format!("Run `synod why {app}/{service}`");
    Alert::new(AlertId::new(kind, app, service), format!("{app}/{service} {problem}"), description)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_burst_of_crashes_is_no_loop() {
        let is_loop = |times_us: &[u64]| is_crash_loop(times_us, Duration::from_micros(60));
        assert!(is_loop(&[61, 30, 1]));
        assert!(!is_loop(&[1, 2, 4, 8, 60]));
        assert!(!is_loop(&[1, 500]));
    }
}
