//! What is kept of requests, and how it is asked for.

use std::fs;
use std::io::Write;

use serde_json::json;
use synod_telemetry::{OtlpBatch, TelemetrySource, TimelineEvent};

use crate::home::Home;

pub(crate) const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// A trace of one span that took 2 ms and failed.
pub(crate) fn fill(home: &Home) {
    let spans = json!([{ "resource": { "attributes": [] }, "scopeSpans": [{ "spans": [{
        "traceId": TRACE, "spanId": "00f067aa0ba902b7", "name": "GET /orders", "kind": 2,
        "startTimeUnixNano": "1000000000", "endTimeUnixNano": "1002000000", "status": { "code": 2 },
        "attributes": [{ "key": "user", "value": { "stringValue": "anna & bert" } }],
    }] }] }]);
    let from =
        TelemetrySource { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
    let spans = serde_json::from_value(spans).expect("OTLP");
    assert_eq!(home.telemetry.ingest(Some(&from), OtlpBatch::Traces(spans)).rejected, 0);
}

#[tokio::test]
async fn traces_are_searched_and_shown_with_what_instances_printed() {
    let home = Home::new().await;
    fill(&home);
    let slot = home.dir.path().join("data/logs/shop/web/0");
    fs::create_dir_all(&slot).expect("a directory");
    let mut log = fs::File::create(slot.join("0000000001.log")).expect("a segment");
    writeln!(log, "1000500 o web-0-1 placed order in {TRACE}").expect("written");
    writeln!(log, "1000600 o web-0-1 something else").expect("written");
    let found = home
        .get("/v1/traces?app=shop&status=error&min_us=2000&attribute=user=anna%20%26%20bert")
        .await
        .json();
    let trace = &found["traces"][0];
    assert_eq!((&trace["trace_id"], &trace["operation"]), (&json!(TRACE), &json!("GET /orders")));
    assert_eq!((&trace["duration_us"], &found["kept"]["dropped"]), (&json!(2000), &json!(0)));
    assert_eq!(home.get("/v1/traces?app=bank").await.json()["traces"], json!([]));
    let whole = home.get(&format!("/v1/traces/{TRACE}")).await.json();
    assert_eq!(whole["spans"][0]["service"], "web");
    assert_eq!(whole["printed"].as_array().map(Vec::len), Some(1), "{whole}");
    assert_eq!(whole["printed"][0]["text"], format!("placed order in {TRACE}"));
}

#[tokio::test]
async fn wrong_questions_say_what_is_wrong() {
    let home = Home::new().await;
    for wrong in ["status=bad", "attribute=user", "min_us=1ms", "colour=red"] {
        home.get(&format!("/v1/traces?{wrong}")).await.problem(400, "bad-query");
    }
    home.get("/v1/logs?trace=7").await.problem(400, "bad-query");
    home.get("/v1/traces/7").await.problem(404, "trace-not-found");
    home.get(&format!("/v1/traces/{TRACE}")).await.problem(404, "trace-not-found");
}

#[tokio::test]
async fn the_timeline_and_metrics_answer() {
    let home = Home::new().await;
    let event = TimelineEvent {
        at_us: 5,
        kind: "deployed".into(),
        text: "shop".into(),
        ..TimelineEvent::default()
    };
    home.telemetry.record_event(event);
    let found = home.get("/v1/timeline?app=shop").await.json();
    assert_eq!(found["events"], json!([{ "at_us": 5, "kind": "deployed", "text": "shop" }]));
    assert_eq!(home.get("/v1/metrics?name=depth").await.json()["series"], json!([]));
    assert_eq!(home.get("/v1/logs").await.json()["logs"], json!([]));
}

#[tokio::test]
async fn each_answer_says_since_when_its_own_kind_is_kept() {
    let home = Home::new().await;
    fill(&home);
    home.telemetry.record_event(TimelineEvent {
        at_us: 5,
        kind: "started".into(),
        ..TimelineEvent::default()
    });
    for (path, oldest_us) in
        [("/v1/traces", json!(1_000_000)), ("/v1/timeline", json!(5)), ("/v1/logs", json!(null))]
    {
        assert_eq!(home.get(path).await.json()["kept"]["oldest_us"], oldest_us, "{path}");
    }
}
