//! Collects the services' recent failed and slow requests.

use anyhow::Result;
use synod_api::{MetricParams, ServiceUsage, TraceParams, UsageParams};
use synod_client::AdminClient;
use synod_diagnosis::{FailedRequests, RequestTrace, SLOW_MS, ServiceFacts, SystemFacts};
use synod_logs::LogReader;
use synod_proxy::is_failure;
use synod_telemetry::Series;

use super::facts::ago_us;
use super::history::timeline;
use super::trace::{add_output, fetch};
use crate::RECENT_WINDOW;

/// The number of traces to inspect per search, since a trace's errors may all have been handled.
const TRACES_MAX: usize = 5;
/// Statuses to search for directly, in case traces with handled errors crowd out the failures.
const STATUSES: [u16; 4] = [500, 502, 503, 504];

/// Adds failed requests to the facts of all services, or of `selected_service`. Slow requests are
/// added only for a selected service, since most apps have some.
pub(super) async fn add(
    client: &AdminClient,
    reader: &LogReader,
    facts: &mut SystemFacts,
    selected_service: Option<&str>,
) -> Result<()> {
    let usage = client.show_usage(&UsageParams { app: None }).await;
    let usage = usage.map(|usage| usage.services).unwrap_or_default();
    for index in 0..facts.services.len() {
        let service = &facts.services[index];
        let (app, name) = (&service.summary.app, &service.summary.service);
        if selected_service.is_some_and(|selected_service| selected_service != name) {
            continue;
        }
        let counts = match usage.iter().find(|item| item.app == *app && item.service == *name) {
            Some(usage) if usage.errors > 0 => recent_counts(client, usage).await?,
            _ => None,
        };
        let failed = last_failed(client, service, counts.is_some()).await;
        if selected_service.is_some() {
            let slow = TraceParams {
                status: Some("ok".into()),
                min_us: Some(SLOW_MS * 1000),
                ..Default::default()
            };
            facts.services[index].slow_request =
                find_trace(client, service, slow, RequestTrace::is_slow_in).await;
        }
        let Some(mut trace) = failed else { continue };
        add_output(client, reader, &mut trace, facts).await?;
        facts.services[index].failed_requests = Some(FailedRequests { counts, trace });
    }
    Ok(())
}

/// Returns the service's last failed request, if it is recent.
async fn last_failed(
    client: &AdminClient,
    service: &ServiceFacts,
    has_counted_failures: bool,
) -> Option<RequestTrace> {
    let mut attributes = vec![None];
    if has_counted_failures {
        attributes
            .extend(STATUSES.map(|status| Some(format!("http.response.status_code={status}"))));
    }
    for attribute in attributes {
        let search = TraceParams { status: Some("error".into()), attribute, ..Default::default() };
        if let Some(trace) = find_trace(client, service, search, RequestTrace::has_failed_in).await
        {
            return Some(trace);
        }
    }
    None
}

/// Returns the service's newest trace that matches `search` and `predicate`.
async fn find_trace(
    client: &AdminClient,
    service: &ServiceFacts,
    search: TraceParams,
    predicate: fn(&RequestTrace, &str, &str) -> bool,
) -> Option<RequestTrace> {
    let (app, name) = (&service.summary.app, &service.summary.service);
    let since_us = service.recent_since_ms * 1000;
    let params = TraceParams {
        app: Some(app.clone()),
        service: Some(name.clone()),
        since_us: Some(since_us),
        limit: TRACES_MAX,
        ..search
    };
    for found in client.list_traces(&params).await.unwrap_or_default().traces {
        let trace = fetch(client, &found.trace_id.to_string()).await;
        if let Some(trace) = trace.filter(|trace| predicate(trace, app, name)) {
            return Some(trace);
        }
    }
    None
}

/// Returns the recent failed and total request counts, if any failed: the current counters minus
/// their last samples before the window.
async fn recent_counts(client: &AdminClient, usage: &ServiceUsage) -> Result<Option<(u64, u64)>> {
    let ServiceUsage { app, service, .. } = usage;
    // Counters reset when the daemon restarts.
    let since_us = timeline(client, app, "started").await.last().map_or(0, |event| event.at_us);
    let until_us = ago_us(RECENT_WINDOW)?.max(since_us);
    let params = MetricParams {
        app: Some(app.clone()),
        service: Some(service.clone()),
        name: Some("synod.requests".into()),
        since_us: Some(since_us),
        until_us: Some(until_us),
        limit: 500,
    };
    let earlier_samples =
        client.list_metrics(&params).await.map(|list| list.series).unwrap_or_default();
    let sum = |predicate: fn(u16) -> bool| {
        let status =
            |series: &Series| u16::try_from(series.attributes.get("status")?.as_u64()?).ok();
        let matching =
            earlier_samples.iter().filter(|series| status(series).is_some_and(predicate));
        matching.filter_map(|series| series.points.last()?.value).sum::<f64>() as u64
    };
    let failed = usage.errors.saturating_sub(sum(is_failure));
    let all = usage.requests.saturating_sub(sum(|_| true));
    Ok((failed > 0).then_some((failed, all.max(failed))))
}
