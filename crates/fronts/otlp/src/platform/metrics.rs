//! Request counts of services and resource usage of instances, as OTLP metrics.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use synod_agent::InstanceUsage;
use synod_otlp_proto::metrics::v1::metric::Data;
use synod_otlp_proto::metrics::v1::number_data_point::Value;
use synod_otlp_proto::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint,
    ResourceMetrics, ScopeMetrics, Sum,
};
use synod_proxy::{LATENCY_BOUNDS_US, RouteStats};
use synod_telemetry::{OtlpBatch, ServiceCounter, TelemetrySource};

use crate::attributes::{app_and_service, int_attribute, string_attribute};
use crate::sink::TelemetrySink;

/// Records request counts and latencies that have accumulated since `start`. The routes of a service
/// must be adjacent.
pub fn record_traffic(telemetry: &TelemetrySink, routes: &[RouteStats], start: SystemTime) {
    for service in routes.chunk_by(|route, next| route.service == next.service) {
        let (app, name) = app_and_service(&service[0].service);
        store_metrics(
            telemetry,
            [app, name, ""],
            request_metrics(service, unix_ns(start), now_ns()),
        );
    }
}

/// Records the resource usage of the `running` instances and of their services. `cpu_us` holds the
/// services' CPU time since `start`.
pub fn record_usage(
    telemetry: &TelemetrySink,
    running: &[InstanceUsage],
    cpu_us: &mut ServiceCounter,
    start: SystemTime,
) {
    let now_ns = now_ns();
    let (mut readings, mut memory) = (Vec::new(), BTreeMap::<_, u64>::new());
    for instance in running {
        let source @ [app, service, _] = [&*instance.app, &instance.service, &instance.instance];
        store_metrics(telemetry, source, usage_metrics(instance, now_ns));
        readings.push((source, instance.usage.cpu.as_micros() as u64));
        *memory.entry((app, service)).or_default() += instance.usage.memory_bytes;
    }
    cpu_us.update(&readings);
    for ((app, service), bytes) in memory {
        let cpu = NumberDataPoint {
            start_time_unix_nano: unix_ns(start),
            value: Some(Value::AsDouble(cpu_us.total(app, service) as f64 / 1e6)),
            ..point(now_ns, 0)
        };
        let memory = Data::Gauge(Gauge { data_points: vec![point(now_ns, bytes)] });
        let metrics = vec![
            metric("synod.service.cpu", "s", sum(vec![cpu])),
            metric("synod.service.memory", "By", memory),
        ];
        store_metrics(telemetry, [app, service, ""], metrics);
    }
}

fn store_metrics(
    telemetry: &TelemetrySink,
    [app, service, instance]: [&str; 3],
    metrics: Vec<Metric>,
) {
    let source =
        TelemetrySource { app: app.into(), service: service.into(), instance: instance.into() };
    let scope = ScopeMetrics { metrics, ..Default::default() };
    let all = ResourceMetrics { scope_metrics: vec![scope], ..Default::default() };
    // The telemetry store counts dropped records itself.
    let _ = telemetry.measure(&source, OtlpBatch::Metrics(vec![all]));
}

/// Builds a service's request count and latency metrics, per route.
fn request_metrics(routes: &[RouteStats], start_ns: u64, now_ns: u64) -> Vec<Metric> {
    let responses = routes.iter().flat_map(|route_stats| {
        route_stats.responses.iter().map(|(status, count)| NumberDataPoint {
            attributes: vec![
                string_attribute("route", &route_stats.route),
                int_attribute("status", (*status).into()),
            ],
            start_time_unix_nano: start_ns,
            ..point(now_ns, *count)
        })
    });
    let latencies = routes.iter().map(|route_stats| HistogramDataPoint {
        attributes: vec![string_attribute("route", &route_stats.route)],
        start_time_unix_nano: start_ns,
        time_unix_nano: now_ns,
        count: route_stats.latencies.iter().sum(),
        sum: Some(route_stats.sum_us as f64 / 1e6),
        bucket_counts: route_stats.latencies.clone(),
        explicit_bounds: LATENCY_BOUNDS_US.map(|bound| bound as f64 / 1e6).into(),
        ..Default::default()
    });
    let latencies = Histogram {
        data_points: latencies.collect(),
        aggregation_temporality: AggregationTemporality::Cumulative.into(),
    };
    vec![
        metric("synod.requests", "{request}", sum(responses.collect())),
        metric("synod.request.duration", "s", Data::Histogram(latencies)),
    ]
}

fn usage_metrics(instance: &InstanceUsage, now_ns: u64) -> Vec<Metric> {
    let usage = instance.usage;
    let cpu = NumberDataPoint {
        value: Some(Value::AsDouble(usage.cpu.as_secs_f64())),
        ..point(now_ns, 0)
    };
    let gauge = |value| Data::Gauge(Gauge { data_points: vec![point(now_ns, value)] });
    let mut metrics = vec![
        metric("synod.instance.cpu", "s", sum(vec![cpu])),
        metric("synod.instance.memory", "By", gauge(usage.memory_bytes)),
    ];
    metrics.extend(
        usage.open_files.map(|files| metric("synod.instance.open_files", "{file}", gauge(files))),
    );
    metrics
}

fn metric(name: &str, unit: &str, data: Data) -> Metric {
    Metric { name: name.into(), unit: unit.into(), data: Some(data), ..Default::default() }
}

fn sum(data_points: Vec<NumberDataPoint>) -> Data {
    Data::Sum(Sum {
        data_points,
        aggregation_temporality: AggregationTemporality::Cumulative.into(),
        is_monotonic: true,
    })
}

fn point(now_ns: u64, value: u64) -> NumberDataPoint {
    let value = Value::AsInt(i64::try_from(value).unwrap_or(i64::MAX));
    NumberDataPoint { time_unix_nano: now_ns, value: Some(value), ..Default::default() }
}

fn now_ns() -> u64 {
    unix_ns(SystemTime::now())
}

fn unix_ns(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use synod_telemetry::{MetricQuery, Telemetry};

    use super::*;

    #[test]
    fn records_request_metrics() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let telemetry = Telemetry::open(dir.path(), synod_telemetry::TelemetryOptions::default());
        let telemetry = telemetry.expect("open telemetry store");
        let mut latencies = vec![0; LATENCY_BOUNDS_US.len() + 1];
        latencies[0] = 3;
        let route_stats = RouteStats {
            service: "shop/web".into(),
            route: "site".into(),
            responses: [(200, 2), (503, 1)].into(),
            latencies,
            sum_us: 900,
            ..RouteStats::default()
        };
        let now = now_ns();
        let sink = TelemetrySink::Local(telemetry.clone(), None);
        store_metrics(&sink, ["shop", "web", ""], request_metrics(&[route_stats], now, now));
        let query = MetricQuery { service: Some("web".into()), ..MetricQuery::default() };
        let series = telemetry.metrics(&query).expect("query telemetry");
        let found: Vec<_> = series.iter().map(|one| (&*one.name, one.points[0].value)).collect();
        let counts = [("synod.requests", Some(2.0)), ("synod.requests", Some(1.0))];
        assert_eq!(found, [&[("synod.request.duration", Some(0.0009))][..], &counts].concat());
        assert_eq!(series[1].attributes["status"], 200);
    }
}
