//! Aggregate queries over a time range.

use synod_otlp_proto::metrics::v1::metric::Data;
use synod_otlp_proto::metrics::v1::{Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum};
use synod_telemetry::{MetricQuery, OtlpBatch, SpanStatus, Telemetry, TelemetrySource, TraceQuery};

use crate::fixtures::{batch, failed, ingest, open, span, trace_id};

/// Adds more traces than fit in a block, each with a request span and a query span. The first is
/// slow, and the second fails.
fn fill(telemetry: &Telemetry) {
    for number in 1..=5000 {
        let duration_us = if number == 1 { 9000 } else { 100 };
        ingest(
            telemetry,
            batch("shop", "web", vec![span(number, 1, "GET /", number * 10, duration_us)]),
        );
        let query = span(number, 2, "SELECT", number * 10, 10);
        ingest(
            telemetry,
            batch("shop", "db", vec![if number == 2 { failed(query) } else { query }]),
        );
    }
    telemetry.flush();
}

#[test]
fn stats_scatter_and_sample_cover_range() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    fill(&telemetry);
    let all = TraceQuery { until_us: Some(50_000), ..TraceQuery::default() };

    let (operations, since_us) = telemetry.operation_stats(&all).unwrap();
    let stats = operations.iter().map(|operation| {
        (
            &*operation.name,
            operation.durations_us.len(),
            operation.errors,
            operation.durations_us[4998],
        )
    });
    assert_eq!(stats.collect::<Vec<_>>(), [("SELECT", 4999, 1, 10), ("GET /", 4999, 0, 9000)]);
    assert_eq!(since_us, None);

    let mut points = telemetry.scatter(&all, 25_000).unwrap();
    points.sort_by_key(|point| point.start_us);
    let points: Vec<_> =
        points.iter().map(|point| (point.trace_id, point.duration_us, point.is_error)).collect();
    let expected = [(1, 9000, false), (2, 100, true), (3, 100, false), (2500, 100, false)];
    assert_eq!(
        points,
        expected.map(|(number, duration_us, is_error)| (trace_id(number), duration_us, is_error))
    );

    let errors = TraceQuery { status: Some(SpanStatus::Error), ..all.clone() };
    let sample = telemetry.sample(&[errors, TraceQuery { limit: 1, ..all }]).unwrap();
    let mut sample: Vec<_> =
        sample.iter().map(|item| (item.trace_id.0, item.spans.len())).collect();
    sample.sort_unstable();
    assert_eq!(sample, [(trace_id(2).0, 2), (trace_id(4999).0, 2)]);
}

#[test]
fn downsampling_keeps_last_point_per_step_and_instance() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    for at_us in 1..=25_u64 {
        for instance in ["web-0-1", "web-1-1"] {
            let point =
                NumberDataPoint { time_unix_nano: at_us * 1000, ..NumberDataPoint::default() };
            let from = TelemetrySource {
                app: "shop".into(),
                service: "web".into(),
                instance: instance.into(),
            };
            assert_eq!(telemetry.ingest(Some(&from), visits_counter(point, 1)).rejected, 0);
        }
    }
    let series = telemetry.metrics(&MetricQuery { step_us: 10, ..MetricQuery::default() }).unwrap();
    let times =
        series.iter().map(|item| item.points.iter().map(|point| point.at_us).collect::<Vec<_>>());
    assert_eq!(times.collect::<Vec<_>>(), [[9, 19, 25], [9, 19, 25]]);
    assert!(series[0].is_monotonic && series[0].is_delta);
    assert_eq!(telemetry.instruments("shop").unwrap(), ["visits"]);
    assert!(telemetry.instruments("bank").unwrap().is_empty());
}

#[test]
fn downsampling_keeps_last_point_before_reset() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    for (base_us, at_us) in [(1, 2), (1, 3), (4, 5), (4, 6)] {
        let (start_time_unix_nano, time_unix_nano) = (base_us * 1000, at_us * 1000);
        let point =
            NumberDataPoint { start_time_unix_nano, time_unix_nano, ..NumberDataPoint::default() };
        ingest(&telemetry, visits_counter(point, 2));
    }
    let series = telemetry.metrics(&MetricQuery { step_us: 10, ..MetricQuery::default() }).unwrap();
    assert_eq!(Vec::from_iter(series[0].points.iter().map(|point| point.at_us)), [3, 6]);
}

fn visits_counter(point: NumberDataPoint, aggregation_temporality: i32) -> OtlpBatch {
    let sum = Sum { data_points: vec![point], aggregation_temporality, is_monotonic: true };
    let metric = Metric { name: "visits".into(), data: Some(Data::Sum(sum)), ..Metric::default() };
    let scope_metrics = vec![ScopeMetrics { metrics: vec![metric], ..ScopeMetrics::default() }];
    OtlpBatch::Metrics(vec![ResourceMetrics { scope_metrics, ..ResourceMetrics::default() }])
}
