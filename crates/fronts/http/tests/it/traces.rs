//! Tests of the telemetry queries.

use std::fs;
use std::io::Write;

use serde_json::json;
use synod_telemetry::{OtlpBatch, TelemetrySource, TimelineEvent};

use crate::fixture::ApiFixture;

pub(crate) const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Stores a trace with one failed span of 2 ms.
pub(crate) fn fill(fixture: &ApiFixture) {
    let spans = json!([{ "resource": { "attributes": [] }, "scopeSpans": [{ "spans": [{
        "traceId": TRACE, "spanId": "00f067aa0ba902b7", "name": "GET /orders", "kind": 2,
        "startTimeUnixNano": "1000000000", "endTimeUnixNano": "1002000000", "status": { "code": 2 },
        "attributes": [{ "key": "user", "value": { "stringValue": "anna & bert" } }],
    }] }] }]);
    let source =
        TelemetrySource { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
    let spans = serde_json::from_value(spans).expect("OTLP");
    assert_eq!(fixture.telemetry.ingest(Some(&source), OtlpBatch::Traces(spans)).rejected, 0);
}

#[tokio::test]
async fn finds_trace_with_its_log_lines() {
    let fixture = ApiFixture::new().await;
    fill(&fixture);
    let slot = fixture.dir.path().join("data/logs/shop/web/0");
    fs::create_dir_all(&slot).expect("a directory");
    let mut log = fs::File::create(slot.join("0000000001.log")).expect("a segment");
    writeln!(log, "1000500 o web-0-1 placed order in {TRACE}").expect("written");
    writeln!(log, "1000600 o web-0-1 something else").expect("written");
    let found = fixture
        .get("/v1/traces?app=shop&status=error&min_us=2000&attribute=user=anna%20%26%20bert")
        .await
        .json();
    let trace = &found["traces"][0];
    assert_eq!((&trace["trace_id"], &trace["operation"]), (&json!(TRACE), &json!("GET /orders")));
    assert_eq!((&trace["duration_us"], &found["kept"]["dropped"]), (&json!(2000), &json!(0)));
    assert_eq!(fixture.get("/v1/traces?app=bank").await.json()["traces"], json!([]));
    let details = fixture.get(&format!("/v1/traces/{TRACE}")).await.json();
    assert_eq!(details["spans"][0]["service"], "web");
    assert_eq!(details["printed"].as_array().map(Vec::len), Some(1), "{details}");
    assert_eq!(details["printed"][0]["text"], format!("placed order in {TRACE}"));
}

#[tokio::test]
async fn rejects_invalid_queries() {
    let fixture = ApiFixture::new().await;
    for invalid in ["status=bad", "attribute=user", "min_us=1ms", "colour=red"] {
        fixture.get(&format!("/v1/traces?{invalid}")).await.problem(400, "bad-query");
    }
    fixture.get("/v1/logs?trace=7").await.problem(400, "bad-query");
    fixture.get("/v1/traces/7").await.problem(404, "trace-not-found");
    fixture.get(&format!("/v1/traces/{TRACE}")).await.problem(404, "trace-not-found");
}

#[tokio::test]
async fn serves_timeline_metrics_and_logs() {
    let fixture = ApiFixture::new().await;
    let event = TimelineEvent {
        at_us: 5,
        kind: "deployed".into(),
        text: "shop".into(),
        ..TimelineEvent::default()
    };
    fixture.telemetry.record_event(event);
    let found = fixture.get("/v1/timeline?app=shop").await.json();
    assert_eq!(found["events"], json!([{ "at_us": 5, "kind": "deployed", "text": "shop" }]));
    assert_eq!(fixture.get("/v1/metrics?name=depth").await.json()["series"], json!([]));
    assert_eq!(fixture.get("/v1/logs").await.json()["logs"], json!([]));
}

#[tokio::test]
async fn reports_retention_per_signal() {
    let fixture = ApiFixture::new().await;
    fill(&fixture);
    fixture.telemetry.record_event(TimelineEvent {
        at_us: 5,
        kind: "started".into(),
        ..TimelineEvent::default()
    });
    for (path, oldest_us) in
        [("/v1/traces", json!(1_000_000)), ("/v1/timeline", json!(5)), ("/v1/logs", json!(null))]
    {
        assert_eq!(fixture.get(path).await.json()["kept"]["oldest_us"], oldest_us, "{path}");
    }
}
