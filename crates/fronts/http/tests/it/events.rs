//! Tests of an app's events, streams and keys.

mod input;
mod retries;

use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};
use synod_keyspace::{Command, RequestOrigin};
use synod_store::{Position, Store};

use crate::fixture::{ApiFixture, BufferedResponse, StreamingResponse};

const EVENT_CONTENT_TYPE: &str = "application/cloudevents+json";

async fn shop_fixture() -> ApiFixture {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    fixture
}

fn event(id: &str, kind: &str, subject: &str) -> Value {
    json!({ "specversion": "1.0", "id": id, "source": "/web", "type": kind, "subject": subject })
}

async fn open(
    fixture: &ApiFixture,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> StreamingResponse {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let request = Request::builder().method(method).uri(format!("/v1/apps/shop{path}"));
    let request = request.header("host", "localhost");
    let request = headers.iter().fold(request, |all, (name, value)| all.header(*name, *value));
    fixture.open(request.body(Full::new(Bytes::from(body.to_owned()))).expect("well-formed")).await
}

async fn call(
    fixture: &ApiFixture,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> BufferedResponse {
    open(fixture, request, headers, body).await.read_to_end().await
}

async fn publish(fixture: &ApiFixture, to: &str, event: &Value) -> BufferedResponse {
    call(
        fixture,
        &format!("POST {to}"),
        &[("content-type", EVENT_CONTENT_TYPE)],
        &event.to_string(),
    )
    .await
}

/// Returns the ids of the events in a response.
fn ids(response: &Value) -> Vec<&str> {
    let events = response["events"].as_array().expect("events");
    events.iter().map(|event| event["id"].as_str().expect("an id")).collect()
}

#[tokio::test]
async fn publishes_in_all_modes_and_filters() {
    let fixture = shop_fixture().await;
    let first = publish(&fixture, "/events", &event("1", "order.placed", "order-7")).await;
    assert_eq!(first.json(), json!({ "position": 1 }));
    let headers = [
        ("ce-specversion", "1.0"),
        ("ce-id", "2"),
        ("ce-source", "/web"),
        ("ce-type", "order.paid"),
        ("ce-tags", "order-7,customer-3"),
        ("content-type", "text/plain"),
    ];
    assert_eq!(call(&fixture, "POST /events", &headers, "hello").await.json()["position"], 2);
    let batch = json!([event("3", "stock.low", "x"), event("1", "order.placed", "order-7")]);
    let headers = [("content-type", "application/cloudevents-batch+json")];
    let response = call(&fixture, "POST /events", &headers, &batch.to_string()).await;
    assert_eq!(response.json(), json!({ "positions": [3, 1] }), "the second event is a duplicate");
    call(&fixture, "POST /events", &[], "{}").await.problem(400, "invalid-event");

    let get = async |query: &str| call(&fixture, &format!("GET /events{query}"), &[], "").await;
    let all = get("").await.json();
    assert_eq!((ids(&all), &all["position"]), (vec!["1", "2", "3"], &json!(3)));
    assert_eq!(
        (&all["events"][1]["data"], &all["events"][1]["position"]),
        (&json!("hello"), &json!("2"))
    );
    for (query, expected_ids, position) in [
        ("?type=order.*", &["1", "2"][..], 3),
        ("?type=order.placed,stock.low", &["1", "3"], 3),
        ("?tag=order-7", &["1", "2"], 3),
        ("?tag=order-7,customer-3", &["2"], 3),
        ("?after=1&limit=1", &["2"], 2),
        ("?after=end", &[], 3),
        ("?after=end&wait=1ms", &[], 3),
    ] {
        let response = get(query).await.json();
        assert_eq!(
            (ids(&response), &response["position"]),
            (expected_ids.to_vec(), &json!(position)),
            "{query}"
        );
    }
    get("?after=99").await.problem(400, "bad-query");
    get("?after=x").await.problem(400, "bad-query");
    fixture.get("/v1/apps/shpo/events").await.problem(404, "app-not-found");

    // A blocking query returns as soon as a matching event arrives.
    let (waited, _) = tokio::join!(get("?after=3&wait=30s&type=t"), async {
        publish(&fixture, "/events", &event("4", "other", "x")).await;
        publish(&fixture, "/events", &event("5", "t", "x")).await;
    });
    assert_eq!(ids(&waited.json()), ["5"]);
}

#[tokio::test]
async fn rejects_reused_event_id() {
    let fixture = shop_fixture().await;
    let with_attribute = |mut event: Value, name: &str, value: Value| {
        event[name] = value;
        event
    };
    let placed =
        with_attribute(event("1", "order.placed", "order-7"), "data", json!({ "total": 12 }));
    assert_eq!(publish(&fixture, "/events", &placed).await.json(), json!({ "position": 1 }));
    // A retry may rebuild the event with a new timestamp.
    let again = with_attribute(placed.clone(), "time", json!("2026-01-31T08:30:00Z"));
    let duplicate_response = json!({ "position": 1, "duplicate": true });
    assert_eq!(publish(&fixture, "/events", &again).await.json(), duplicate_response);
    for (name, value) in [
        ("type", json!("order.paid")),
        ("subject", json!("order-8")),
        ("data", json!({ "total": 13 })),
        ("notbefore", json!("2999-01-01T00:00:00Z")),
    ] {
        let other = with_attribute(placed.clone(), name, value);
        let conflict = publish(&fixture, "/events", &other).await.problem(409, "event-id-taken");
        assert_eq!(conflict["position"], 1, "{name}");
    }
    // A batch is atomic, even if it contains duplicates.
    let batch = async |events: Vec<Value>| {
        let headers = [("content-type", "application/cloudevents-batch+json")];
        call(&fixture, "POST /events", &headers, &json!(events).to_string()).await
    };
    let new = |id: &str| event(id, "t", "x");
    let other = with_attribute(placed.clone(), "data", json!(0));
    batch(vec![new("2"), new("3"), other.clone()]).await.problem(409, "event-id-taken");
    batch(vec![new("2"), with_attribute(new("2"), "data", json!(1))])
        .await
        .problem(400, "invalid-event");
    let partly_duplicate = batch(vec![placed.clone(), new("2"), new("3"), placed]).await;
    assert_eq!(partly_duplicate.json(), json!({ "positions": [1, 2, 3, 1] }));
    let tx = json!({ "ops": [{ "append": other }, { "put": { "key": "a", "value": 1 } }] });
    let headers = [("content-type", "application/json")];
    call(&fixture, "POST /tx", &headers, &tx.to_string()).await.problem(409, "event-id-taken");
    assert_eq!(call(&fixture, "GET /keys", &[], "").await.json(), json!({ "keys": [] }));
}

#[tokio::test]
async fn lists_and_cancels_timers() {
    let fixture = shop_fixture().await;
    for (id, year) in [("1", "2999"), ("2", "2998"), ("3", "2997")] {
        let mut later = event(id, "remind", "x");
        later["notbefore"] = json!(format!("{year}-01-01T00:00:00Z"));
        assert_eq!(publish(&fixture, "/events", &later).await.json(), json!({ "position": null }));
    }
    // With two timers for one id, one would never fire.
    let mut moved = event("1", "remind", "x");
    moved["notbefore"] = json!("2996-01-01T00:00:00Z");
    publish(&fixture, "/events", &moved).await.problem(409, "event-id-taken");
    // The same holds for an immediate event with a timer's id.
    let now = event("1", "remind", "x");
    publish(&fixture, "/events", &now).await.problem(409, "event-id-taken");
    let headers = [("content-type", "application/cloudevents-batch+json")];
    let batch = json!([event("4", "t", "x"), now]).to_string();
    call(&fixture, "POST /events", &headers, &batch).await.problem(409, "event-id-taken");
    let mut both = [event("5", "t", "x"), event("5", "t", "x")];
    both[0]["notbefore"] = json!("2999-01-01T00:00:00Z");
    let batch = json!(both).to_string();
    call(&fixture, "POST /events", &headers, &batch).await.problem(400, "invalid-event");
    let first = call(&fixture, "GET /timers?limit=2", &[], "").await.json();
    assert_eq!(ids(&first), ["3", "2"]);
    let next = first["next"].as_str().expect("there is more");
    let rest = call(&fixture, &format!("GET /timers?after={next}"), &[], "").await.json();
    assert_eq!((ids(&rest), rest.get("next")), (vec!["1"], None));
    let cancel = "DELETE /timers?source=/web&id=2";
    assert!(call(&fixture, cancel, &[], "").await.status.is_success());
    call(&fixture, cancel, &[], "").await.problem(404, "timer-not-found");
    assert_eq!(ids(&call(&fixture, "GET /timers", &[], "").await.json()), ["3", "1"]);
    let published = publish(&fixture, "/events", &event("2", "remind", "x")).await;
    assert_eq!(published.json(), json!({ "position": 1 }), "the id is free again");
    // Clients often use these dates to mean "never".
    for time in ["9999-01-01T00:00:00Z", "9999-12-31T23:59:59Z"] {
        let mut never = event("never", "remind", "x");
        never["notbefore"] = json!(time);
        assert_eq!(publish(&fixture, "/events", &never).await.json(), json!({ "position": null }));
        let cancel = "DELETE /timers?source=/web&id=never";
        assert!(call(&fixture, cancel, &[], "").await.status.is_success(), "{time}");
    }
}

#[tokio::test]
async fn events_outlive_app_until_cleared() {
    let fixture = shop_fixture().await;
    publish(&fixture, "/events", &event("1", "t", "x")).await.json();
    call(&fixture, "PUT /keys/a", &[], "1").await;
    call(&fixture, "DELETE /events", &[], "").await.problem(409, "app-runs");
    fixture.delete_app("shop").await;
    assert_eq!(ids(&call(&fixture, "GET /events", &[], "").await.json()), ["1"]);
    let one = call(&fixture, "GET /events/1", &[], "").await.json();
    assert_eq!((&one["id"], &one["position"]), (&json!("1"), &json!("1")));
    call(&fixture, "GET /events/2", &[], "").await.problem(404, "event-not-found");
    assert!(call(&fixture, "DELETE /events", &[], "").await.status.is_success());
    assert!(ids(&call(&fixture, "GET /events", &[], "").await.json()).is_empty());
    call(&fixture, "GET /keys/a", &[], "").await.problem(404, "key-not-found");
    fixture.apply_shop().await;
    let republished = publish(&fixture, "/events", &event("1", "another", "x")).await;
    assert_eq!(republished.json(), json!({ "position": 1 }));
}

#[tokio::test]
async fn sse_resumes_from_last_event_id() {
    let fixture = shop_fixture().await;
    publish(&fixture, "/events", &event("1", "a", "x")).await.json();
    let headers = [("accept", "text/event-stream"), ("last-event-id", "0")];
    let mut stream = open(&fixture, "GET /events?type=a", &headers, "").await;
    assert_eq!(stream.headers["content-type"], "text/event-stream");
    assert_eq!(stream.next_line().await.unwrap(), "id: 1");
    assert!(stream.next_line().await.unwrap().starts_with(r#"data: {"specversion":"1.0""#));
    assert_eq!(stream.next_line().await.unwrap(), "");
    publish(&fixture, "/events", &event("2", "b", "x")).await.json();
    publish(&fixture, "/events", &event("3", "a", "x")).await.json();
    assert_eq!(stream.next_line().await.unwrap(), "id: 3");
    drop(stream);
    let headers = [("accept", "text/event-stream"), ("last-event-id", "2")];
    let mut stream = open(&fixture, "GET /events", &headers, "").await;
    assert_eq!(stream.next_line().await.unwrap(), "id: 3");
}

#[tokio::test]
async fn stream_append_checks_revision() {
    let fixture = shop_fixture().await;
    let mut placed = event("1", "placed", "x");
    placed.as_object_mut().unwrap().remove("subject");
    let first = publish(&fixture, "/streams/order-7?revision=0", &placed).await;
    assert_eq!(first.json(), json!({ "position": 1, "revision": 1 }));
    let again = publish(&fixture, "/streams/order-7?revision=0", &placed).await;
    let expect = json!({ "position": 1, "revision": 1, "duplicate": true });
    assert_eq!(again.json(), expect, "a retry is a duplicate");
    publish(&fixture, "/streams/x", &event("2", "t", "x")).await.json();
    let late =
        publish(&fixture, "/streams/order-7?revision=0", &event("3", "paid", "order-7")).await;
    assert_eq!(late.problem(409, "stream-changed")["revision"], 1);
    publish(&fixture, "/streams/order-7", &event("3", "t", "other"))
        .await
        .problem(400, "invalid-event");

    let if_none_path = |after: u32| {
        let query =
            json!({ "any": [{ "types": ["placed"], "tags": ["order-7"] }], "after": after });
        let query = query.to_string().replace('"', "%22").replace('{', "%7B").replace('}', "%7D");
        format!("/streams/order-7?if_none={query}")
    };
    let conflict = publish(&fixture, &if_none_path(0), &event("4", "paid", "order-7")).await;
    assert_eq!(conflict.problem(409, "event-came")["position"], 1);
    let paid = publish(&fixture, &if_none_path(1), &event("4", "paid", "order-7")).await;
    assert_eq!(paid.json(), json!({ "position": 3, "revision": 2 }));

    let get = async |query: &str| {
        let response = call(&fixture, &format!("GET /streams/{query}"), &[], "").await.json();
        let found: Vec<_> = ids(&response).into_iter().map(str::to_owned).collect();
        (found.concat(), response["revision"].as_u64(), response["position"].as_u64())
    };
    assert_eq!(get("order-7").await, ("14".into(), Some(2), Some(3)));
    assert_eq!(get("order-7?limit=1").await, ("1".into(), Some(1), Some(1)));
    assert_eq!(get("order-7?after=1").await, ("4".into(), Some(2), Some(3)));
    assert_eq!(get("order-7?backwards=true").await, ("41".into(), Some(2), Some(3)));
    assert_eq!(get("order-7?backwards=true&before=2").await.0, "1");
    assert_eq!(get("order-7?backwards=true&before=9").await.0, "41");
    let ahead = call(&fixture, "GET /streams/order-7?after=3", &[], "").await;
    assert_eq!(
        ahead.problem(400, "bad-query")["revision"],
        2,
        "the reader would miss the next event"
    );
    assert_eq!(get("nothing").await, (String::new(), Some(0), Some(3)));
}

#[tokio::test]
async fn deduplicates_after_events_expire() {
    let fixture = shop_fixture().await;
    let keyed = [("content-type", EVENT_CONTENT_TYPE), ("idempotency-key", "k")];
    let publish_idempotent = async |id: &str| {
        call(&fixture, "POST /events", &keyed, &event(id, "placed", "a").to_string()).await.json()
    };
    assert_eq!(publish_idempotent("1").await, json!({ "position": 1 }));
    let mark_taken = json!({ "ops": [{ "taken": { "by": "mail", "id": "7" } }] }).to_string();
    let mark_taken = async || {
        call(&fixture, "POST /tx", &[("content-type", "application/json")], &mark_taken).await
    };
    assert!(mark_taken().await.status.is_success());
    publish(&fixture, "/events", &event("2", "placed", "b")).await.json();

    let keyspaces = synod_events::AppKeyspaces::new(Arc::new(fixture.store.clone()));
    let keyspace = keyspaces.get_or_create("shop").await.expect("keyspace exists");
    let (from, below) = (Position::ZERO, Position::new(4));
    let drop = Command::DropRecords { keyspace, from, below, bytes: 0 };
    fixture.store.apply_once(RequestOrigin::default(), drop).await.expect("applied");

    assert_eq!(publish_idempotent("new").await, json!({ "position": null, "duplicate": true }));
    assert_eq!(mark_taken().await.problem(409, "message-taken")["position"], 3);
    let stream = call(&fixture, "GET /streams/a", &[], "").await.json();
    assert_eq!(stream, json!({ "events": [], "revision": 1, "position": 4 }));
    call(&fixture, "GET /streams/a?after=0", &[], "").await.problem(410, "events-gone");
    let new = event("3", "paid", "a");
    let late = publish(&fixture, "/streams/a?revision=0", &new).await;
    assert_eq!(late.problem(409, "stream-changed")["revision"], 1);
    let paid = publish(&fixture, "/streams/a?revision=1", &new).await.json();
    assert_eq!(paid, json!({ "position": 5, "revision": 2 }));
    call(&fixture, "GET /streams/a?after=0", &[], "").await.problem(410, "events-gone");
    let remaining = call(&fixture, "GET /streams/a?after=1", &[], "").await.json();
    assert_eq!(remaining["revision"], 2);
}

#[tokio::test]
async fn key_writes_check_etag() {
    let fixture = shop_fixture().await;
    call(&fixture, "GET /keys/a/b", &[], "").await.problem(404, "key-not-found");
    let created = call(&fixture, "PUT /keys/a/b", &[("if-none-match", "*")], r#"{"n": 1}"#).await;
    let etag = created.headers["etag"].to_str().unwrap().to_owned();
    call(&fixture, "PUT /keys/a/b", &[("if-none-match", "*")], "2")
        .await
        .problem(412, "precondition-failed");
    let found = call(&fixture, "GET /keys/a/b", &[], "").await;
    assert_eq!(
        (found.json(), found.headers["etag"].to_str().unwrap()),
        (json!({ "n": 1 }), &*etag)
    );
    assert!(call(&fixture, "PUT /keys/a/b", &[("if-match", &etag)], "2").await.status.is_success());
    call(&fixture, "DELETE /keys/a/b", &[("if-match", &etag)], "")
        .await
        .problem(412, "precondition-failed");
    call(&fixture, "PUT /keys/a/b", &[], "text").await.problem(400, "malformed-body");
    assert!(call(&fixture, "DELETE /keys/a/b", &[], "").await.status.is_success());
    call(&fixture, "GET /keys/a/b", &[], "").await.problem(404, "key-not-found");
}

#[tokio::test]
async fn accepts_concurrent_identical_timers() {
    let fixture = shop_fixture().await;
    for round in 0..10 {
        let delayed_event = event(&format!("later-{round}"), "reminder", "a");
        let tx = async |client: &str| {
            let client_event = event(&format!("{client}-{round}"), "placed", client);
            let timer = json!({ "at": "2999-01-01T00:00:00Z", "event": delayed_event });
            let ops = json!({ "ops": [{ "append": client_event }, { "timer": timer }] });
            let json = [("content-type", "application/json")];
            call(&fixture, "POST /tx", &json, &ops.to_string()).await.json()["positions"][0].clone()
        };
        let done = tokio::join!(tx("a"), tx("b"), tx("c"));
        assert!(done.0.is_u64() && done.1.is_u64() && done.2.is_u64(), "{done:?}");
    }
}

#[tokio::test]
async fn idempotency_key_replays_response() {
    let fixture = shop_fixture().await;
    let tx = async |key: &str, body: Value| {
        let headers = [("content-type", "application/json"), ("idempotency-key", key)];
        let headers = if key.is_empty() { &headers[..1] } else { &headers };
        call(&fixture, "POST /tx", headers, &body.to_string()).await
    };
    let count = async || {
        call(&fixture, "GET /events", &[], "").await.json()["events"].as_array().map(Vec::len)
    };
    // Each attempt uses new event ids, and the first one's writes make the conditions fail for the
    // second.
    let order = |attempt: &str| {
        json!({
            "if": [{ "key": { "key": "stock", "revision": 0 } }, { "stream": { "stream": "o", "revision": 0 } }],
            "ops": [
                { "append": event(&format!("{attempt}-1"), "placed", "o") },
                { "put": { "key": "stock", "value": 4 } },
                { "taken": { "by": "web", "id": "m1" } },
                { "append": event(&format!("{attempt}-2"), "reserved", "s") },
            ],
        })
    };
    assert_eq!(tx("k1", order("a")).await.json(), json!({ "positions": [1, 2] }));
    let again = json!({ "positions": [1, 2], "duplicate": true });
    assert_eq!(tx("k1", order("b")).await.json(), again);
    tx("k2", order("c")).await.problem(409, "message-taken");
    assert_eq!(count().await, Some(2));

    let put = json!({ "if": [{ "key": { "key": "stock", "revision": 0 } }], "ops": [{ "delete": { "key": "stock" } }] });
    tx("k3", put.clone()).await.problem(409, "changed-meanwhile");
    tx("", put).await.problem(409, "changed-meanwhile");
    let delete = json!({ "ops": [{ "delete": { "key": "stock" } }] });
    assert_eq!(tx("k4", delete.clone()).await.json(), json!({ "positions": [] }));
    call(&fixture, "PUT /keys/stock", &[], "5").await;
    tx("k4", delete).await.json();
    assert_eq!(
        call(&fixture, "GET /keys/stock", &[], "").await.json(),
        5,
        "it was not deleted again"
    );
    let taken = json!({ "ops": [{ "taken": { "by": "web", "id": "m1" } }] });
    tx("", taken).await.problem(409, "message-taken");
    assert!(tx("", json!({ "ops": [{ "position": {} }] })).await.status.is_client_error());

    let headers = [("content-type", EVENT_CONTENT_TYPE), ("idempotency-key", "k5")];
    let publish = async |id| {
        call(&fixture, "POST /events", &headers, &event(id, "t", "o").to_string()).await.json()
    };
    assert_eq!(publish("x").await["position"], publish("y").await["position"]);
    let other = event("z", "another", "o").to_string();
    call(&fixture, "POST /events", &headers, &other).await.problem(422, "idempotency-key-reused");
    assert_eq!(count().await, Some(3));

    let later = json!({ "ops": [{ "timer": { "at": "2999-01-01T00:00:00Z", "event": event("z", "t", "o") } }] });
    assert_eq!(tx("", later).await.json(), json!({ "positions": [null] }));
    assert_eq!(count().await, Some(3));
}

#[tokio::test]
async fn prefetched_pages_are_consistent() {
    let fixture = shop_fixture().await;
    let add = async |id: u32| {
        let mut event = event(&id.to_string(), if id == 4 { "rare" } else { "placed" }, "a");
        event["data"] = json!("x".repeat(40_000));
        publish(&fixture, "/events", &event).await.json();
    };
    for id in 1..=7 {
        add(id).await;
    }
    let get =
        async |query: &str| call(&fixture, &format!("GET /events?limit=2&{query}"), &[], "").await;
    assert_eq!(ids(&get("after=0").await.json()), ["1", "2"]);
    assert!(fixture.tasks.running().contains(&"events-ahead"));
    assert_eq!(ids(&get("after=2&type=rare").await.json()), ["4"]);
    let second = get("after=2").await.json();
    assert_eq!((ids(&second), &second["position"]), (vec!["3", "4"], &json!(4)));
    assert_eq!(ids(&get("after=4").await.json()), ["5", "6"]);
    add(8).await;
    assert_eq!(
        ids(&get("after=6").await.json()),
        ["7", "8"],
        "event 8 was published after the prefetch"
    );

    get("after=0").await.json();
    let keyspaces = synod_events::AppKeyspaces::new(Arc::new(fixture.store.clone()));
    let keyspace = keyspaces.get_or_create("shop").await.expect("keyspace exists");
    let (from, below) = (Position::ZERO, Position::new(4));
    let drop = Command::DropRecords { keyspace, from, below, bytes: 0 };
    fixture.store.apply_once(RequestOrigin::default(), drop).await.expect("applied");
    get("after=2").await.problem(410, "events-gone");
}
