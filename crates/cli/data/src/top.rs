//! `synod top`: live traffic and resource usage of services.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use serde_json::json;
use synod_api::{InstanceUsageReport, ServiceUsage, UsageParams, UsageSnapshot};
use synod_cli_session::{CliSession, resolve, run_app_command};
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_term::{Canvas, Exit, OutputFormat, Table, TableCell, Terminal, Tone};
use tokio::time::sleep;

/// Request counts are reported once a second, so each interval includes a report.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum delay before a finished request appears in the counts.
const REPORT_LAG_MS: u64 = 1000;
const NO_POD_METRICS: &str = "Kubernetes reports no CPU and memory; they need metrics-server";

/// Show live request rates, errors, latency, CPU and memory of services.
///
/// An error is a response with status 500 or above, or a request whose client gave up waiting.
/// Latency is the median and the 99th percentile of the time until a response begins. CPU, memory
/// and open files cover all instances on this machine. On a terminal the table refreshes until
/// Ctrl-C; otherwise it is printed once, after two seconds.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Show only this app
    #[arg(long, value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

/// A service's activity between two samples. The field names are the JSON interface.
#[derive(Debug, PartialEq, Serialize)]
struct TopRow {
    app: String,
    service: String,
    instances: usize,
    ready: usize,
    requests_per_s: f64,
    errors_per_s: f64,
    /// `None` if there were no requests.
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    /// 100 means one full core.
    cpu_percent: f64,
    memory_bytes: u64,
    open_files: u64,
    restarts: u32,
}

