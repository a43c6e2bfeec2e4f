//! The rows of `ps`. Their JSON field names are an interface: programs read them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use jiff::Timestamp;
use serde::Serialize;
use synod_agent::offline::RunningInstance;
use synod_api::{DaemonHealth, RejectedObject};
use synod_cli_session::rollout_text;
use synod_correlate::printable;
use synod_jobs::{AppState, AppStatus, InstanceReport, ServiceStatus, ValueVersion};
use synod_placement::{Bindings, Desired, JobSummary, RolloutPhase, ServiceState};
use synod_routing::route_url;
use synod_spec::Kind;

use super::{gateway_addresses, remote_url_hint};
use crate::task::describe_task;

/// The running apps, services and instances.
#[derive(Debug, Default, Serialize)]
pub(crate) struct PsView {
    /// The gateway's port on loopback; none without a daemon.
    pub(crate) gateway_port: Option<u16>,
    pub(crate) apps: Vec<AppRow>,
    #[serde(with = "synod_jobs::format")]
    pub(crate) services: Vec<JobSummary>,
    pub(crate) instances: Vec<InstanceRow>,
    /// Objects that the gateway has rejected.
    pub(crate) rejected: Vec<RejectedObject>,
    /// Lines about images, published ports, limits, configurations and secrets, by app and service.
    #[serde(skip)]
    pub(crate) service_lines: BTreeMap<(String, String), Vec<String>>,
    #[serde(skip)]
    pub(crate) remote_url_hint: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct AppRow {
    pub(crate) app: String,
    pub(crate) path: PathBuf,
    #[serde(with = "synod_jobs::format")]
    pub(crate) state: AppState,
    /// The URL of each route, by name.
    pub(crate) urls: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct InstanceRow {
    pub(crate) app: String,
    pub(crate) service: String,
    pub(crate) id: String,
    pub(crate) slot: u32,
    /// One word: waiting, starting, unready, ready, running, done, draining, stopping, failed, exited.
    pub(crate) state: &'static str,
    /// Whether the instance accepts requests or, for a task, is done.
    pub(crate) ready: bool,
    /// The reason for the current state.
    pub(crate) reason: Option<String>,
    pub(crate) pid: Option<u32>,
    pub(crate) node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pod: Option<String>,
    pub(crate) ports: BTreeMap<String, u16>,
    pub(crate) created_ms: u64,
    pub(crate) started_ms: Option<u64>,
    /// The time since the start. Omitted from JSON, to keep that output stable.
    #[serde(skip)]
    pub(crate) age_ms: Option<u64>,
    /// The number of consecutive failures before this instance.
    pub(crate) failures: u32,
    /// The number of times an instance of this version and slot exited by itself and was restarted.
    pub(crate) restarts: u32,
    pub(crate) version: String,
    /// The service's URL at the gateway.
    pub(crate) url: Option<String>,
    /// The stable service address of each port.
    pub(crate) addresses: BTreeMap<String, String>,
    /// The versions of configurations and secrets that the instance has.
    #[serde(with = "synod_jobs::format", skip_serializing_if = "Bindings::is_empty")]
    pub(crate) bindings: Bindings,
    /// Whether the instance runs without a version that its service should have.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) behind: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reload_error: Option<String>,
    /// The image, unless the instance is of an earlier version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) image: Option<String>,
    /// The host addresses of each published port.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) published: BTreeMap<String, Vec<SocketAddr>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unenforced_limits: Vec<String>,
    /// Whether the instance has the new version of an unfinished rollout.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) canary: bool,
    /// The number of a task's scheduled or one-off run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) run: Option<u64>,
    /// Whether the instance has exited on request and its record is about to be removed.
    #[serde(skip)]
    pub(crate) is_gone: bool,
}

/// The services of an app that have not settled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PendingServices {
    /// Each service's name and reason. Services that only wait for others come last.
    pub(crate) services: Vec<(String, String)>,
}

impl PsView {
    /// Builds the view from local processes, when no daemon is available.
    pub(crate) fn offline(running: &[RunningInstance]) -> Self {
        let instances = running.iter().map(InstanceRow::offline).collect();
        Self { instances, ..Self::default() }
    }

    /// Keeps the services for which `is_selected(app, service)` holds.
    pub(crate) fn retain(&mut self, is_selected: impl Fn(&str, &str) -> bool) {
        self.services.retain(|job| is_selected(&job.app, &job.service));
        self.service_lines.retain(|(app, service), _| is_selected(app, service));
        self.instances.retain(|row| is_selected(&row.app, &row.service));
    }

