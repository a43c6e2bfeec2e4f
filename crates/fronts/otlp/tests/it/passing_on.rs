//! A backend that is away, busy, or takes nothing.

use std::net::TcpListener;
use std::ops::Range;
use std::time::Duration;

use serde_json::json;
use synod_otlp::{Backend, Endpoint, Forwarder};
use synod_task::Tasks;
use synod_telemetry::OtlpBatch;

use crate::backend::{Answer, Recorder};
use crate::{Home, PROTOBUF, protobuf};

async fn send(home: &Home, name: &str) {
    let answer = home.post("/v1/traces", &[("content-type", PROTOBUF)], protobuf(name)).await;
    assert_eq!(answer.status, 200);
}

#[tokio::test]
async fn a_busy_backend_is_asked_again_and_a_refusal_is_final() {
    let busy: Answer = (503, &[("retry-after", "0")]);
    let mut backend = Recorder::start(&[busy, busy, (200, &[]), (400, &[])]).await;
    let tasks = Tasks::new();
    let home = Home::new(Some(backend.forwarder(&tasks)));
    send(&home, "first").await;
    for _ in 0..3 {
        assert_eq!(backend.spans().await.1, ["first"]);
    }
    send(&home, "refused").await;
    assert_eq!(backend.spans().await.1, ["refused"]);
    send(&home, "last").await;
    assert_eq!(backend.spans().await.1, ["last"]);
}

#[tokio::test]
async fn requests_say_what_the_backend_wants_to_hear() {
    let mut backend = Recorder::start(&[]).await;
    let home = Home::new(Some(backend.forwarder(&Tasks::new())));
    send(&home, "it").await;
    let request = backend.next().await;
    let header = |name: &str| request.headers()[name].to_str().unwrap();
    assert_eq!((header("api-key"), header("x")), ("a secret", "1"));
    assert_eq!((header("content-type"), header("host")), (PROTOBUF, &*backend.address.to_string()));
}

#[tokio::test]
async fn what_came_before_the_end_still_leaves() {
    let (tasks, mut backend) = (Tasks::new(), Recorder::start(&[]).await);
    let home = Home::new(Some(backend.forwarder(&tasks)));
    send(&home, "it").await;
    let overdue = tasks.shutdown(Duration::from_secs(30)).await;
    assert!(overdue.0.is_empty(), "{overdue:?}");
    assert_eq!(backend.spans().await.1, ["it"]);
}

#[tokio::test]
async fn nobody_waits_for_a_backend_that_says_nothing() {
    let tasks = Tasks::new();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let backend = Backend::new(Endpoint::parse(&url, "").unwrap(), None, &tasks);
    let home = Home::new(Some(Forwarder::start(&backend, &tasks)));
    send(&home, "it").await;
    // Within less than an answer may take.
    let overdue = tasks.shutdown(Duration::from_secs(8)).await;
    assert!(overdue.0.is_empty(), "{overdue:?}");
}

/// Spans of one sender that have 100 KB each, and these numbers as names.
fn heavy(numbers: Range<usize>) -> OtlpBatch {
    let trace_state = "x".repeat(100_000);
    let span = |number: usize| json!({ "name": number.to_string(), "traceState": trace_state });
    let resource =
        json!({ "attributes": [{ "key": "zone", "value": { "stringValue": "north" } }] });
    let spans: Vec<_> = numbers.map(span).collect();
    let all = json!([{ "resource": resource, "scopeSpans": [{ "spans": spans }] }]);
    OtlpBatch::Traces(serde_json::from_value(all).unwrap())
}

fn names(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn batches_are_joined_only_up_to_a_megabyte() {
    let (tasks, mut backend) = (Tasks::new(), Recorder::start(&[]).await);
    let forwarder = backend.forwarder(&tasks);
    // The forwarder shares this thread, so all of them wait.
    (0..5).for_each(|batch| forwarder.pass_on(&heavy(4 * batch..4 * batch + 4)));
    for numbers in [0..8, 8..16, 16..20] {
        assert_eq!(backend.spans().await.1, names(numbers));
    }
}

#[tokio::test]
async fn what_is_too_large_for_the_backend_comes_in_halves() {
    let (large, fine): (Answer, Answer) = ((413, &[]), (200, &[]));
    let mut backend = Recorder::start(&[large, large, large, fine, fine]).await;
    let tasks = Tasks::new();
    let forwarder = backend.forwarder(&tasks);
    forwarder.pass_on(&heavy(0..2));
    forwarder.pass_on(&heavy(2..4));
    // The first span is too large by itself, and the only one that is lost.
    for numbers in [0..4, 0..2, 0..1, 1..2, 2..4] {
        assert_eq!(backend.spans().await, (vec!["zone=north".to_owned()], names(numbers)));
    }
}
