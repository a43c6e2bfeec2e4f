//! Tests of the subscription routes, without a delivery task.

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};

use crate::fixture::{ApiFixture, shop};

async fn shop_fixture() -> ApiFixture {
    let fixture = ApiFixture::new().await;
    let mut app = shop();
    let subscription = |name: &str, to: Value| {
        let second = json!({ "secs": 1, "nanos": 0 });
        json!({
            "name": name, "on": ["order.*"], "to": to, "key": null, "from": "now", "timeout": second,
            "backoff_min": second, "backoff_max": second, "give_up": second, "on_dead": "go-on",
            "side_by_side": 1,
        })
    };
    let web = json!({ "service": "web", "port": "http", "path": "/events" });
    app["subscriptions"] =
        json!({ "mail": subscription("mail", web), "jobs": subscription("jobs", Value::Null) });
    let plan = fixture.post("/v1/apply", &json!({ "format": 2, "app": app })).await.json();
    assert_eq!(plan["events"].as_array().map(Vec::len), Some(2), "{plan}");
    fixture
}

#[tokio::test]
async fn lists_and_repositions_subscriptions() {
    let fixture = shop_fixture().await;
    let listed = fixture.get("/v1/apps/shop/subscriptions").await.json();
    assert_eq!(listed["subscriptions"].as_array().map(Vec::len), Some(2), "{listed}");
    let mail = fixture.get("/v1/apps/shop/subscriptions/mail").await.json();
    let expect = json!({
        "name": "mail", "on": ["order.*"], "to": "web:http/events", "position": 0, "lag": 0, "open": 0,
        "held": [], "dead": 0,
    });
    assert_eq!(mail, expect);
    for body in [
        json!({ "position": "0" }),
        json!({ "time": "2026-12-24T18:00:00Z" }),
        json!({ "position": "end" }),
    ] {
        let moved = fixture.post("/v1/apps/shop/subscriptions/mail/position", &body).await.json();
        assert_eq!(moved, json!({ "position": 0 }), "{body}");
    }
    let dead = fixture.get("/v1/apps/shop/subscriptions/mail/dead?limit=5").await.json();
    assert_eq!(dead, json!({ "dead": [] }));
}

#[tokio::test]
async fn rejects_invalid_requests() {
    let fixture = shop_fixture().await;
    let url = |path: &str| format!("/v1/apps/shop/subscriptions{path}");
    let problem = fixture.get(&url("/mial")).await.problem(404, "subscription-not-found");
    assert!(problem["detail"].as_str().is_some_and(|text| text.contains("mail")), "{problem}");
    fixture.get("/v1/apps/other/subscriptions").await.problem(404, "app-not-found");
    let post = async |path: &str, body: Value| fixture.post(&url(path), &body).await;
    let retry = json!({ "action": "retry" });
    post("/mail/dead/7", retry.clone()).await.problem(404, "dead-letter-not-found");
    post("/mail/dead/x", retry).await.problem(404, "endpoint-not-found");
    post("/mail/dead/7", json!({ "action": "forget" })).await.problem(422, "invalid-body");
    post("/mail/position", json!({ "position": 9 })).await.problem(422, "invalid-body");
    post("/mail/position", json!({ "time": "noon" })).await.problem(422, "invalid-body");
    post("/mail/pull", json!({})).await.problem(409, "events-not-pulled");
    post("/jobs/pull", json!({ "wait": "1" })).await.problem(400, "bad-query");
    post("/jobs/pull", json!({})).await.problem(409, "events-served-elsewhere");
    post("/jobs/ack", json!({ "taken": [1] })).await.problem(409, "events-served-elsewhere");
}

#[tokio::test]
async fn finds_reply_by_event_position() {
    let fixture = shop_fixture().await;
    let publish = async |id: &str, name: &str, value: &str| {
        let event =
            json!({ "specversion": "1.0", "id": id, "source": "/a", "type": "t", name: value });
        let request = Request::post("/v1/apps/shop/events")
            .header("host", "localhost")
            .header("content-type", "application/cloudevents+json")
            .body(Full::new(Bytes::from(event.to_string())));
        fixture.open(request.expect("well-formed")).await.read_to_end().await.json()
    };
    assert_eq!(publish("1", "subject", "price").await, json!({ "position": 1 }));
    let reply = async || fixture.get("/v1/apps/shop/events/1/answer?wait=1ms").await.json();
    assert_eq!(reply().await, json!({ "answer": null }));
    publish("3", "answers", "1").await;
    assert_eq!(reply().await["answer"]["id"], "3");
}