    pub(crate) fn new(health: DaemonHealth, apps: &[AppStatus]) -> Self {
        let (gateway_port, listeners) = gateway_addresses(&health.info);
        Self {
            remote_url_hint: remote_url_hint(&health.info),
            services: apps
                .iter()
                .flat_map(|app| app.services.iter().map(|service| service.summary.clone()))
                .collect(),
            service_lines: apps
                .iter()
                .flat_map(|app| &app.services)
                .map(|service| {
                    ((service.summary.app.clone(), service.name.clone()), service_lines(service))
                })
                .filter(|(_, lines)| !lines.is_empty())
                .collect(),
            rejected: health.rejected,
            gateway_port: Some(gateway_port),
            apps: apps.iter().map(|app| AppRow::new(app, gateway_port, &listeners)).collect(),
            instances: apps
                .iter()
                .flat_map(|app| InstanceRow::from_app(app, gateway_port))
                .collect(),
        }
    }
}

/// A Pod's ports are published by a Service, and not at the manifest's addresses.
fn is_pod(report: &InstanceReport) -> bool {
    report.status.as_ref().is_some_and(|status| status.pod.is_some())
}

/// Describes what all instances of a service have in common. Plain services have no lines.
fn service_lines(service: &ServiceStatus) -> Vec<String> {
    let name = format!("{}/{}", service.summary.app, service.name);
    let mut facts = Vec::new();
    if let Some(source) = service.external.as_ref().filter(|_| service.summary.desired > 0) {
        facts.push(match &service.summary.reason {
            Some(reason) => format!("is external and not ready: {reason}"),
            None => format!("is external: {source}, {} healthy", service.summary.ready),
        });
    }
    if let Some(digest) = &service.digest {
        let program = service.image.as_deref().unwrap_or("an artifact");
        facts.push(format!("runs {program} ({:.12})", digest.trim_start_matches("sha256:")));
    }
    facts.extend(describe_task(service));
    facts.extend(
        service.autoscale.map(|it| format!("autoscales from {} to {} instances", it.min, it.max)),
    );
    let has_pods = service.instances.iter().any(is_pod);
    for port in service.ports.iter().filter(|_| !has_pods) {
        facts.extend(
            port.publish.iter().map(|address| format!("publishes {} at {address}", port.name)),
        );
    }
    let facts = (!facts.is_empty()).then(|| format!("{name} {}", facts.join(", ")));
    let limits = service.unenforced_limits().into_iter().map(|text| format!("{name}: {text}"));
    let mut lines: Vec<String> =
        facts.into_iter().chain(limits).map(|line| printable(&line, false).to_string()).collect();
    let rollout = service.rollout.iter().filter(|it| it.state.phase != RolloutPhase::Promoted);
    lines.extend(rollout.map(|rollout| rollout_text::headline(service, rollout)));
    if !service.bindings.is_empty() {
        lines.extend(value_lines(service));
    }
    lines
}

/// Describes the versions that a service should have, and its instances that are behind.
fn value_lines(service: &ServiceStatus) -> Vec<String> {
    let (app, wanted) = (&service.summary.app, &service.bindings);
    let versions = ValueVersion::join(ValueVersion::all(wanted));
    let mut lines = vec![format!("{app}/{} uses {versions}", service.name)];
    for status in service.instances_behind() {
        let mut line = format!("  {} is behind", status.id);
        let old = ValueVersion::join(ValueVersion::difference(&status.bindings, wanted));
        if !old.is_empty() {
            line += &format!(", with {old}");
        }
        if let Some(error) = &status.reload_error {
            line += &format!(": {}", printable(error, false));
        }
        lines.push(line);
    }
    lines
}

impl AppRow {
    pub(crate) fn new(status: &AppStatus, gateway_port: u16, listeners: &[String]) -> Self {
        let urls = status
            .routes
            .values()
            .filter_map(|it| {
                Some((
                    it.name.clone(),
                    route_url(it, status.routes.values(), gateway_port, listeners)?,
                ))
            })
            .collect();
        Self { app: status.app.clone(), path: status.path.clone(), state: status.state, urls }
    }
}

impl InstanceRow {
    /// Returns an app's instances, ordered by service and slot.
    pub(crate) fn from_app(status: &AppStatus, gateway_port: u16) -> Vec<Self> {
        let rows = status.services.iter().flat_map(|service| {
            let app = &status.app;
            service
                .instances
                .iter()
                .map(move |report| Self::new(app, service, report, gateway_port))
        });
        rows.collect()
    }

    fn offline(running: &RunningInstance) -> Self {
        Self {
            app: running.app.clone(),
            service: running.service.clone(),
            id: running.id.clone(),
            slot: running.slot,
            state: "running",
            ready: false,
            reason: Some("health unknown without a daemon".into()),
            pid: Some(running.pid),
            node: None,
            pod: None,
            ports: running.ports.clone(),
            created_ms: running.created_ms,
            started_ms: Some(running.started_ms),
            age_ms: Some(age_ms(running.started_ms)),
            failures: 0,
            restarts: 0,
            version: running.version.clone(),
            url: None,
            addresses: BTreeMap::new(),
            bindings: Bindings::default(),
            behind: false,
            reload_error: None,
            image: None,
            published: BTreeMap::new(),
            unenforced_limits: Vec::new(),
            canary: false,
            run: None,
            is_gone: false,
        }
    }

