//! Collects facts from the daemon, the service logs and the machine.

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
use synod_jobs::{AppStatus, InstanceReport, ServiceStatus};
use synod_logs::{LogLine, LogQuery, LogReader};
use synod_operation::{Failure, FailureKind};
use synod_placement::{JobSummary, Phase, ServiceState};
use synod_spec::{Kind, Service as ServiceSpec, TemplateSegment};

use super::automation;
use super::history::AppHistory;
use super::log_text::{self, line_text};
use super::ports;
use super::wrapped_lines::join_wrapped;
use crate::RECENT_WINDOW;
use crate::disks;

/// The number of log lines to search for a service's last run.
const LINES_TO_SEARCH: usize = 1000;
/// The number of lines to keep of a run: more than the longest stack trace.
const RUN_LINES_MAX: usize = 200;

pub(super) async fn collect(
    client: &AdminClient,
    reader: &LogReader,
    apps: &[AppStatus],
) -> Result<SystemFacts> {
    let health = client.show_health().await?;
    let rejected = health.rejected.into_iter().map(|item| (item.object, item.reason)).collect();
    let is_cluster = reader.covers_cluster();
    let mut facts = SystemFacts { rejected, is_cluster, ..SystemFacts::default() };
    if health.info.kubernetes.is_some() {
        match client.pod_problems().await? {
            Ok(pods) => facts.pods = pods,
            Err(error) => facts.kubernetes_error = Some(error),
        }
    }
    // Process ids, ports and paths have a meaning only on their own machine.
    let is_local = |report: &InstanceReport| {
        !is_cluster
            || !client.is_remote() && report.instance.node.as_ref() == Some(&health.info.node)
    };
    let mut write_dirs: Vec<(PathBuf, String)> = Vec::new();
    for app in apps {
        let history = AppHistory::fetch(client, app).await;
        facts.changes.extend(history.changes());
        let addresses = client.addresses(&app.app).await;
        let services = applied(client, &app.app, &app.path).await.map(|app| app.services);
        let services = services.unwrap_or_default();
        for status in &app.services {
            let lines = match facts.kubernetes_error {
                Some(_) => Vec::new(),
                None => recent_lines(client, reader, &app.app, &status.name).await?,
            };
            let mut service = service_facts(status, &addresses, &lines, &is_local)?;
            history.apply_to(&mut service, &lines)?;
            automation::skip_reverted_crashes(status, &mut service);
            if let Some(applied) = services.get(&status.name) {
                service.callees = referenced_services(applied, services.keys());
                // No gateway listens inside a Pod, so a service's port cannot clash there.
                let mut statuses = status.instances.iter().filter_map(|it| it.status.as_ref());
                if statuses.all(|status| status.pod.is_none()) {
                    service.clashing_variable =
                        ports::clashing_variable(applied, &addresses, &service.failure_output);
                }
            }
            facts.services.push(service);
        }
        let is_here = |service: &&ServiceSpec| {
            let statuses = app.services.iter().filter(|status| status.name == service.name);
            !is_cluster
                || !service.is_relocated() && statuses.flat_map(|it| &it.instances).any(is_local)
        };
        write_dirs.extend(
            services.values().filter(is_here).map(|service| disks::write_dir(&app.app, service)),
        );
    }
    facts.disks = disks::group_by_disk(write_dirs);
    Ok(facts)
}

/// Returns the other services that `service` refers to in `run` or `env`.
fn referenced_services<'a>(
    service: &ServiceSpec,
    others: impl Iterator<Item = &'a String>,
) -> Vec<String> {
    let segments: Vec<_> = service.segments().collect();
    let is_referenced = |other: &&String| {
        let variable = variable_name(other);
        let variables = ["URL", "HOST", "PORT"].map(|part| format!("{variable}_{part}"));
        segments.iter().any(|segment| match segment {
            TemplateSegment::Literal(text) => {
                let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
                words.any(|word| variables.iter().any(|name| name == word))
            }
            TemplateSegment::Service { service, .. } => service == *other,
            _ => false,
        })
    };
    others.filter(|other| **other != service.name).filter(is_referenced).cloned().collect()
}

