//! Services, and the instances, addresses and settings of one.

use std::collections::{BTreeMap, HashMap};

use askama::Template;
use synod_agent::{instance_environment, service_urls};
use synod_controller::list as list_keys;
use synod_jobs::{AppRecord, AppStatus, InstanceReport, ServiceStatus, keys};
use synod_placement::{JobState, Node, ServiceState};
use synod_spec::{Kind, Protocol};
use synod_store::{KeyRange, SYNOD};

use super::changes::{self, Entry};
use super::metrics;
use super::overview::{self, Problem};
use crate::chart::{Chart, spark};
use crate::console::Console;
use crate::figure::{At, Figure, Stand, Unit};
use crate::frame::{Frame, Page, render};
use crate::settings::Settings;
use crate::traffic::{Figures, Traffic};
use crate::trouble::Trouble;

#[derive(Template)]
#[template(path = "services.html")]
struct Services {
    frame: Frame,
    rows: Vec<Row>,
    instances: Vec<Instance>,
    /// Each with what it says of itself.
    nodes: Vec<(Node, String)>,
}

#[derive(Template)]
#[template(path = "service.html")]
struct Service {
    frame: Frame,
    row: Row,
    problems: Vec<Problem>,
    is_stopped: bool,
    needs: Vec<String>,
    addresses: Vec<Address>,
    charts: Vec<Chart>,
    instances: Vec<Instance>,
    /// The variables of the manifest.
    environment: Vec<(String, String)>,
    /// The names of all others that a running instance has.
    inherited: Vec<String>,
    settings: Vec<(String, String)>,
    entries: Vec<Entry>,
}

/// A service in a table.
pub(super) struct Row {
    pub(super) name: String,
    pub(super) stand: Stand,
    pub(super) reason: String,
    pub(super) ready: String,
    pub(super) is_task: bool,
    pub(super) figures: Figures,
    pub(super) spark: [String; 2],
}

struct Instance {
    id: String,
    service: String,
    stand: Stand,
    reason: String,
    node: String,
    pid: String,
    ports: Vec<Address>,
    age: String,
    restarts: u32,
    memory: Figure,
}

struct Address {
    name: String,
    text: String,
    /// Where a browser gets there.
    url: Option<String>,
}