    fn new(app: &str, service: &ServiceStatus, report: &InstanceReport, gateway_port: u16) -> Self {
        let InstanceReport { instance, status } = report;
        let (state, reason) = report.state_and_reason(service);
        let has_http_port =
            service.ports.iter().any(|port| port.protocol != synod_spec::Protocol::Tcp);
        let published = service.ports.iter().filter(|it| !it.publish.is_empty() && !is_pod(report));
        let name = &service.name;
        let started_ms = status.as_ref().and_then(|status| status.started_ms);
        Self {
            app: app.to_owned(),
            service: name.clone(),
            id: instance.id.clone(),
            slot: instance.slot,
            state,
            ready: matches!(state, "done" | "ready"),
            reason,
            pid: status.as_ref().and_then(|status| status.pid),
            node: instance.node.clone(),
            pod: status.as_ref().and_then(|status| status.pod.clone()),
            ports: status.as_ref().map(|status| status.ports.clone()).unwrap_or_default(),
            created_ms: instance.created_ms,
            started_ms,
            age_ms: started_ms.map(age_ms),
            failures: instance.failures,
            restarts: instance.restarts,
            version: instance.version.clone(),
            url: has_http_port.then(|| format!("http://{name}.{app}.localhost:{gateway_port}")),
            addresses: BTreeMap::new(),
            bindings: status.as_ref().map(|status| status.bindings.clone()).unwrap_or_default(),
            behind: !service.bindings.is_empty()
                && service.instances_behind().any(|status| status.id == instance.id),
            reload_error: status.as_ref().and_then(|status| status.reload_error.clone()),
            image: service.image.clone().filter(|_| instance.version == service.version),
            published: published.map(|port| (port.name.clone(), port.publish.clone())).collect(),
            unenforced_limits: status
                .iter()
                .flat_map(|status| status.unenforced_limits.clone())
                .collect(),
            canary: service.rollout.iter().any(|it| it.canary_instances.contains(&instance.id)),
            run: instance.run,
            is_gone: state == "exited" && instance.desired == Desired::Stop,
        }
    }
}

/// Returns the time since `since_ms`, or 0 if the clock was set back.
fn age_ms(since_ms: u64) -> u64 {
    let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
    now_ms.saturating_sub(since_ms)
}

impl PendingServices {
    pub(crate) fn from_status(status: &AppStatus) -> Self {
        let mut pending = Self::default();
        let mut services: Vec<_> = status.services.iter().collect();
        services.sort_by_key(|service| service.summary.state == ServiceState::Pending);
        for service in services {
            let state = service.summary.state;
            if matches!(state, ServiceState::Done | ServiceState::Ready | ServiceState::Stopped) {
                continue;
            }
            let mut reason = service.summary.reason.clone().unwrap_or_else(|| state.to_string());
            reason.push_str(&availability_note(service));
            pending.services.push((service.name.clone(), reason));
        }
        pending
    }
}

/// Returns a suffix that names the instance that still serves while new ones fail.
fn availability_note(service: &ServiceStatus) -> String {
    let is_failing = service.instances.iter().any(|report| report.instance.failures > 0);
    if !is_failing || service.kind == Kind::Task {
        return String::new();
    }
    let is_ready =
        |report: &&InstanceReport| report.status.as_ref().is_some_and(|status| status.ready);
    match service.serving_instances().find(is_ready) {
        Some(report) => format!("; {} is still serving", report.instance.id),
        None if service.summary.running == 0 => "; no instance is running".to_owned(),
        None => String::new(),
    }
}

#[cfg(test)]
impl InstanceRow {
    /// Returns an instance of `shop/web`.
    pub(super) fn example(id: &str, state: &'static str) -> Self {
        Self {
            app: "shop".into(),
            service: "web".into(),
            id: id.into(),
            slot: 0,
            state,
            ready: state == "ready",
            reason: None,
            pid: Some(77),
            node: None,
            pod: None,
            ports: [("http".into(), 4000)].into(),
            created_ms: 1,
            started_ms: Some(2),
            age_ms: Some(180_000),
            failures: 0,
            restarts: 0,
            version: "v1".into(),
            url: Some("http://web.shop.localhost:8080".into()),
            addresses: BTreeMap::new(),
            bindings: Bindings::default(),
            behind: false,
            reload_error: None,
            image: None,
            published: BTreeMap::new(),
            unenforced_limits: Vec::new(),
            canary: false,
            run: None,
            is_gone: false,
        }
    }
}
