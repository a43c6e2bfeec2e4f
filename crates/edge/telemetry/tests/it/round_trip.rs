//! Checks that queries faithfully return the ingested data.

use serde_json::json;
use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::common::v1::{AnyValue, ArrayValue, KeyValue};
use synod_otlp_proto::logs::v1::LogRecord;
use synod_otlp_proto::metrics::v1::metric::Data;
use synod_otlp_proto::metrics::v1::{
    Histogram, HistogramDataPoint, Metric, ResourceMetrics, ScopeMetrics,
};
use synod_otlp_proto::trace::v1::Span;
use synod_otlp_proto::trace::v1::span::{Event, Link};
use synod_telemetry::{LogQuery, MetricQuery, OtlpBatch, Series, TraceQuery};

use crate::fixtures::{batch, failed, ingest, logs, open, span, string_attribute, trace_id};

fn store_and_read(span: Span) -> synod_telemetry::Span {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    ingest(&telemetry, batch("shop", "web", vec![span]));
    telemetry.trace(trace_id(1)).unwrap().unwrap().spans.remove(0)
}

fn root() -> Span {
    span(1, 1, "GET /", 1, 1)
}

fn attribute(name: &str, value: Value) -> KeyValue {
    KeyValue { value: Some(AnyValue { value: Some(value) }), ..string_attribute(name, "") }
}

fn stack_trace(frames: usize) -> String {
    format!("Traceback\n{}KeyError: 7", "  in häß\n".repeat(frames))
}

fn exception(stack: &str) -> Event {
    let attributes = vec![
        string_attribute("exception.type", "KeyError"),
        string_attribute("exception.stacktrace", stack),
    ];
    Event { name: "exception".into(), attributes, ..Event::default() }
}

#[track_caller]
fn assert_has_both_ends(cut: &str) {
    assert!(cut.starts_with("Traceback\n") && cut.ends_with("KeyError: 7"), "{}", cut.len());
    assert!(cut.contains(" bytes cut ") && (60_000..=65_536).contains(&cut.len()), "{}", cut.len());
}

#[test]
fn cuts_only_excess_from_middle_of_text() {
    let stored_stack = |frames| {
        let span = store_and_read(Span { events: vec![exception(&stack_trace(frames))], ..root() });
        assert_eq!(span.events[0].attributes["exception.type"], "KeyError");
        span.events[0].attributes["exception.stacktrace"].as_str().unwrap().to_owned()
    };
    assert!(stored_stack(5_000) == stack_trace(5_000));
    assert_has_both_ends(&stored_stack(50_000));

    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let body = string_attribute("", &stack_trace(50_000)).value;
    let attributes = vec![string_attribute("user", "anna")];
    ingest(&telemetry, logs(vec![LogRecord { body, attributes, ..LogRecord::default() }]));
    let log = telemetry.logs(&LogQuery::default()).unwrap().logs.remove(0);
    assert_has_both_ends(&log.text);
    assert_eq!(log.attributes["user"], "anna");
}

#[test]
fn drops_excess_events_from_middle() {
    let event = |number| Event { name: format!("row {number}"), ..Event::default() };
    let events = (0..20_000).map(event).chain([exception(&stack_trace(3))]).collect();
    let values = vec![AnyValue { value: Some(Value::IntValue(7)) }; 50_000];
    let attributes = vec![attribute("ids", Value::ArrayValue(ArrayValue { values }))];
    let span = store_and_read(Span { events, attributes, ..root() });
    let names: Vec<_> = span.events.iter().map(|event| &*event.name).collect();
    assert_eq!((names.first(), names.last()), (Some(&"row 0"), Some(&"exception")));
    assert_eq!(span.attributes["otel.dropped_events_count"], 20_001 - names.len());
    assert!(span.attributes["ids"].as_str().unwrap().starts_with("[7,7,"));
}