/// Returns a service's last output lines, merged with the errors that its SDK logged.
async fn recent_lines(
    client: &AdminClient,
    reader: &LogReader,
    app: &str,
    service: &str,
) -> Result<Vec<LogLine>> {
    let query = LogQuery { services: vec![service.to_owned()], ..LogQuery::new(app) };
    let mut lines = read_lines(reader, LogQuery { tail: Some(LINES_TO_SEARCH), ..query }).await?;
    let since_us = ago_us(RECENT_WINDOW)?;
    let params =
        LogRecordParams { since_us: Some(since_us), ..log_text::service_params(app, service) };
    lines.extend(log_text::errors(client, params).await);
    lines.sort_by_key(|line| line.at_us);
    Ok(lines)
}

fn service_facts(
    status: &ServiceStatus,
    addresses: &ServiceUrls,
    lines: &[LogLine],
    is_local: &dyn Fn(&InstanceReport) -> bool,
) -> Result<ServiceFacts> {
    let service_addresses = addresses.get(&status.name).into_iter().flat_map(BTreeMap::values);
    let service_addresses =
        service_addresses.map(|url| url.split_once("://").map_or(url.as_str(), |(_, rest)| rest));
    let mut addresses: Vec<String> = service_addresses.map(str::to_owned).collect();
    let reports = status.instances.iter().filter_map(|report| report.status.as_ref());
    for port in
        reports.filter(|status| !status.has_private_ports).flat_map(|status| status.ports.values())
    {
        addresses.push(format!("127.0.0.1:{port}"));
    }
    let running = status.instances.iter().filter(|report| {
        report.status.as_ref().is_some_and(|status| status.phase == Phase::Running)
    });
    let running: BTreeSet<_> = running.map(|report| report.instance.id.as_str()).collect();
    let since_us = ago_us(RECENT_WINDOW)?;
    let recent_output =
        lines.iter().filter(|line| running.contains(&*line.instance) && line.at_us >= since_us);
    let recent_output: Vec<_> = recent_output.map(line_text).collect();
    let failure_output = last_run(lines, |id| !running.contains(id));
    let local = status.instances.iter().filter(|report| is_local(report));
    let local = local.filter_map(|report| report.status.as_ref());
    let unready = local.clone().filter(|status| !status.ready && !status.ports.is_empty());
    let unexpected_ports = unready.filter_map(|status| {
        let listened = synod_sys::port::listening_ports(status.pid?);
        let uses_assigned_port =
            listened.iter().any(|port| status.ports.values().any(|assigned| assigned == port));
        (!uses_assigned_port).then_some(listened)
    });
    let port = taken_port(&failure_output).or_else(|| taken_port(&recent_output));
    // A process of the host cannot hold a private port.
    let port = port.filter(|_| status.image.is_none() && status.instances.iter().all(is_local));
    let live = local.clone().filter(|status| status.phase == Phase::Running);
    let suspended_pid = live.filter_map(|status| status.pid).find_map(suspended_process);
    let instances = status.instances.iter();
    Ok(ServiceFacts {
        summary: status.summary.clone(),
        is_from_daemon: true,
        is_external: status.external.is_some(),
        needs: status.needs.clone(),
        callees: Vec::new(),
        failing_since_ms: None,
        instances: instances
            .map(|report| (report.instance.clone(), report.status.clone()))
            .collect(),
        addresses,
        unexpected_ports: unexpected_ports.flatten().collect(),
        loopback_only_port: local
            // Callers reach the loopback address of a meshed sandbox.
            .filter(|_| !status.meshed || status.image.is_some())
            .filter_map(ports::loopback_only_port)
            .min(),
        clashing_variable: None,
        memory_limit: status.resources.memory,
        failure_output,
        recent_output,
        port_holder: port.and_then(port_holder),
        recent_since_ms: since_us / 1000,
        survived_lines: 0,
        suspended_pid,
        crashes: Vec::new(),
        stopped_periods: Vec::new(),
        failed_requests: None,
        slow_request: None,
    })
}

