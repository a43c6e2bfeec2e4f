//! Request counts of services and resource usage of their instances.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::extract::State;
use synod_agent::InstanceUsage;
use synod_api::{InstanceUsageReport, ServiceUsage, UsageParams, UsageSnapshot};
use synod_jobs::{AppReadError, InstanceReport};
use synod_proxy::{LATENCY_BOUNDS_US, RouteStats, TrafficTotals};
use synod_rest::{Json, Problem, ProblemKind, QueryParams};
use synod_spec::Resources;
use synod_view::ClusterCounters;

use crate::api::AdminApi;

pub(crate) async fn usage(
    State(api): State<AdminApi>,
    QueryParams(query): QueryParams<UsageParams>,
) -> Result<Json<UsageSnapshot>, Problem> {
    Ok(Json(read(&api, query.app.as_deref()).await?.0))
}

/// Returns the time of the sample, and the counters of this machine or of its cluster.
async fn sample(api: &AdminApi) -> Result<(SystemTime, ClusterCounters), Problem> {
    if let Some(view) = &api.deps().cluster_view {
        let counters = view.counters().await;
        return Ok((counters.traffic.updated_at, counters));
    }
    let traffic = api.request_stats();
    let (sampled_at, instances) = local_instances(api).await?;
    let sampled_at = SystemTime::now().checked_sub(sampled_at.elapsed()).unwrap_or(UNIX_EPOCH);
    Ok((sampled_at, ClusterCounters { traffic, instances, missing: BTreeMap::new() }))
}

pub(crate) async fn local_instances(
    api: &AdminApi,
) -> Result<(Instant, Vec<InstanceUsage>), Problem> {
    let reader = api.usage_reader().clone();
    let read = tokio::task::spawn_blocking(move || reader.read()).await;
    read.map_err(std::io::Error::other).flatten().map_err(|error| {
        Problem::new(ProblemKind::Internal, format!("failed to read instance usage: {error}"))
    })
}

/// Returns the usage of all services, or only those of one app, and the counts by route.
pub(crate) async fn read(
    api: &AdminApi,
    app_filter: Option<&str>,
) -> Result<(UsageSnapshot, TrafficTotals), Problem> {
    let (sampled_at, ClusterCounters { traffic, instances: running, missing }) =
        sample(api).await?;
    let running: BTreeMap<_, _> =
        running.iter().map(|entry| ((&*entry.app, &*entry.instance), entry)).collect();
    let mut services = Vec::new();
    for app in api.jobs().apps().await?.into_iter().map(|app| app.app) {
        if app_filter.is_some_and(|app_filter| app_filter != app) {
            continue;
        }
        let status = match api.jobs().status(&app).await {
            Ok(status) => status,
            // The app was removed in the meantime.
            Err(AppReadError::NotFound(_)) => continue,
            Err(error) => return Err(error.into()),
        };
        for service in status.services {
            let name = format!("{app}/{}", service.name);
            let latencies = vec![0; LATENCY_BOUNDS_US.len() + 1];
            let mut sum = RouteStats { latencies, ..RouteStats::default() };
            traffic
                .services
                .iter()
                .filter(|entry| entry.service == name)
                .for_each(|entry| sum.add(entry));
            let instances = service.instances.iter().filter(|report| is_alive(report));
            let instances = instances.map(|report| {
                instance_usage(
                    service.resources,
                    report,
                    running.get(&(&*app, &*report.instance.id)).copied(),
                )
            });
            services.push(ServiceUsage {
                requests: sum.requests(),
                errors: sum.failures(),
                latencies: sum.latencies,
                instances: instances.collect(),
                external_ready: service.external.is_some().then_some(service.summary.ready),
                app: app.clone(),
                service: service.name,
            });
        }
    }
    let snapshot = UsageSnapshot {
        at_ms: since_epoch_ms(sampled_at),
        counted_ms: since_epoch_ms(traffic.updated_at),
        latency_bounds_us: LATENCY_BOUNDS_US.to_vec(),
        services,
        missing_nodes: missing,
    };
    Ok((snapshot, traffic))
}

fn instance_usage(
    limits: Resources,
    report: &InstanceReport,
    running: Option<&InstanceUsage>,
) -> InstanceUsageReport {
    let usage = running.map(|running| running.usage);
    let started = report.status.as_ref().filter(|status| status.started_ms.is_some());
    InstanceUsageReport {
        instance: report.instance.id.clone(),
        ready: report.status.as_ref().is_some_and(|status| status.ready)
            && !report.instance.waits_for_node(),
        restarts: report.instance.restarts,
        cpu_us: usage.map(|usage| micros(usage.cpu)),
        memory_bytes: usage.map(|usage| usage.memory_bytes),
        open_files: usage.and_then(|usage| usage.open_files),
        memory_limit_bytes: limits.memory,
        limits_enforced: started
            .filter(|_| limits != Resources::default())
            .map(|status| status.unenforced_limits.is_empty()),
    }
}

fn is_alive(report: &InstanceReport) -> bool {
    report.status.as_ref().is_none_or(|status| status.exit.is_none())
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn since_epoch_ms(time: SystemTime) -> u64 {
    micros(time.duration_since(UNIX_EPOCH).unwrap_or_default()) / 1000
}
