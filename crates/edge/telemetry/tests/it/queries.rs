//! Queries for traces, logs, metrics and events.

use synod_otlp_proto::common::v1::AnyValue;
use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use synod_otlp_proto::metrics::v1::metric::Data;
use synod_otlp_proto::metrics::v1::number_data_point::Value as Number;
use synod_otlp_proto::metrics::v1::{
    Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
};
use synod_telemetry::{
    EventQuery, LogQuery, MetricQuery, OtlpBatch, SpanStatus, Telemetry, TelemetrySource,
    TimelineEvent, TraceQuery,
};

use crate::fixtures::{batch, failed, ingest, open, span, string_attribute, trace_id};

const SERVICES: [&str; 3] = ["order", "stock", "web"];

/// The searchable fields of a span.
#[derive(Clone, Copy, Debug)]
struct ModelSpan {
    trace: u64,
    service: usize,
    operation: u64,
    is_error: bool,
    start_us: u64,
    duration_us: u64,
}

/// Returns the next number of a deterministic pseudo-random sequence.
fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    *state >> 33
}

fn fill(telemetry: &Telemetry, count: u64) -> Vec<ModelSpan> {
    let mut state = 7;
    let mut model = Vec::new();
    for number in 0..count {
        let item = ModelSpan {
            trace: number / 3,
            service: random(&mut state) as usize % 3,
            operation: random(&mut state) % 40,
            is_error: random(&mut state).is_multiple_of(50),
            // Slightly out of arrival order.
            start_us: 1_000_000 + number * 10 + random(&mut state) % 5_000,
            duration_us: random(&mut state) % 1_000,
        };
        model.push(item);
    }
    for chunk in model.chunks(500) {
        for (service, name) in SERVICES.iter().enumerate() {
            let spans = chunk.iter().enumerate().filter(|(_, item)| item.service == service).map(
                |(number, item)| {
                    let name = format!("op {}", item.operation);
                    let span =
                        span(item.trace, number as u64 + 1, &name, item.start_us, item.duration_us);
                    if item.is_error { failed(span) } else { span }
                },
            );
            ingest(telemetry, batch("shop", name, spans.collect()));
        }
    }
    model
}

/// Computes the expected result by a linear scan.
fn expected(model: &[ModelSpan], query: &TraceQuery) -> Vec<(u64, u64)> {
    let matches = |item: &&ModelSpan| {
        query.service.as_ref().is_none_or(|service| *service == SERVICES[item.service])
            && query.operation.as_ref().is_none_or(|name| *name == format!("op {}", item.operation))
            && query.status.is_none_or(|status| item.is_error == (status == SpanStatus::Error))
            && query.duration_us_min.is_none_or(|min| item.duration_us >= min)
            && query.duration_us_max.is_none_or(|max| item.duration_us <= max)
            && query.since_us.is_none_or(|since| item.start_us >= since)
            && query.until_us.is_none_or(|until| item.start_us < until)
    };
    let mut newest: std::collections::BTreeMap<u64, u64> = [].into();
    for item in model.iter().filter(matches) {
        let newest = newest.entry(item.trace).or_default();
        *newest = item.start_us.max(*newest);
    }
    let mut found: Vec<_> = newest.into_iter().map(|(trace, at)| (at, trace)).collect();
    found.sort_unstable_by_key(|item| std::cmp::Reverse(*item));
    found.truncate(query.limit);
    found
}

#[test]
fn lists_services_and_operations() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    assert_eq!(telemetry.services().unwrap(), [""; 0]);
    // Fill blocks on disk with more names than a header has groups.
    let spans = (0..9_000).map(|item| span(item, 1, &format!("GET /{}", item % 300), item, 1));
    ingest(&telemetry, batch("shop", "crawler", spans.collect()));
    fill(&telemetry, 9_000);
    for flushed in [false, true] {
        if flushed {
            telemetry.flush();
        }
        assert_eq!(telemetry.services().unwrap(), ["crawler", "order", "stock", "web"]);
        assert_eq!(telemetry.operations("web").unwrap().len(), 40);
        assert_eq!(telemetry.operations("crawler").unwrap().len(), 300);
        assert_eq!(telemetry.operations("nobody").unwrap(), [""; 0]);
    }
}