#[test]
fn encodes_non_finite_floats_as_strings() {
    let numbers = [("a", f64::NAN), ("b", f64::INFINITY), ("c", f64::NEG_INFINITY), ("d", 0.5)];
    let attributes = numbers.map(|(name, number)| attribute(name, Value::DoubleValue(number)));
    let span = store_and_read(Span { attributes: attributes.into(), ..root() });
    let expected = json!({ "a": "NaN", "b": "Infinity", "c": "-Infinity", "d": 0.5 });
    assert_eq!(json!(span.attributes), expected);

    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let point = HistogramDataPoint {
        time_unix_nano: 1000,
        sum: Some(f64::NEG_INFINITY),
        explicit_bounds: vec![1.0, f64::INFINITY],
        ..HistogramDataPoint::default()
    };
    let data = Data::Histogram(Histogram { data_points: vec![point], ..Histogram::default() });
    let metrics = vec![Metric { name: "time".into(), data: Some(data), ..Metric::default() }];
    let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
    let metrics_batch =
        OtlpBatch::Metrics(vec![ResourceMetrics { scope_metrics, ..Default::default() }]);
    // The second batch is a duplicate.
    ingest(&telemetry, metrics_batch.clone());
    ingest(&telemetry, metrics_batch);
    let series = telemetry.metrics(&MetricQuery::default()).unwrap().remove(0);
    let point =
        json!({ "at_us": 1, "value": "-Infinity", "count": 0, "bounds": [1.0, "Infinity"] });
    assert_eq!(json!(series.points), json!([point]));
    assert_eq!(serde_json::from_value::<Series>(json!(series)).unwrap(), series);
}

#[test]
fn returns_links() {
    let link = Link {
        trace_id: trace_id(2).0.to_vec(),
        span_id: vec![7; 8],
        attributes: vec![string_attribute("queue", "orders")],
        ..Link::default()
    };
    let span = store_and_read(Span { links: vec![Link::default(), link], ..root() });
    let attributes = json!({ "queue": "orders" });
    let link =
        json!({ "trace_id": trace_id(2), "span_id": "0707070707070707", "attributes": attributes });
    assert_eq!(json!(span)["links"], json!([link]));
}

#[test]
fn searches_event_attributes() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let (events, attributes) = (vec![exception("")], vec![string_attribute("user", "anna")]);
    ingest(&telemetry, batch("shop", "web", vec![Span { events, attributes, ..root() }]));
    for (kind, found) in [("KeyError", 1), ("Busy", 0)] {
        let attributes = [("exception.type", kind), ("user", "anna")];
        let attributes = attributes.map(|(name, value)| (name.into(), value.into())).into();
        let query = TraceQuery { attributes, ..TraceQuery::default() };
        assert_eq!(telemetry.traces(&query).unwrap().traces.len(), found, "{kind}");
    }
}

#[test]
fn zero_parent_id_means_root() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    ingest(&telemetry, batch("shop", "web", vec![Span { parent_span_id: vec![0; 8], ..root() }]));
    assert!(telemetry.traces(&TraceQuery::default()).unwrap().traces[0].has_root);
}

#[test]
fn deduplicates_by_span_id() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let spans = vec![root(), failed(span(1, 2, "ask", 5, 1)), failed(span(1, 3, "ask", 5, 1))];
    let others = (2..5_000).map(|number| span(number, 1, "GET /", 0, 1)).collect();
    for spans in [spans.clone(), spans.clone(), others, spans] {
        ingest(&telemetry, batch("shop", "web", spans));
    }
    telemetry.flush();
    let page = telemetry.traces(&TraceQuery { limit: 1, ..TraceQuery::default() }).unwrap();
    assert_eq!((page.traces[0].spans, page.traces[0].errors), (3, 2));
}

#[test]
fn truncated_trace_keeps_root() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let spans = (1..=21_000).rev().map(|number| span(1, number, "step", number, 1));
    ingest(&telemetry, batch("shop", "web", spans.collect()));
    let stored = telemetry.trace(trace_id(1)).unwrap().unwrap();
    assert_eq!(
        (stored.is_cut, stored.spans.len(), stored.spans[0].parent_id),
        (true, 10_000, None)
    );
}

#[test]
fn missing_start_defaults_to_end() {
    let span = store_and_read(span(1, 1, "GET /", 0, 5_000));
    assert_eq!((span.start_us, span.duration_us), (5_000, 0));
}

#[test]
fn oldest_time_survives_restart() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    ingest(&telemetry, batch("shop", "web", vec![span(1, 1, "GET /", 7_000, 1)]));
    assert_eq!(telemetry.usage().oldest_us, Some(7_000));
    drop(telemetry);
    let telemetry = open(directory.path());
    telemetry.flush();
    assert_eq!(telemetry.usage().oldest_us, Some(7_000));
}
