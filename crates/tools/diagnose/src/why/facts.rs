//! Gathering what is known: from the daemon, from what instances printed, and from the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use synod_agent::{offline, variable_name};
use synod_api::{LogRecordParams, ServiceUrls};
use synod_client::AdminClient;
use synod_client::manifest::applied;
use synod_datadir::DataDir;
use synod_diagnosis::{Cause, ServiceFacts, SystemFacts, diagnose_services, taken_port};
use synod_jobs::{AppStatus, ServiceStatus};
use synod_logs::{LogLine, LogQuery, LogReader};
use synod_operation::{Failure, FailureKind};
use synod_placement::{JobSummary, Phase, ServiceState};
use synod_spec::{Kind, Service as Applied, TemplateSegment};

use super::logged::{self, text};
use super::past::Past;
use crate::disks;

/// Among how many lines of a service those of its last run are looked for.
const LINES_TO_SEARCH: usize = 1000;
/// How many lines of a run are read: more than the longest trace.
const LINES_OF_RUN: usize = 200;
/// What running instances printed before that is over.
pub(super) const LATELY: Duration = Duration::from_secs(600);

/// What is known of these apps.
pub(super) async fn of_apps(
    client: &AdminClient,
    reader: &LogReader,
    apps: &[AppStatus],
) -> Result<SystemFacts> {
    let health = client.show_health().await?;
    let rejected = health.rejected.into_iter().map(|one| (one.object, one.reason)).collect();
    let mut facts = SystemFacts { rejected, ..SystemFacts::default() };
    let mut writes: Vec<(PathBuf, String)> = Vec::new();
    for app in apps {
        let past = Past::of(client, &app.app).await;
        facts.changes.extend(past.changes());
        let addresses = client.addresses(&app.app).await;
        let services = applied(client, &app.app, &app.path).await.map(|app| app.services);
        let services = services.unwrap_or_default();
        for status in &app.services {
            let lines = lines_of(client, reader, &app.app, &status.name).await?;
            let mut service = of_service(status, &addresses, &lines)?;
            past.tell(&mut service, &lines)?;
            if let Some(applied) = services.get(&status.name) {
                service.calls = calls(applied, services.keys());
            }
            facts.services.push(service);
        }
        writes.extend(services.values().map(|service| disks::written(&app.app, service)));
    }
    facts.disks = disks::behind(writes);
    Ok(facts)
}

/// The others that a service names in what it runs or is told.
fn calls<'a>(service: &Applied, others: impl Iterator<Item = &'a String>) -> Vec<String> {
    let templates = service.run.iter().chain(service.env.values());
    let segments: Vec<_> = templates.flat_map(|template| &template.segments).collect();
    let is_named = |other: &&String| {
        let variable = variable_name(other);
        let variables = ["URL", "HOST", "PORT"].map(|part| format!("{variable}_{part}"));
        segments.iter().any(|segment| match segment {
            TemplateSegment::Literal(text) => {
                let mut words = text.split(|one: char| !one.is_ascii_alphanumeric() && one != '_');
                words.any(|word| variables.iter().any(|name| name == word))
            }
            TemplateSegment::Service { service, .. } => service == *other,
            _ => false,
        })
    };
    others.filter(|other| **other != service.name).filter(is_named).cloned().collect()
}

/// The last lines that a service printed, and the errors that its SDK logged in their place.
async fn lines_of(
    client: &AdminClient,
    reader: &LogReader,
    app: &str,
    service: &str,
) -> Result<Vec<LogLine>> {
    let query = LogQuery { services: vec![service.to_owned()], ..LogQuery::new(app) };
    let mut lines = read(reader, LogQuery { tail: Some(LINES_TO_SEARCH), ..query }).await?;
    let since_us = ago_us(LATELY)?;
    let params = LogRecordParams { since_us: Some(since_us), ..logged::of_service(app, service) };
    lines.extend(logged::errors(client, params).await);
    lines.sort_by_key(|line| line.at_us);
    Ok(lines)
}