/// Diagnoses services from their logs alone, when no daemon is running.
pub async fn diagnose_offline(data_dir: &DataDir, selector: Option<&str>) -> Result<Vec<Cause>> {
    let dir = data_dir.path();
    let reader = LogReader::new(dir);
    let running = offline::running(dir)?;
    let deployed = offline::apps(dir)?;
    let mut facts = SystemFacts::default();
    for (app, services) in reader.services()? {
        for service in services {
            let is_selected = selector.is_some_and(|selector| {
                selector == app || selector == service || selector == format!("{app}/{service}")
            });
            if !is_selected && (selector.is_some() || !deployed.contains(&app)) {
                continue;
            }
            let instances =
                running.iter().filter(|item| item.app == app && item.service == service);
            let instances: BTreeSet<_> = instances.map(|item| item.id.as_str()).collect();
            let query = LogQuery { services: vec![service.clone()], ..LogQuery::new(&*app) };
            let lines =
                read_lines(&reader, LogQuery { tail: Some(LINES_TO_SEARCH), ..query }).await?;
            let is_running = !instances.is_empty();
            let printed = last_run(&lines, |id| instances.contains(id) == is_running);
            let (failure_output, recent_output) =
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
                is_external: false,
                needs: Vec::new(),
                callees: Vec::new(),
                failing_since_ms: None,
                instances: Vec::new(),
                addresses: Vec::new(),
                unexpected_ports: Vec::new(),
                loopback_only_port: None,
                clashing_variable: None,
                memory_limit: None,
                failure_output,
                recent_output,
                port_holder: None,
                recent_since_ms: 0,
                survived_lines: 0,
                suspended_pid: None,
                crashes: Vec::new(),
                stopped_periods: Vec::new(),
                failed_requests: None,
                slow_request: None,
            });
        }
    }
    if let Some(selector) = selector.filter(|_| facts.services.is_empty()) {
        let message = format!(
            "no information about {selector} without a daemon; `synod daemon start` starts one \
             [SYN-0005]"
        );
        return Err(Failure::new(FailureKind::Unreachable, message).into());
    }
    Ok(diagnose_services(&facts, None))
}

/// Collects all lines that match `query`.
pub(super) async fn read_lines(reader: &LogReader, query: LogQuery) -> Result<Vec<LogLine>> {
    let mut lines = reader.query(query).context("failed to read the logs")?;
    let mut read = Vec::new();
    while let Some(line) = lines.next().await.context("failed to read the logs")? {
        read.push(line);
    }
    Ok(join_wrapped(read))
}

/// Returns the output of the last instance whose id satisfies `predicate`.
fn last_run(lines: &[LogLine], predicate: impl Fn(&str) -> bool) -> Vec<String> {
    let Some(last) = lines.iter().rfind(|line| predicate(&line.instance)) else {
        return Vec::new();
    };
    let run: Vec<_> =
        lines.iter().filter(|line| line.instance == last.instance).map(line_text).collect();
    run[run.len().saturating_sub(RUN_LINES_MAX)..].to_vec()
}

pub(super) fn ago_us(ago: Duration) -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    u64::try_from(now.saturating_sub(ago).as_micros()).context("the clock is far ahead")
}

/// Returns a stopped process among `pid` and its descendants.
fn suspended_process(pid: u32) -> Option<u32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    if stat.rsplit_once(") ")?.1.starts_with('T') {
        return Some(pid);
    }
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().filter_map(|child| child.parse().ok()).find_map(suspended_process)
}

fn port_holder(port: u16) -> Option<(u32, String)> {
    let pid = synod_sys::port::listener_pid(port)?;
    Some((pid, synod_sys::process::name(pid)?))
}
