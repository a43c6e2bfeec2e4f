//! Limits on input size and retention.

use std::time::Duration;

use synod_otlp_proto::trace::v1::span::Event as SpanEvent;
use synod_telemetry::{
    EventQuery, Telemetry, TelemetryOptions, TelemetrySource, TimelineEvent, TraceQuery,
};

use crate::fixtures::{batch, ingest, open, span, string_attribute, trace_id};

#[test]
fn evicts_old_spans_but_keeps_events() {
    let directory = tempfile::tempdir().unwrap();
    let options = TelemetryOptions {
        bytes_max: 4 << 20,
        age_max: Duration::from_secs(3600),
        ..TelemetryOptions::default()
    };
    let telemetry = Telemetry::open(directory.path(), options).unwrap();
    telemetry.record_event(TimelineEvent {
        at_us: 1,
        kind: "deployed".into(),
        ..TimelineEvent::default()
    });
    let mut state = 1_u64;
    for round in 0..40 {
        let spans = (0..4096).map(|number| {
            let mut span = span(round * 4096 + number, 1, "GET /", 1_000_000 + round, 1);
            // Incompressible data.
            let noise = (0..10).map(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                format!("{:08x}", state >> 32)
            });
            span.attributes.push(string_attribute("noise", &noise.collect::<String>()));
            span
        });
        ingest(&telemetry, batch("shop", "web", spans.collect()));
        telemetry.flush();
    }
    let usage = telemetry.usage();
    assert!(usage.bytes <= 4 << 20 && usage.bytes > 1 << 20, "{usage:?}");
    assert!(telemetry.trace(trace_id(1)).unwrap().is_none());
    assert!(telemetry.trace(trace_id(40 * 4096 - 1)).unwrap().is_some());
    assert_eq!(telemetry.events(&EventQuery::default()).unwrap().len(), 1);
    let oldest =
        telemetry.traces(&TraceQuery { until_us: Some(1_000_001), ..TraceQuery::default() });
    assert_eq!(oldest.unwrap().traces, []);
}

#[test]
fn shortens_long_spans_and_rejects_invalid_ids() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let mut long = span(1, 1, &"ä".repeat(100_000), 1, 1);
    long.attributes = (0..1000)
        .map(|number| string_attribute(&format!("name {number}"), &"ö".repeat(5_000)))
        .collect();
    long.events = vec![SpanEvent { name: "x".repeat(200_000), ..SpanEvent::default() }; 10];
    let mut zero_id = span(2, 1, "GET /", 1, 1);
    zero_id.trace_id = vec![0; 16];
    let mut short = span(2, 1, "GET /", 1, 1);
    short.span_id = vec![1];
    let result = telemetry.ingest(None, batch("shop", "web", vec![long, zero_id, short]));
    assert_eq!(result.rejected, 2);
    assert!(result.reason.unwrap().contains("ids"));
    let stored = telemetry.trace(trace_id(1)).unwrap().unwrap();
    let bytes = serde_json::to_vec(&stored).unwrap().len();
    assert!(bytes < 100_000 && stored.spans[0].name.len() <= 256, "{bytes}");
    assert!(stored.spans[0].name.starts_with('ä'));
}

#[test]
fn known_source_overrides_claimed_source() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let from =
        TelemetrySource { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
    let result =
        telemetry.ingest(Some(&from), batch("bank", "vault", vec![span(1, 1, "GET /", 1, 1)]));
    assert_eq!(result.rejected, 0);
    let stored = telemetry.trace(trace_id(1)).unwrap().unwrap();
    let span = &stored.spans[0];
    assert_eq!((&*span.app, &*span.service, &*span.instance), ("shop", "web", "web-0-1"));
    let bank = TraceQuery { app: Some("bank".into()), ..TraceQuery::default() };
    assert_eq!(telemetry.traces(&bank).unwrap().traces, []);
}

#[test]
fn clamps_future_timestamps() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    ingest(&telemetry, batch("shop", "web", vec![span(1, 1, "GET /", u64::MAX / 4000, 1)]));
    let newer = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap()
        + Duration::from_secs(1);
    let query = TraceQuery { until_us: Some(newer.as_micros() as u64), ..TraceQuery::default() };
    assert_eq!(telemetry.traces(&query).unwrap().traces.len(), 1);
}

#[test]
fn low_disk_keeps_events_and_saved_rows() {
    let directory = tempfile::tempdir().unwrap();
    let options = TelemetryOptions {
        bytes_max: 64 << 20,
        free_bytes_min: u64::MAX,
        ..TelemetryOptions::default()
    };
    let reopen = || Telemetry::open(directory.path(), options).unwrap();
    let telemetry = reopen();
    // The full block of spans is dropped, and the span after it is saved.
    let spans = (1..=4097).map(|number| span(number, 1, "GET /", number, 1));
    ingest(&telemetry, batch("shop", "web", spans.collect()));
    // Full blocks of events are still written.
    for at_us in 1..=30_000 {
        telemetry.record_event(TimelineEvent {
            at_us,
            kind: "alarm".into(),
            ..TimelineEvent::default()
        });
    }
    telemetry.flush();
    assert_eq!(telemetry.usage().dropped, 4096);
    drop(telemetry);
    for _ in 0..2 {
        let telemetry = reopen();
        assert!(telemetry.trace(trace_id(4097)).unwrap().is_some());
        for at_us in [1, 30_000] {
            let (since_us, until_us) = (Some(at_us), Some(at_us + 1));
            let query = EventQuery { since_us, until_us, ..EventQuery::default() };
            assert_eq!(telemetry.events(&query).unwrap().len(), 1, "{at_us}");
        }
    }
}