fn of_service(
    status: &ServiceStatus,
    addresses: &ServiceUrls,
    lines: &[LogLine],
) -> Result<ServiceFacts> {
    let stable = addresses.get(&status.name).into_iter().flat_map(BTreeMap::values);
    let stable = stable.map(|url| url.split_once("://").map_or(url.as_str(), |(_, rest)| rest));
    let mut addresses: Vec<String> = stable.map(str::to_owned).collect();
    let reports = status.instances.iter().filter_map(|report| report.status.as_ref());
    for port in reports.flat_map(|status| status.ports.values()) {
        addresses.push(format!("127.0.0.1:{port}"));
    }
    let running = status.instances.iter().filter(|report| {
        report.status.as_ref().is_some_and(|status| status.phase == Phase::Running)
    });
    let running: BTreeSet<_> = running.map(|report| report.instance.id.as_str()).collect();
    let since_us = ago_us(LATELY)?;
    let lately =
        lines.iter().filter(|line| running.contains(&*line.instance) && line.at_us >= since_us);
    let lately: Vec<_> = lately.map(text).collect();
    let failed = last_run(lines, |id| !running.contains(id));
    let unready = status.instances.iter().filter_map(|report| report.status.as_ref());
    let unready = unready.filter(|status| !status.ready && !status.ports.is_empty());
    let others = unready.filter_map(|status| {
        let listened = synod_sys::port::listening_ports(status.pid?);
        let is_own = listened.iter().any(|port| status.ports.values().any(|own| own == port));
        (!is_own).then_some(listened)
    });
    let port = taken_port(&failed).or_else(|| taken_port(&lately));
    let instances = status.instances.iter();
    Ok(ServiceFacts {
        summary: status.summary.clone(),
        is_from_daemon: true,
        needs: status.needs.clone(),
        calls: Vec::new(),
        failing_since_ms: None,
        instances: instances
            .map(|report| (report.instance.clone(), report.status.clone()))
            .collect(),
        addresses,
        unexpected_ports: others.flatten().collect(),
        failure_output: failed,
        recent_output: lately,
        port_holder: port.and_then(holder),
        recent_since_ms: since_us / 1000,
        crashes: Vec::new(),
        stops: Vec::new(),
        failed_requests: None,
        slow_request: None,
    })
}

/// What is wrong as far as it can be told without a daemon: from what was printed.
pub async fn without_daemon(data_dir: &DataDir, what: Option<&str>) -> Result<Vec<Cause>> {
    let dir = data_dir.path();
    let reader = LogReader::new(dir);
    let running = offline::running(dir)?;
    let there = offline::apps(dir)?;
    let mut facts = SystemFacts::default();
    for (app, services) in reader.services()? {
        for service in services {
            let is_asked = what.is_some_and(|what| {
                what == app || what == service || what == format!("{app}/{service}")
            });
            if !is_asked && (what.is_some() || !there.contains(&app)) {
                continue;
            }
            let own = running.iter().filter(|one| one.app == app && one.service == service);
            let own: BTreeSet<_> = own.map(|one| one.id.as_str()).collect();
            let query = LogQuery { services: vec![service.clone()], ..LogQuery::new(&*app) };
            let lines = read(&reader, LogQuery { tail: Some(LINES_TO_SEARCH), ..query }).await?;
            let is_running = !own.is_empty();
            let printed = last_run(&lines, |id| own.contains(id) == is_running);
            let (failed, lately) =
                if is_running { (Vec::new(), printed) } else { (printed, Vec::new()) };
            facts.services.push(ServiceFacts {
                summary: JobSummary {
                    app: app.clone(),
                    service,
                    kind: Kind::Service,
                    state: if is_running { ServiceState::Running } else { ServiceState::Stopped },
                    desired: 0,
                    running: 0,
                    ready: 0,
                    reason: None,
                },
                is_from_daemon: false,
                needs: Vec::new(),
                calls: Vec::new(),
                failing_since_ms: None,
                instances: Vec::new(),
                addresses: Vec::new(),
                unexpected_ports: Vec::new(),
                failure_output: failed,
                recent_output: lately,
                port_holder: None,
                recent_since_ms: 0,
                crashes: Vec::new(),
                stops: Vec::new(),
                failed_requests: None,
                slow_request: None,
            });
        }
    }
    if let Some(what) = what.filter(|_| facts.services.is_empty()) {
        let message = format!(
            "nothing is known of {what} without a daemon; `synod daemon start` starts one [SYN-0005]"
        );
        return Err(Failure::new(FailureKind::Unreachable, message).into());
    }
    Ok(diagnose_services(&facts, None))
}

/// The lines that a query finds.
pub(super) async fn read(reader: &LogReader, query: LogQuery) -> Result<Vec<LogLine>> {
    let mut lines = reader.query(query).context("the logs cannot be read")?;
    let mut read = Vec::new();
    while let Some(line) = lines.next().await.context("the logs cannot be read")? {
        read.push(line);
    }
    Ok(read)
}

/// What the last of these instances printed.
fn last_run(lines: &[LogLine], is_meant: impl Fn(&str) -> bool) -> Vec<String> {
    let Some(last) = lines.iter().rfind(|line| is_meant(&line.instance)) else { return Vec::new() };
    let run: Vec<_> =
        lines.iter().filter(|line| line.instance == last.instance).map(text).collect();
    run[run.len().saturating_sub(LINES_OF_RUN)..].to_vec()
}

pub(super) fn ago_us(ago: Duration) -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    u64::try_from(now.saturating_sub(ago).as_micros()).context("the clock is far ahead")
}

fn holder(port: u16) -> Option<(u32, String)> {
    let pid = synod_sys::port::listener(port)?;
    Some((pid, synod_sys::process::name(pid)?))
}
