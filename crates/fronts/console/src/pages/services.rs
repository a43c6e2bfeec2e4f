//! The service list, and the page of one service with its instances, addresses and settings.

use std::collections::{BTreeMap, HashMap};

use askama::Template;
use synod_agent::instance_environment;
use synod_controller::list as list_keys;
use synod_jobs::{AppRecord, AppStatus, InstanceReport, ServiceStatus, keys};
use synod_placement::{JobState, Node, ServiceState};
use synod_registry::RegistryFilter;
use synod_releases::AppSettings;
use synod_spec::{Kind, Protocol};
use synod_store::{KeyRange, SYNOD};

use super::automation::AutomationView;
use super::changes::{self, TimelineEntry};
use super::external::ExternalTable;
use super::metrics;
use super::overview::{self, ProblemCard};
use super::values::ValueUse;
use crate::backlog::{self, Backlogs};
use crate::call_node::read_service_urls;
use crate::chart::{Chart, sparklines};
use crate::console::Console;
use crate::display::{DisplayUnit, LocalTime, Quantity, StatusLabel};
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};
use crate::history::AppHistory;
use crate::traffic::{AppTraffic, TrafficStats};

#[derive(Template)]
#[template(path = "services.html")]
struct ServicesPage {
    frame: PageFrame,
    rows: Vec<ServiceRow>,
    instances: Vec<InstanceRow>,
    external: ExternalTable,
    /// Each node with its formatted attributes.
    nodes: Vec<(Node, String)>,
}

#[derive(Template)]
#[template(path = "service.html")]
struct ServicePage {
    frame: PageFrame,
    row: ServiceRow,
    problems: Vec<ProblemCard>,
    is_stopped: bool,
    automation: AutomationView,
    needs: Vec<String>,
    addresses: Vec<AddressLink>,
    charts: Vec<Chart>,
    instances: Vec<InstanceRow>,
    /// Set for an external service.
    external: Option<ExternalTable>,
    values: Vec<ValueUse>,
    /// The variables of the manifest.
    environment: Vec<(String, String)>,
    /// The names of a running instance's other variables.
    inherited: Vec<String>,
    settings: Vec<(String, String)>,
    entries: Vec<TimelineEntry>,
}

pub(super) struct ServiceRow {
    pub(super) name: String,
    pub(super) badge: StatusLabel,
    pub(super) reason: String,
    pub(super) ready: String,
    pub(super) is_task: bool,
    pub(super) stats: TrafficStats,
    pub(super) sparklines: [String; 2],
}

struct InstanceRow {
    id: String,
    service: String,
    badge: StatusLabel,
    reason: String,
    node: String,
    pod: Option<String>,
    pid: String,
    ports: Vec<AddressLink>,
    age: String,
    restarts: u32,
    is_canary: bool,
    memory: Quantity,
}

struct AddressLink {
    name: String,
    text: String,
    /// Set if a browser can open the address.
    url: Option<String>,
}

