//! `/metrics`: services, instances, events, sagas, the store and the daemon itself, for Prometheus.

mod work;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use synod_api::{InstanceUsageReport, UsageSnapshot};
use synod_proxy::{LATENCY_BOUNDS_US, RouteStats};
use synod_rest::Problem;
use synod_serve::MetricsPage;
use synod_store::{DurationHistogram, Error, SYNOD};

use crate::api::Api;
use crate::usage;

pub(crate) async fn page(State(api): State<Api>) -> Result<Response, Problem> {
    let mut page = MetricsPage::default();
    let served = api.served();
    let usage = usage::read(&api, None, &served).await?;
    requests(&mut page, &served.services);
    instances(&mut page, &usage);
    work::write(&mut page, &api, &usage).await;
    store(&mut page, &api).await?;
    page.connections(&api.connections().snapshot());
    page.process();
    Ok(([(CONTENT_TYPE, MetricsPage::CONTENT_TYPE)], page.into_text()).into_response())
}

fn requests(page: &mut MetricsPage, served: &[RouteStats]) {
    let name = "synod_requests_total";
    page.family(name, "counter", "Requests through the gateway and services' addresses.");
    for one in served {
        for (status, count) in &one.responses {
            let status = match status % 100 {
                // All that have no number of their own.
                99 => format!("{}xx", status / 100),
                _ => status.to_string(),
            };
            page.value(name, &[&labels(one)[..], &[("status", &*status)]].concat(), count);
        }
    }
    let name = "synod_request_duration_seconds";
    page.family(name, "histogram", "How long answers took to begin.");
    for one in served {
        let bounds = LATENCY_BOUNDS_US.map(seconds);
        page.histogram(name, &labels(one), bounds, &one.latencies, seconds(one.sum_us));
    }
}

/// Both are empty for requests that reached no service, and the route for those at its own address.
fn labels(served: &RouteStats) -> [(&'static str, &str); 3] {
    let (app, service) = served.service.split_once('/').unwrap_or_default();
    [("app", app), ("service", service), ("route", &served.route)]
}

fn instances(page: &mut MetricsPage, usage: &UsageSnapshot) {
    type Value = fn(&InstanceUsageReport) -> Option<f64>;
    let metrics: [(_, _, _, Value); 5] = [
        ("ready", "gauge", "Whether it takes requests.", |one| {
            Some(f64::from(u8::from(one.ready)))
        }),
        (
            "restarts_total",
            "counter",
            "How often its slot was started again after a failure.",
            |one| Some(one.restarts.into()),
        ),
        ("cpu_seconds_total", "counter", "CPU time, with all that it has started.", |one| {
            one.cpu_us.map(seconds)
        }),
        ("memory_bytes", "gauge", "Resident memory.", |one| {
            one.memory_bytes.map(|bytes| bytes as f64)
        }),
        ("open_files", "gauge", "Open files and sockets.", |one| {
            one.open_files.map(|files| files as f64)
        }),
    ];
    for (what, kind, help, value) in metrics {
        let name = format!("synod_instance_{what}");
        page.family(&name, kind, help);
        for service in &usage.services {
            for one in &service.instances {
                let labels = [
                    ("app", &*service.app),
                    ("service", &*service.service),
                    ("id", &*one.instance),
                ];
                if let Some(value) = value(one) {
                    page.value(&name, &labels, value);
                }
            }
        }
    }
}

async fn store(page: &mut MetricsPage, api: &Api) -> Result<(), Error> {
    let cluster = api.cluster();
    let status = cluster.status().await?;
    let has_leader = u64::from(status.leader.is_some());
    page.gauge("synod_store_has_leader", "Whether a leader is known.", has_leader);
    let applied = status.applied.get();
    page.counter("synod_store_applied_total", "The last entry applied.", applied);
    let stats = api.store().stats(SYNOD).await?;
    page.gauge("synod_store_keys", "Keys of Synod's own.", stats.keys);
    let bytes = stats.live_bytes + stats.history_bytes;
    page.gauge("synod_store_bytes", "Bytes that they and their history take.", bytes);
    if let Some(measured) = cluster.metrics() {
        let (name, syncs) = ("synod_store_sync_duration_seconds", measured.log_syncs);
        page.family(name, "histogram", "How long syncs of the log took.");
        let bounds = DurationHistogram::BOUNDS.map(|bound| bound.as_secs_f64());
        page.histogram(name, &[], bounds, &syncs.counts, syncs.sum.as_secs_f64());
    }
    Ok(())
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}