pub fn run(session: &CliSession, args: &TopArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &TopArgs) -> Result<Exit> {
    let client = session.data_dir.client();
    let CliSession { data_dir, terminal } = session;
    if !launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await? {
        let message = "no daemon is running to collect metrics; `synod up` starts one";
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let params = match &args.app {
        Some(arg) => UsageParams { app: Some(resolve::app(&client, Some(arg)).await?) },
        None => UsageParams { app: None },
    };
    let is_live = args.output == OutputFormat::Table
        && terminal.can_redraw()
        && terminal.stdout_is_terminal();
    let (mut interrupts, mut canvas) = (Interrupts::new()?, Canvas::default());
    let is_kubernetes = data_dir.has_cluster_view() && client.kube_namespace().await?.is_some();
    let mut before = client.show_usage(&params).await?;
    loop {
        tokio::select! {
            biased;
            () = interrupts.next() => return Ok(Exit::Interrupted),
            () = sleep(SAMPLE_INTERVAL) => {}
        }
        let now = client.show_usage(&params).await?;
        let rows = rows(&before, &now);
        let lacks_metrics = is_kubernetes && rows.iter().all(|row| row.memory_bytes == 0);
        let render = |terminal: &Terminal, width| {
            if is_kubernetes {
                pod_table(&rows, lacks_metrics).render(terminal, width)
            } else {
                table(&rows, terminal, width)
            }
        };
        if !is_live {
            if lacks_metrics {
                terminal.info(NO_POD_METRICS);
            }
            now.missing_nodes.values().for_each(|message| session.warn_missing_node(message));
        }
        if args.output == OutputFormat::Json {
            terminal.print(&serde_json::to_string_pretty(&json!({ "services": rows }))?)?;
            return Ok(Exit::Success);
        }
        if !is_live {
            terminal.print(&render(&terminal.for_stdout(), terminal.stdout_width()).join("\n"))?;
            return Ok(Exit::Success);
        }
        let mut lines = render(terminal, terminal.width());
        lines.extend(lacks_metrics.then(|| terminal.paint(Tone::Dim, NO_POD_METRICS)));
        let missing = now.missing_nodes.keys().map(|node| format!("node {node} did not respond"));
        lines.splice(..0, missing.map(|line| terminal.paint(Tone::Warning, &line)));
        // The cursor needs one more row.
        lines.truncate(terminal.height().saturating_sub(1));
        canvas.draw(terminal, &lines);
        before = now;
    }
}

fn table(rows: &[TopRow], terminal: &Terminal, width: usize) -> Vec<String> {
    build_table(rows).render(terminal, width)
}

/// Omits the figures that Kubernetes does not report.
fn pod_table(rows: &[TopRow], lacks_metrics: bool) -> Table<10> {
    let mut table = build_table(rows);
    table.hide_column("FILES");
    if lacks_metrics {
        table.hide_column("CPU");
        table.hide_column("MEMORY");
    }
    table
}

fn build_table(rows: &[TopRow]) -> Table<10> {
    let mut table = Table::new([
        "SERVICE", "READY", "REQ/S", "ERR/S", "P50", "P99", "CPU", "MEMORY", "FILES", "RESTARTS",
    ]);
    for row in rows {
        let errors = format_rate(row.errors_per_s);
        let is_unready = row.ready < row.instances;
        let ready = format!("{}/{}", row.ready, row.instances);
        table.add_row([
            format!("{}/{}", row.app, row.service).into(),
            if is_unready { TableCell::styled(ready, Tone::Warning) } else { ready.into() },
            format_rate(row.requests_per_s).into(),
            if row.errors_per_s > 0.0 {
                TableCell::styled(errors, Tone::Error)
            } else {
                errors.into()
            },
            row.p50_ms.map_or_else(|| "-".to_owned(), format_latency).into(),
            row.p99_ms.map_or_else(|| "-".to_owned(), format_latency).into(),
            format!("{:.1}%", row.cpu_percent).into(),
            format!("{:.1} MiB", row.memory_bytes as f64 / f64::from(1 << 20)).into(),
            row.open_files.to_string().into(),
            row.restarts.to_string().into(),
        ]);
    }
    table
}

fn format_rate(rate: f64) -> String {
    if rate == 0.0 || rate >= 10.0 { format!("{rate:.0}") } else { format!("{rate:.1}") }
}

fn format_latency(ms: f64) -> String {
    if ms < 10.0 { format!("{ms:.1} ms") } else { format!("{ms:.0} ms") }
}

fn rows(before: &UsageSnapshot, now: &UsageSnapshot) -> Vec<TopRow> {
    let row = |service: &ServiceUsage| {
        let is_same =
            |usage: &&ServiceUsage| usage.app == service.app && usage.service == service.service;
        let earlier = before.services.iter().find(is_same);
        TopRow::new(earlier, service, &SampleInterval::between(before, now), &now.latency_bounds_us)
    };
    now.services.iter().map(row).collect()
}

/// The time between two samples, in seconds.
struct SampleInterval {
    /// The period that the request counters cover.
    request_seconds: f64,
    /// The period that the instances' CPU times cover.
    cpu_seconds: f64,
}

impl SampleInterval {
    fn between(before: &UsageSnapshot, now: &UsageSnapshot) -> Self {
        let seconds = |from: u64, to: u64| to.saturating_sub(from).max(1) as f64 / 1e3;
        // `counted_ms` advances only with traffic, so it is stale after an idle period. The counts
        // then lag the sample by at most `REPORT_LAG_MS`.
        let counted_until_ms = before.counted_ms.max(before.at_ms.saturating_sub(REPORT_LAG_MS));
        Self {
            request_seconds: seconds(counted_until_ms, now.counted_ms),
            cpu_seconds: seconds(before.at_ms, now.at_ms),
        }
    }
}

impl TopRow {
    fn new(
        before: Option<&ServiceUsage>,
        now: &ServiceUsage,
        interval: &SampleInterval,
        bounds_us: &[u64],
    ) -> Self {
        // A counter that decreased was reset by a daemon restart.
        let before = before.filter(|before| before.requests <= now.requests);
        let latencies: Vec<u64> = match before {
            Some(before) => {
                let pairs = now.latencies.iter().zip(&before.latencies);
                pairs.map(|(now, before)| now.saturating_sub(*before)).collect()
            }
            None => now.latencies.clone(),
        };
        let requests = now.requests - before.map_or(0, |before| before.requests);
        let errors = now.errors.saturating_sub(before.map_or(0, |before| before.errors));
        let previous_cpu_us = |usage: &InstanceUsageReport| {
            let instances = before.map_or(&[][..], |before| &before.instances[..]);
            instances.iter().find(|before| before.instance == usage.instance)?.cpu_us
        };
        // A new instance has no CPU baseline yet.
        let cpu_us = now
            .instances
            .iter()
            .filter_map(|usage| Some(usage.cpu_us?.saturating_sub(previous_cpu_us(usage)?)));
        Self {
            app: now.app.clone(),
            service: now.service.clone(),
            // An external service needs one instance.
            instances: now.instances.len()
                + now.external_ready.map_or(0, |ready| ready.max(1) as usize),
            ready: now.ready(),
            requests_per_s: round_to_hundredths(requests as f64 / interval.request_seconds),
            errors_per_s: round_to_hundredths(errors as f64 / interval.request_seconds),
            p50_ms: quantile(0.5, &latencies, bounds_us).map(round_to_hundredths),
            p99_ms: quantile(0.99, &latencies, bounds_us).map(round_to_hundredths),
            cpu_percent: round_to_hundredths(
                cpu_us.sum::<u64>() as f64 / 1e4 / interval.cpu_seconds,
            ),
            memory_bytes: now.instances.iter().filter_map(|usage| usage.memory_bytes).sum(),
            open_files: now.instances.iter().filter_map(|usage| usage.open_files).sum(),
            restarts: now.instances.iter().map(|usage| usage.restarts).sum(),
        }
    }
}

fn round_to_hundredths(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

/// Returns a quantile of the latency histogram, in milliseconds.
fn quantile(fraction: f64, latencies: &[u64], bounds_us: &[u64]) -> Option<f64> {
    let buckets: Vec<_> = latencies.iter().map(|count| *count as f64).collect();
    let bounds_ms: Vec<_> = bounds_us.iter().map(|bound| *bound as f64 / 1e3).collect();
    synod_telemetry::quantile(fraction, &buckets, &bounds_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_term::ColorChoice;

    fn usage(at_ms: u64, counted_ms: u64, services: Vec<ServiceUsage>) -> UsageSnapshot {
        UsageSnapshot {
            at_ms,
            counted_ms,
            latency_bounds_us: vec![1000, 2000],
            services,
            missing_nodes: [].into(),
        }
    }

    fn web_usage(requests: u64, latencies: [u64; 3], cpu_us: u64) -> ServiceUsage {
        let instance = InstanceUsageReport {
            instance: "web-0-1".into(),
            ready: true,
            restarts: 2,
            cpu_us: Some(cpu_us),
            memory_bytes: Some(3 << 20),
            open_files: Some(7),
            memory_limit_bytes: None,
            limits_enforced: None,
        };
        ServiceUsage {
            app: "shop".into(),
            service: "web".into(),
            requests,
            errors: requests / 10,
            latencies: latencies.into(),
            instances: vec![instance],
            external_ready: None,
        }
    }

    #[test]
    fn computes_rates_between_samples() {
        let before = usage(10_000, 9_500, vec![web_usage(100, [100, 0, 0], 1_000_000)]);
        let now = usage(12_000, 11_500, vec![web_usage(300, [200, 100, 0], 1_500_000)]);
        let rows = rows(&before, &now);
        let lines = table(&rows, &Terminal::new(ColorChoice::Never, false), usize::MAX);
        let expected = "shop/web  1/1    100    10     1.0 ms  2.0 ms  25.0%  3.0 MiB  7      2";
        assert_eq!(lines[1], expected);
    }

    #[test]
    fn handles_idle_period_and_counter_reset() {
        let before = usage(100_000, 5_000, vec![web_usage(0, [0; 3], 0)]);
        let now = usage(102_000, 101_000, vec![web_usage(200, [200, 0, 0], 0)]);
        assert_eq!(rows(&before, &now)[0].requests_per_s, 100.0);
        // A daemon restart resets the counters.
        let next = usage(104_000, 103_000, vec![web_usage(20, [20, 0, 0], 0)]);
        assert_eq!(rows(&now, &next)[0].requests_per_s, 10.0);
        assert_eq!(rows(&next, &next)[0].p50_ms, None);
    }

    #[test]
    fn interpolates_quantiles() {
        let quantile_at =
            |fraction, latencies: [u64; 3]| quantile(fraction, &latencies, &[1000, 2000]);
        assert_eq!(quantile_at(0.5, [0, 0, 0]), None);
        assert_eq!(quantile_at(0.5, [10, 0, 0]), Some(0.5));
        assert_eq!(quantile_at(0.75, [10, 10, 0]), Some(1.5));
        assert_eq!(quantile_at(0.99, [1, 0, 99]), Some(2.0));
    }
}
