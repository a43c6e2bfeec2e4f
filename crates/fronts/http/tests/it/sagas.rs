//! Tests of the saga routes. No orchestrator runs, so only requests change a saga's state.

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};

use crate::fixture::{ApiFixture, BufferedResponse};

const REFUND: &str = r#"{ "name": "refund", "input": 12345678901234567890123, "deadline": "1h", "steps": [
    { "name": "boss", "approval": "Refund it?" },
    { "name": "pay", "call": "stock:/refunds" } ] }"#;

async fn shop_fixture() -> ApiFixture {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    fixture
}

async fn call(fixture: &ApiFixture, request: &str, key: &str, body: &str) -> BufferedResponse {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let mut request = Request::builder().method(method).uri(format!("/v1/apps/shop/sagas{path}"));
    request = request.header("host", "localhost").header("content-type", "application/json");
    if !key.is_empty() {
        request = request.header("idempotency-key", key);
    }
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).expect("well-formed");
    fixture.open(request).await.read_to_end().await
}

fn ids(response: &Value) -> Vec<&str> {
    let sagas = response["sagas"].as_array().expect("sagas");
    sagas.iter().map(|saga| saga["id"].as_str().expect("an id")).collect()
}

#[tokio::test]
async fn starts_inline_saga_once_per_key() {
    let fixture = shop_fixture().await;
    let started = call(&fixture, "POST ", "7", REFUND).await;
    assert_eq!(started.status, 202);
    let view = started.json();
    assert_eq!((&view["id"], &view["state"]), (&json!("refund.7"), &json!("running")));
    assert!(
        String::from_utf8_lossy(&started.body).contains("12345678901234567890123"),
        "large numbers keep their precision"
    );
    let again = call(&fixture, "POST ", "7", REFUND).await;
    assert_eq!(again.json(), view);
    let other = REFUND.replace("12345678901234567890123", "1");
    call(&fixture, "POST ", "7", &other).await.problem(422, "idempotency-key-reused");
    assert_eq!(call(&fixture, "GET /refund.7", "", "").await.json(), view);
    assert_eq!(call(&fixture, "GET /refund.7?wait=20ms", "", "").await.status, 202);

    let new =
        [call(&fixture, "POST ", "", REFUND).await, call(&fixture, "POST ", "", REFUND).await];
    assert_ne!(new[0].json()["id"], new[1].json()["id"], "without a key each request is a saga");
    assert_eq!(ids(&call(&fixture, "GET ?limit=2&saga=refund", "", "").await.json()).len(), 2);
    assert_eq!(ids(&call(&fixture, "GET ?state=running", "", "").await.json()).len(), 3);
    assert!(ids(&call(&fixture, "GET ?state=done", "", "").await.json()).is_empty());
}

#[tokio::test]
async fn rejects_invalid_sagas() {
    let fixture = shop_fixture().await;
    for (body, code, part) in [
        ("{", "malformed-body", "the body must be a saga"),
        ("{}", "invalid-body", "steps: is missing"),
        (
            r#"{"steps":[{"name":"a","call":"stok:/x"}]}"#,
            "invalid-body",
            r#"did you mean "stock"?"#,
        ),
        (
            r#"{"name":"a b","steps":[{"name":"a","sleep":"1s"}]}"#,
            "invalid-body",
            "invalid saga name",
        ),
        (
            r#"{"on":"a","steps":[{"name":"a","sleep":"1s"}]}"#,
            "invalid-body",
            "define the saga in the manifest",
        ),
        (r#"{"steps":[{"name":"a","sleep":"1s"}],"input":1,"inputs":2}"#, "invalid-body", "inputs"),
    ] {
        let status = if code == "malformed-body" { 400 } else { 422 };
        let problem = call(&fixture, "POST ", "", body).await.problem(status, code);
        let detail = problem["detail"].as_str().expect("problem has a detail");
        assert!(detail.contains(part), "{body}: {detail}");
    }
    call(&fixture, "POST /checkout", "", "").await.problem(404, "saga-not-found");
    call(&fixture, "GET /checkout.1", "", "").await.problem(404, "saga-not-found");
    call(&fixture, "GET ?state=lost", "", "").await.problem(400, "bad-query");
    call(&fixture, "GET ?wait=5s", "", "").await.problem(400, "bad-query");
    call(&fixture, "POST ?wait=soon", "", REFUND).await.problem(400, "bad-query");
}

#[tokio::test]
async fn validates_manual_decisions() {
    let fixture = shop_fixture().await;
    call(&fixture, "POST ", "1", REFUND).await;
    let problem =
        call(&fixture, "POST /refund.1/approve", "", "{}").await.problem(409, "saga-refuses");
    assert_eq!(
        problem["detail"],
        "no step waits for an approval or an event now; the saga is running"
    );
    call(&fixture, "POST /refund.1/undo", "", r#"{"step":"pay"}"#)
        .await
        .problem(422, "invalid-body");
    call(&fixture, "POST /refund.1/approve", "", r#"{"reason":"x"}"#)
        .await
        .problem(422, "invalid-body");
    call(&fixture, "POST /refund.2/undo", "", "{}").await.problem(404, "saga-not-found");
    assert_eq!(call(&fixture, "POST /refund.1/forget", "", "{}").await.status, 400);
    let undone = call(&fixture, "POST /refund.1/undo", "", "{}").await.json();
    assert_eq!(undone["why"], "an undo was requested");
    assert_eq!(
        call(&fixture, "POST /refund.1/undo", "", "{}").await.json(),
        undone,
        "undo is idempotent"
    );
}

#[tokio::test]
async fn busy_request_starts_no_saga() {
    const WAITS_MAX: usize = 128;
    let fixture = shop_fixture().await;
    let mut open = Vec::new();
    for _ in 0..WAITS_MAX {
        let watch = Request::get("/v1/apps/shop/watch").header("host", "localhost");
        open.push(fixture.open(watch.body(Full::default()).expect("well-formed")).await);
    }
    call(&fixture, "POST ?wait=1s", "", REFUND).await.problem(503, "busy");
    assert!(ids(&call(&fixture, "GET ", "", "").await.json()).is_empty());
}
