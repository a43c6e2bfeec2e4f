//! `/metrics`: services, instances, events, sagas, the store and the daemon itself, for Prometheus.

mod automation;
mod nodes;
mod releases;
mod work;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use synod_api::{InstanceUsageReport, UsageSnapshot};
use synod_proxy::{LATENCY_BOUNDS_US, RouteStats};
use synod_rest::Problem;
use synod_serve::MetricsPage;
use synod_store::{DurationHistogram, Error, SYNOD};
use synod_sys::file::disk_space;

use crate::api::AdminApi;
use crate::usage;

pub(crate) async fn page(State(api): State<AdminApi>) -> Result<Response, Problem> {
    let mut page = MetricsPage::default();
    // The lock keeps the readings of concurrent scrapes in order.
    let mut services = api.service_metrics().lock().await;
    let (usage, traffic) = usage::read(&api, None).await?;
    services.update(api.jobs(), &usage).await?;
    services.write(&mut page, &usage);
    drop(services);
    write_requests(&mut page, &traffic.services);
    write_instances(&mut page, &usage);
    work::write(&mut page, &api, &usage).await;
    releases::write(&mut page, &api, &usage).await;
    automation::write(&mut page, &api, &usage).await;
    crate::certificates::write_metrics(&mut page, &api).await;
    crate::mesh::write_metrics(&mut page, &api).await;
    write_store(&mut page, &api).await?;
    write_disk(&mut page, &api);
    if let Some(view) = &api.deps().cluster_view {
        nodes::write(&mut page, &api, view).await;
    }
    for (name, kind, help, value) in api.deps().kube_metrics.iter().flat_map(|all| all.samples()) {
        page.family(name, kind, help);
        page.value(name, &[], value);
    }
    (api.deps().extra_metrics)(&mut page);
    page.connections(&api.connections().snapshot());
    page.process();
    Ok(([(CONTENT_TYPE, MetricsPage::CONTENT_TYPE)], page.into_text()).into_response())
}

fn write_requests(page: &mut MetricsPage, traffic: &[RouteStats]) {
    let name = "synod_requests_total";
    page.family(name, "counter", "Requests through the gateway and services' addresses.");
    for stats in traffic {
        for (status, count) in &stats.responses {
            let status = match status % 100 {
                // A status of x99 stands for all statuses of its class that have no counter of
                // their own.
                99 => format!("{}xx", status / 100),
                _ => status.to_string(),
            };
            page.value(name, &[&labels(stats)[..], &[("status", &*status)]].concat(), count);
        }
    }
    let name = "synod_request_rejections_total";
    page.family(name, "counter", "Requests that a route's policy refused.");
    for stats in traffic {
        for (policy, count) in &stats.rejections {
            page.value(name, &[&labels(stats)[..], &[("policy", &**policy)]].concat(), count);
        }
    }
    let name = "synod_request_retries_total";
    page.family(name, "counter", "Repeated attempts to send a request.");
    for stats in traffic {
        page.value(name, &labels(stats), stats.retries);
    }
    let name = "synod_ejections_total";
    page.family(name, "counter", "Ejections of failing instances.");
    for stats in traffic {
        page.value(name, &labels(stats), stats.ejections);
    }
    let name = "synod_request_duration_seconds";
    page.family(name, "histogram", "Time until the start of the response.");
    for stats in traffic {
        let bounds = LATENCY_BOUNDS_US.map(seconds);
        page.histogram(name, &labels(stats), bounds, &stats.latencies, seconds(stats.sum_us));
    }
}

/// Returns the labels. The service is empty for requests that reached no service, and the
/// route is empty for requests to a service address.
fn labels(traffic: &RouteStats) -> [(&'static str, &str); 3] {
    let (app, service) = traffic.service.split_once('/').unwrap_or_default();
    [("app", app), ("service", service), ("route", &traffic.route)]
}

fn write_instances(page: &mut MetricsPage, usage: &UsageSnapshot) {
    type MetricGetter = fn(&InstanceUsageReport) -> Option<f64>;
    let metrics: [(_, _, _, MetricGetter); 7] = [
        ("ready", "gauge", "Whether the instance accepts requests.", |instance| {
            Some(f64::from(u8::from(instance.ready)))
        }),
        (
            "restarts_total",
            "counter",
            "Restarts of the instance's slot after a failure.",
            |instance| Some(instance.restarts.into()),
        ),
        ("cpu_seconds_total", "counter", "CPU time, including child processes.", |instance| {
            instance.cpu_us.map(seconds)
        }),
        ("memory_bytes", "gauge", "Resident memory.", |instance| {
            instance.memory_bytes.map(|bytes| bytes as f64)
        }),
        ("open_files", "gauge", "Open files and sockets.", |instance| {
            instance.open_files.map(|files| files as f64)
        }),
        ("memory_limit_bytes", "gauge", "The memory limit.", |instance| {
            instance.memory_limit_bytes.map(|bytes| bytes as f64)
        }),
        ("limits_enforced", "gauge", "Whether all resource limits hold.", |instance| {
            instance.limits_enforced.map(f64::from)
        }),
    ];
    for (suffix, kind, help, value) in metrics {
        let name = format!("synod_instance_{suffix}");
        page.family(&name, kind, help);
        for service in &usage.services {
            for instance in &service.instances {
                let labels = [
                    ("app", &*service.app),
                    ("service", &*service.service),
                    ("id", &*instance.instance),
                ];
                if let Some(value) = value(instance) {
                    page.value(&name, &labels, value);
                }
            }
        }
    }
}

async fn write_store(page: &mut MetricsPage, api: &AdminApi) -> Result<(), Error> {
    let cluster = api.cluster();
    let status = cluster.status().await?;
    let has_leader = u64::from(status.leader.is_some());
    page.gauge("synod_store_has_leader", "Whether a leader is known.", has_leader);
    let applied = status.applied.get();
    page.counter("synod_store_applied_total", "The last entry applied.", applied);
    let stats = api.store().stats(SYNOD).await?;
    page.gauge("synod_store_keys", "Number of Synod's internal keys.", stats.keys);
    let bytes = stats.live_bytes + stats.history_bytes;
    page.gauge("synod_store_bytes", "Size of the internal keys and their history.", bytes);
    if let Some(metrics) = cluster.metrics() {
        let (name, syncs) = ("synod_store_sync_duration_seconds", metrics.log_syncs);
        page.family(name, "histogram", "Duration of log syncs.");
        let bounds = DurationHistogram::BOUNDS.map(|bound| bound.as_secs_f64());
        page.histogram(name, &[], bounds, &syncs.counts, syncs.sum.as_secs_f64());
    }
    Ok(())
}

fn write_disk(page: &mut MetricsPage, api: &AdminApi) {
    let Some(space) = disk_space(api.usage_reader().data_dir()) else { return };
    page.gauge("synod_disk_available_bytes", "Free space for the data directory.", space.free);
    page.gauge("synod_disk_size_bytes", "Size of the data directory's file system.", space.size);
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}