/// Returns the app's services, unhealthy ones first.
pub(super) fn rows(
    frame: &PageFrame,
    traffic: &AppTraffic,
    backlogs: &Backlogs,
) -> Vec<ServiceRow> {
    let services = frame.overview().into_iter().flat_map(|app| &app.services);
    let rows = services.map(|summary| {
        let series = traffic.sum(|service, _| service == summary.service);
        let stats = traffic.stats(&series);
        let rates = [
            traffic.rates(&series, |step| step.requests),
            traffic.rates(&series, |step| step.failed),
        ];
        // A ready service counts as failing if at least 1% of its requests fail. Retries of a
        // delivery can be too rare to appear in that rate.
        let backlog = backlogs.get(&summary.service).filter(|backlog| backlog.is_failing);
        let is_failing = summary.state == ServiceState::Ready
            && (stats.failed.0 >= Some(0.01) || backlog.is_some());
        let blocked =
            backlog.map(|backlog| format!("blocks subscription {}", backlog.subscription));
        let is_scheduled = summary.state == ServiceState::Done && summary.desired == 0;
        ServiceRow {
            name: summary.service.clone(),
            badge: if is_failing {
                StatusLabel::new("failing")
            } else if is_scheduled {
                StatusLabel::new("scheduled")
            } else {
                StatusLabel::new(summary.state)
            },
            reason: summary.reason.clone().or(blocked).unwrap_or_default(),
            ready: if is_scheduled {
                String::new()
            } else {
                format!("{}/{}", summary.ready, summary.desired)
            },
            is_task: summary.kind == Kind::Task,
            sparklines: if series.total().requests > 0.0 {
                sparklines(frame.window, &rates[0], &rates[1])
            } else {
                Default::default()
            },
            stats,
        }
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| (row.badge.rank(), row.is_task));
    rows
}

pub(super) async fn list(console: Console, frame: PageFrame) -> PageResult {
    let external = match frame.store_error {
        Some(_) => ExternalTable::default(),
        None => ExternalTable::read(&console, RegistryFilter::all()).await?,
    };
    if frame.overview().is_none() && !external.rows.is_empty() {
        let (rows, instances, nodes) = Default::default();
        return render(&ServicesPage { frame, rows, instances, external, nodes });
    }
    frame.require_running_app()?;
    let status = console.jobs.status(&frame.app).await?;
    let traffic = AppTraffic::read(&console, &frame.app, frame.window).await?;
    let rows = rows(&frame, &traffic, &backlog::read(&console, &frame.app).await?);
    let instances = instances(&console, &status, None).await?;
    let nodes = list_keys(&*console.deps.store, SYNOD, &[KeyRange::prefix(keys::NODES)]).await?.kvs;
    let nodes = nodes.iter().filter_map(|kv| keys::decode::<Node>(kv).ok()).map(|node| {
        let attributes = node.attributes.iter().map(|(name, value)| format!("{name}: {value}"));
        let attributes = attributes.collect::<Vec<_>>().join(", ");
        (node, attributes)
    });
    render(&ServicesPage { rows, frame, instances, external, nodes: nodes.collect() })
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    frame.require_running_app()?;
    let name = frame.param_or_empty("name");
    let missing = || PageError::not_found(format!("{} has no service `{name}`.", frame.app));
    let status = console.jobs.status(&frame.app).await?;
    let selected =
        status.services.iter().find(|service| service.name == name).ok_or_else(missing)?;
    let traffic = AppTraffic::read(&console, &frame.app, frame.window).await?;
    let rows = rows(&frame, &traffic, &backlog::read(&console, &frame.app).await?);
    let is_healthy = selected.instances_behind().next().is_none()
        && rows
            .iter()
            .any(|row| row.name == name && row.badge.tone() == "good" && row.stats.failures == 0);
    let mut causes =
        if is_healthy { Vec::new() } else { overview::causes(&console, &frame, &rows).await?.0 };
    causes.retain(|cause| {
        cause.app.as_ref() == Some(&frame.app) && cause.service.as_deref() == Some(name)
    });
    // The rollout has its own section.
    causes.retain(|cause| !cause.rule.starts_with("rollout-"));
    let row = rows.into_iter().find(|row| row.name == name).ok_or_else(missing)?;
    let marks = changes::marks(&console, &frame, Some(name)).await?;
    let mut charts = Vec::new();
    if selected.ports.iter().any(|port| port.protocol != Protocol::Tcp) {
        charts = traffic.charts(Some(name), &marks);
    }
    if selected.kind == Kind::Service && selected.external.is_none() {
        charts.extend(metrics::usage_charts(&console, &frame, name, &marks).await?);
    }
    let stored =
        list_keys(&*console.deps.store, SYNOD, &[KeyRange::key(keys::app(&frame.app))]).await?;
    let record: AppRecord = keys::decode(stored.kvs.first().ok_or_else(missing)?)?;
    let (mut environment, mut settings) = (Vec::new(), Vec::new());
    for (path, value) in AppSettings::from_record(&record).with_prefix(&format!("service.{name}")) {
        match path.strip_prefix("env.") {
            Some(variable) => environment.push((variable.to_owned(), value.to_owned())),
            None if path.starts_with("file.") => {}
            None => settings.push((path.to_owned(), value.to_owned())),
        }
    }
    let instance_env = selected.instances.iter().rev().find_map(|report| {
        instance_environment(&console.deps.data_dir, &frame.app, &report.instance.id).ok()?
    });
    let mut inherited: Vec<_> = instance_env.unwrap_or_default().into_keys().collect();
    inherited.retain(|name| environment.iter().all(|(selected, _)| selected != name));
    let stable_urls = read_service_urls(&console, &record.app).await?;
    let history = AppHistory::read(&console, &frame, &frame.app).await;
    let external = match selected.external {
        Some(_) => {
            Some(ExternalTable::read(&console, RegistryFilter::service(&frame.app, name)).await?)
        }
        None => None,
    };
    render(&ServicePage {
        external,
        problems: causes
            .into_iter()
            .map(|cause| ProblemCard::new(cause, &frame, &history))
            .collect(),
        automation: AutomationView::new(selected),
        is_stopped: selected.desired != JobState::Run,
        needs: selected.needs.iter().map(|need| need.service.clone()).collect(),
        addresses: addresses(
            &frame.app,
            selected,
            stable_urls.get(name),
            console.deps.gateway_port,
        ),
        instances: instances(&console, &status, Some(name)).await?,
        entries: changes::recent_entries(&console, &frame, &history, Some(name), 8).await?,
        values: ValueUse::of_service(&frame, &frame.app, selected),
        frame: frame.clone(),
        row,
        charts,
        environment,
        inherited,
        settings,
    })
}

/// Returns a service's stable addresses, which do not depend on its instances.
fn addresses(
    app: &str,
    service: &ServiceStatus,
    stable_urls: Option<&BTreeMap<String, String>>,
    gateway_port: u16,
) -> Vec<AddressLink> {
    let gateway_link =
        service.ports.iter().any(|port| port.protocol == Protocol::Http).then(|| {
            let text = format!("{}.{app}.localhost:{gateway_port}", service.name);
            AddressLink { name: "gateway".into(), url: Some(format!("http://{text}")), text }
        });
    let ports = stable_urls.into_iter().flatten().map(|(port, url)| AddressLink {
        text: url.split_once("://").map_or(&**url, |(_, rest)| rest).to_owned(),
        url: speaks_http(service, port).then(|| url.clone()),
        name: port.clone(),
    });
    let published = service.ports.iter().flat_map(|port| {
        port.publish.iter().map(|address| AddressLink {
            name: format!("{} published at", port.name),
            text: address.to_string(),
            url: (port.protocol == Protocol::Http && !address.ip().is_unspecified())
                .then(|| format!("http://{address}")),
        })
    });
    gateway_link.into_iter().chain(ports).chain(published).collect()
}

fn speaks_http(service: &ServiceStatus, name: &str) -> bool {
    service.ports.iter().any(|port| port.name == name && port.protocol == Protocol::Http)
}

async fn instances(
    console: &Console,
    status: &AppStatus,
    service_filter: Option<&str>,
) -> Result<Vec<InstanceRow>, PageError> {
    let usages = console.deps.usages.clone();
    let running = match &console.deps.cluster_view {
        Some(view) => Ok(view.counters().await.instances),
        None => tokio::task::spawn_blocking(move || usages.read()).await?.map(|(_, all)| all),
    };
    let running = running.unwrap_or_default().into_iter().filter(|usage| usage.app == status.app);
    let memory: HashMap<_, _> =
        running.map(|usage| (usage.instance, usage.usage.memory_bytes)).collect();
    let services = status.services.iter().filter(|service| {
        service_filter.is_none_or(|service_filter| service_filter == service.name)
    });
    let all =
        services.flat_map(|service| service.instances.iter().map(move |report| (service, report)));
    let mut rows: Vec<_> = all
        .map(|(service, report)| InstanceRow::new(service, report, memory.get(&report.instance.id)))
        .collect();
    if console.deps.cluster_view.is_some() {
        // The browser cannot reach a node's loopback address.
        rows.iter_mut().flat_map(|row| &mut row.ports).for_each(|port| port.url = None);
    }
    Ok(rows)
}

impl InstanceRow {
    fn new(service: &ServiceStatus, report: &InstanceReport, memory: Option<&u64>) -> Self {
        let InstanceReport { instance, status } = report;
        let (label, reason) = report.state_and_reason(service);
        let running = status.as_ref().filter(|status| status.exit.is_none());
        let is_on_host = running.is_some_and(|status| !status.has_private_ports);
        let unenforced = running.and_then(|status| status.unenforced_limits.first().cloned());
        let port = |(name, port): (&String, &u16)| AddressLink {
            name: name.clone(),
            text: format!(":{port}"),
            url: (is_on_host && speaks_http(service, name))
                .then(|| format!("http://127.0.0.1:{port}")),
        };
        let previous = instance.previous_exit.as_ref().filter(|exit| exit.failure);
        let previous = previous.map(|exit| {
            format!("the previous instance {} at {}", exit.cause, LocalTime::from_ms(exit.at_ms))
        });
        Self {
            id: instance.id.clone(),
            service: service.name.clone(),
            badge: StatusLabel::new(label),
            reason: reason.or(unenforced).or(previous).unwrap_or_default(),
            node: instance.node.clone().unwrap_or_default(),
            pod: report.status.as_ref().and_then(|status| status.pod.clone()),
            pid: running
                .and_then(|status| status.pid)
                .map(|pid| pid.to_string())
                .unwrap_or_default(),
            ports: running.into_iter().flat_map(|status| &status.ports).map(port).collect(),
            age: running
                .and_then(|status| status.started_ms)
                .map(|ms| LocalTime::from_ms(ms).age())
                .unwrap_or_default(),
            restarts: instance.restarts,
            is_canary: service.rollout.iter().any(|it| it.canary_instances.contains(&instance.id)),
            memory: Quantity(memory.map(|bytes| *bytes as f64), DisplayUnit::Bytes),
        }
    }
}