#[test]
fn search_matches_linear_scan() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let model = fill(&telemetry, 30_000);
    let some = |text: &str| Some(text.to_owned());
    let queries = [
        TraceQuery::default(),
        TraceQuery { service: some("web"), ..TraceQuery::default() },
        TraceQuery { service: some("nobody"), ..TraceQuery::default() },
        TraceQuery {
            operation: some("op 7"),
            status: Some(SpanStatus::Error),
            ..TraceQuery::default()
        },
        TraceQuery {
            status: Some(SpanStatus::Ok),
            duration_us_min: Some(999),
            ..TraceQuery::default()
        },
        TraceQuery { service: some("stock"), duration_us_max: Some(0), ..TraceQuery::default() },
        TraceQuery {
            since_us: Some(1_100_000),
            until_us: Some(1_100_500),
            ..TraceQuery::default()
        },
    ];
    for flushed in [false, true] {
        if flushed {
            telemetry.flush();
        }
        for query in &queries {
            for limit in [1, 20, 500] {
                let query = TraceQuery { limit, app: some("shop"), ..query.clone() };
                let found = telemetry.traces(&query).unwrap().traces;
                // Compare times, because the order of ties is unspecified.
                let newest = |id: u64| {
                    expected(&model, &TraceQuery { limit: 100_000, ..query.clone() })
                        .iter()
                        .find(|(_, trace)| *trace == id)
                        .map(|(at, _)| *at)
                };
                let ids: Vec<u64> = found
                    .iter()
                    .map(|item| u64::from_be_bytes(item.trace_id.0[8..].try_into().unwrap()))
                    .collect();
                let times: Vec<_> = ids.iter().take(20).map(|id| newest(*id).unwrap()).collect();
                let wanted = expected(&model, &query);
                assert_eq!(found.len(), wanted.len(), "{query:?}");
                let wanted: Vec<_> = wanted.iter().take(20).map(|(at, _)| *at).collect();
                assert_eq!(times, wanted, "{query:?}");
            }
        }
    }
}

#[test]
fn paging_returns_all_traces() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let spans = (1..=95).map(|number| span(number, 1, "GET /", number * 1000, 1)).collect();
    ingest(&telemetry, batch("shop", "web", spans));
    let mut query = TraceQuery { limit: 10, ..TraceQuery::default() };
    let mut found = Vec::new();
    loop {
        let page = telemetry.traces(&query).unwrap();
        found.extend(page.traces.into_iter().map(|item| item.trace_id));
        query.until_us = page.next_until_us;
        if query.until_us.is_none() {
            break;
        }
    }
    assert_eq!(found, (1..=95).rev().map(trace_id).collect::<Vec<_>>());
}

#[test]
fn summarizes_trace_across_services() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let stock = failed(span(1, 2, "reserve", 1_200, 300));
    ingest(&telemetry, batch("shop", "stock", vec![stock, span(2, 1, "GET /", 900, 1)]));
    ingest(&telemetry, batch("shop", "web", vec![span(1, 1, "GET /orders", 1_000, 1_000)]));
    let page = telemetry
        .traces(&TraceQuery { status: Some(SpanStatus::Error), ..TraceQuery::default() })
        .unwrap();
    let [item] = &*page.traces else { panic!("{page:?}") };
    assert_eq!((item.start_us, item.duration_us, item.spans, item.errors), (1_000, 1_000, 2, 1));
    assert_eq!((&*item.service, &*item.operation, item.has_root), ("web", "GET /orders", true));
    assert_eq!(item.services, ["stock", "web"]);
    // Simulate a retry by the sender.
    ingest(&telemetry, batch("shop", "web", vec![span(1, 1, "GET /orders", 1_000, 1_000)]));
    let stored = telemetry.trace(trace_id(1)).unwrap().unwrap();
    let names: Vec<_> = stored.spans.iter().map(|span| (&*span.name, span.is_error)).collect();
    assert_eq!(names, [("GET /orders", false), ("reserve", true)]);
    assert_eq!(stored.spans[1].status_message, "no");
    assert!(telemetry.trace(trace_id(3)).unwrap().is_none());
}

#[test]
fn searches_text_and_span_and_resource_attributes() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let mut item = span(1, 1, "GET /", 1_000, 1);
    item.attributes.push(string_attribute("user", "anna"));
    let number = AnyValue { value: Some(Value::IntValue(503)) };
    let mut status = string_attribute("http.response.status_code", "");
    status.value = Some(number);
    item.attributes.push(status);
    ingest(&telemetry, batch("shop", "web", vec![item, span(2, 1, "GET /", 2_000, 1)]));
    let check = |attributes: &[(&str, &str)], text: Option<&str>, expected: &[u64]| {
        let attributes =
            attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let query = TraceQuery {
            attributes: attributes.collect(),
            text: text.map(str::to_owned),
            ..TraceQuery::default()
        };
        for _ in 0..2 {
            let found = telemetry.traces(&query).unwrap().traces;
            let found: Vec<_> = found.iter().map(|item| item.trace_id).collect();
            assert_eq!(
                found,
                expected.iter().copied().map(trace_id).collect::<Vec<_>>(),
                "{query:?}"
            );
            telemetry.flush();
        }
    };
    check(&[("user", "anna")], None, &[1]);
    check(&[("user", "ann")], None, &[]);
    check(&[("http.response.status_code", "503")], None, &[1]);
    check(&[("zone", "north")], None, &[2, 1]);
    check(&[("zone", "north"), ("user", "anna")], Some("GET"), &[1]);
    check(&[], Some("anna"), &[1]);
    check(&[], Some("bert"), &[]);
}