/// The services of the app, those that are not well first.
pub(super) fn rows(frame: &Frame, traffic: &Traffic) -> Vec<Row> {
    let services = frame.overview().into_iter().flat_map(|app| &app.services);
    let rows = services.map(|summary| {
        let course = traffic.sum(|service, _| service == summary.service);
        let figures = traffic.figures(&course);
        let rates = [
            traffic.rates(&course, |step| step.requests),
            traffic.rates(&course, |step| step.failed),
        ];
        // To be ready is little worth while requests fail.
        let is_failing = summary.state == ServiceState::Ready && figures.failed.0 >= Some(0.01);
        Row {
            name: summary.service.clone(),
            stand: if is_failing { Stand::of("failing") } else { Stand::of(summary.state) },
            reason: summary.reason.clone().unwrap_or_default(),
            ready: format!("{}/{}", summary.ready, summary.desired),
            is_task: summary.kind == Kind::Task,
            spark: if course.all().requests > 0.0 {
                spark(frame.window, &rates[0], &rates[1])
            } else {
                Default::default()
            },
            figures,
        }
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| (row.stand.rank(), row.is_task));
    rows
}

pub(super) async fn list(console: Console, frame: Frame) -> Page {
    frame.needs_app()?;
    let status = console.jobs.status(&frame.app).await?;
    let traffic = Traffic::read(&console, &frame.app, frame.window).await?;
    let instances = instances(&console, &status, None).await?;
    let nodes =
        list_keys(&*console.parts.store, SYNOD, &[KeyRange::prefix(keys::NODES)]).await?.kvs;
    let nodes = nodes.iter().filter_map(|kv| keys::decode::<Node>(kv).ok()).map(|node| {
        let said = node.attributes.iter().map(|(name, value)| format!("{name}: {value}"));
        let said = said.collect::<Vec<_>>().join(", ");
        (node, said)
    });
    render(&Services { rows: rows(&frame, &traffic), frame, instances, nodes: nodes.collect() })
}

pub(super) async fn show(console: Console, frame: Frame) -> Page {
    frame.needs_app()?;
    let name = frame.text("name");
    let missing = || Trouble::not_found(format!("{} has no service `{name}`.", frame.app));
    let status = console.jobs.status(&frame.app).await?;
    let own = status.services.iter().find(|service| service.name == name).ok_or_else(missing)?;
    let traffic = Traffic::read(&console, &frame.app, frame.window).await?;
    let rows = rows(&frame, &traffic);
    let is_well = rows
        .iter()
        .any(|row| row.name == name && row.stand.tone() == "good" && row.figures.failures == 0);
    let mut causes =
        if is_well { Vec::new() } else { overview::causes(&console, &frame, &rows).await?.0 };
    causes.retain(|cause| {
        cause.app.as_ref() == Some(&frame.app) && cause.service.as_deref() == Some(name)
    });
    let row = rows.into_iter().find(|row| row.name == name).ok_or_else(missing)?;
    let marks = changes::marks(&console, &frame, Some(name)).await?;
    let mut charts = Vec::new();
    if own.ports.iter().any(|port| port.protocol != Protocol::Tcp) {
        charts = traffic.charts(Some(name), &marks);
    }
    if own.kind == Kind::Service {
        charts.extend(metrics::of_instances(&console, &frame, name, &marks).await?);
    }
    let stored =
        list_keys(&*console.parts.store, SYNOD, &[KeyRange::key(keys::app(&frame.app))]).await?;
    let record: AppRecord = keys::decode(stored.kvs.first().ok_or_else(missing)?)?;
    let (mut environment, mut settings) = (Vec::new(), Vec::new());
    for (path, value) in Settings::of(&record).below(&format!("service.{name}")) {
        match path.strip_prefix("env.") {
            Some(variable) => environment.push((variable.to_owned(), value.to_owned())),
            None if path.starts_with("file.") => {}
            None => settings.push((path.to_owned(), value.to_owned())),
        }
    }
    let started = own.instances.iter().rev().find_map(|report| {
        instance_environment(&console.parts.data_dir, &frame.app, &report.instance.id).ok()?
    });
    let mut inherited: Vec<_> = started.unwrap_or_default().into_keys().collect();
    inherited.retain(|name| environment.iter().all(|(own, _)| own != name));
    let stable = service_urls(&record.app, &console.addresses.list(Some(&frame.app)).await?);
    let heads = console.versions.heads(&frame.app);
    render(&Service {
        problems: causes.into_iter().map(|cause| Problem::new(cause, &frame, &heads)).collect(),
        is_stopped: own.desired != JobState::Run,
        needs: own.needs.iter().map(|need| need.service.clone()).collect(),
        addresses: addresses(&frame.app, own, stable.get(name), console.parts.gateway_port),
        instances: instances(&console, &status, Some(name)).await?,
        entries: changes::newest(&console, &frame, &heads, Some(name), 8).await?,
        frame: frame.clone(),
        row,
        charts,
        environment,
        inherited,
        settings,
    })
}

/// Where a service is reached, whichever instances it has.
fn addresses(
    app: &str,
    service: &ServiceStatus,
    stable: Option<&BTreeMap<String, String>>,
    gateway_port: u16,
) -> Vec<Address> {
    let named = service.ports.iter().any(|port| port.protocol == Protocol::Http).then(|| {
        let text = format!("{}.{app}.localhost:{gateway_port}", service.name);
        Address { name: "gateway".into(), url: Some(format!("http://{text}")), text }
    });
    let ports = stable.into_iter().flatten().map(|(port, url)| Address {
        text: url.split_once("://").map_or(&**url, |(_, rest)| rest).to_owned(),
        url: speaks_http(service, port).then(|| url.clone()),
        name: port.clone(),
    });
    named.into_iter().chain(ports).collect()
}

fn speaks_http(service: &ServiceStatus, name: &str) -> bool {
    service.ports.iter().any(|port| port.name == name && port.protocol == Protocol::Http)
}

async fn instances(
    console: &Console,
    status: &AppStatus,
    only: Option<&str>,
) -> Result<Vec<Instance>, Trouble> {
    let usages = console.parts.usages.clone();
    let running =
        tokio::task::spawn_blocking(move || usages.read()).await?.map(|(_, running)| running);
    let running = running.unwrap_or_default().into_iter().filter(|one| one.app == status.app);
    let memory: HashMap<_, _> = running.map(|one| (one.instance, one.usage.memory_bytes)).collect();
    let services =
        status.services.iter().filter(|service| only.is_none_or(|only| only == service.name));
    let all =
        services.flat_map(|service| service.instances.iter().map(move |report| (service, report)));
    Ok(all
        .map(|(service, report)| Instance::new(service, report, memory.get(&report.instance.id)))
        .collect())
}

impl Instance {
    fn new(service: &ServiceStatus, report: &InstanceReport, memory: Option<&u64>) -> Self {
        let InstanceReport { instance, status } = report;
        let (word, reason) = report.state_and_reason(service.kind);
        let running = status.as_ref().filter(|status| status.exit.is_none());
        let port = |(name, port): (&String, &u16)| Address {
            name: name.clone(),
            text: format!(":{port}"),
            url: speaks_http(service, name).then(|| format!("http://127.0.0.1:{port}")),
        };
        let before = instance.previous_exit.as_ref().filter(|exit| exit.failure);
        let before =
            before.map(|exit| format!("the one before {} at {}", exit.cause, At::ms(exit.at_ms)));
        Self {
            id: instance.id.clone(),
            service: service.name.clone(),
            stand: Stand::of(word),
            reason: reason.or(before).unwrap_or_default(),
            node: instance.node.clone().unwrap_or_default(),
            pid: running
                .and_then(|status| status.pid)
                .map(|pid| pid.to_string())
                .unwrap_or_default(),
            ports: running.into_iter().flat_map(|status| &status.ports).map(port).collect(),
            age: running
                .and_then(|status| status.started_ms)
                .map(|ms| At::ms(ms).age())
                .unwrap_or_default(),
            restarts: instance.restarts,
            memory: Figure(memory.map(|bytes| *bytes as f64), Unit::Bytes),
        }
    }
}