#[test]
fn filters_logs_by_trace_severity_and_text() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let log = |at_us: u64, severity_number, body: &str, trace_id: Vec<u8>| LogRecord {
        time_unix_nano: at_us * 1000,
        severity_number,
        body: Some(AnyValue { value: Some(Value::StringValue(body.to_owned())) }),
        trace_id,
        ..LogRecord::default()
    };
    let log_records = vec![
        log(3_000, 17, "no stock", trace_id(1).0.to_vec()),
        log(2_000, 9, "an order", trace_id(1).0.to_vec()),
        log(1_000, 9, "hello", Vec::new()),
    ];
    let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
    let from =
        TelemetrySource { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
    let result = telemetry.ingest(
        Some(&from),
        OtlpBatch::Logs(vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }]),
    );
    assert_eq!(result.rejected, 0);
    let check = |query: LogQuery, expected: &[&str]| {
        let page = telemetry.logs(&query).unwrap();
        let texts: Vec<_> = page.logs.iter().map(|log| &*log.text).collect();
        assert_eq!(texts, expected, "{query:?}");
        assert!(page.logs.iter().all(|log| log.service == "web" && log.instance == "web-0-1"));
    };
    check(LogQuery::default(), &["hello", "an order", "no stock"]);
    check(LogQuery { trace: Some(trace_id(1)), ..LogQuery::default() }, &["an order", "no stock"]);
    check(LogQuery { severity_min: Some(13), ..LogQuery::default() }, &["no stock"]);
    check(LogQuery { text: Some("order".into()), ..LogQuery::default() }, &["an order"]);
    check(LogQuery { app: Some("bank".into()), ..LogQuery::default() }, &[]);
    check(LogQuery { limit: 1, ..LogQuery::default() }, &["no stock"]);
}

#[test]
fn groups_metric_points_into_series() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    for at in [2_u64, 1] {
        let queue = |name: &str, value| NumberDataPoint {
            attributes: vec![string_attribute("queue", name)],
            time_unix_nano: at * 1_000_000,
            value: Some(Number::AsInt(value)),
            ..NumberDataPoint::default()
        };
        let gauge = Gauge { data_points: vec![queue("a", 5), queue("b", 6)] };
        let timed = HistogramDataPoint {
            time_unix_nano: at * 1_000_000,
            count: 3,
            sum: Some(1.5),
            bucket_counts: vec![1, 2],
            explicit_bounds: vec![0.5],
            ..HistogramDataPoint::default()
        };
        let histogram = Histogram { data_points: vec![timed], aggregation_temporality: 2 };
        let metric =
            |name: &str, data| Metric { name: name.into(), data: Some(data), ..Metric::default() };
        let metrics =
            vec![metric("depth", Data::Gauge(gauge)), metric("time", Data::Histogram(histogram))];
        let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
        ingest(
            &telemetry,
            OtlpBatch::Metrics(vec![ResourceMetrics {
                scope_metrics,
                ..ResourceMetrics::default()
            }]),
        );
    }
    let depth = telemetry
        .metrics(&MetricQuery { name: Some("depth".into()), ..MetricQuery::default() })
        .unwrap();
    let points = |number: usize| -> Vec<_> {
        depth[number].points.iter().map(|point| (point.at_us, point.value)).collect()
    };
    assert_eq!((depth.len(), &*depth[0].kind), (2, "gauge"));
    let mut all = [points(0), points(1)];
    all.sort_by_key(|points| points[0].1.unwrap() as u64);
    assert_eq!(
        all,
        [
            vec![(1_000, Some(5.0)), (2_000, Some(5.0))],
            vec![(1_000, Some(6.0)), (2_000, Some(6.0))]
        ]
    );
    let all = telemetry.metrics(&MetricQuery::default()).unwrap();
    let time = all.iter().find(|series| series.name == "time").unwrap();
    assert_eq!(
        (time.points.len(), time.points[0].count, &*time.points[0].buckets),
        (2, Some(3), &[1, 2][..])
    );
}

#[test]
fn app_timeline_includes_unscoped_events() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let event = |at_us, app: Option<&str>, kind: &str| TimelineEvent {
        at_us,
        app: app.map(str::to_owned),
        kind: kind.into(),
        text: "it was so".into(),
        ..TimelineEvent::default()
    };
    let events = [
        event(1, Some("shop"), "deployed"),
        event(2, None, "leader-changed"),
        event(3, Some("bank"), "exited"),
    ];
    events.iter().rev().for_each(|event| telemetry.record_event(event.clone()));
    assert_eq!(telemetry.events(&EventQuery::default()).unwrap(), events);
    let shop_events = EventQuery { app: Some("shop".into()), ..EventQuery::default() };
    assert_eq!(telemetry.events(&shop_events).unwrap(), events[..2]);
    let exits = EventQuery { kind: Some("exited".into()), ..EventQuery::default() };
    assert_eq!(telemetry.events(&exits).unwrap(), events[2..]);
}
