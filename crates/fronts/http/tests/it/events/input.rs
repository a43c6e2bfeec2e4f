//! Unusual input is either honoured or rejected.

use std::sync::Arc;

use serde_json::{Value, json};
use synod_events::{AppKeyspaces, find_delayed};

use super::{call, event, ids, open, publish, shop_fixture};

fn delayed(count: usize) -> Value {
    let events = (0..count).map(|id| {
        let mut event = event(&id.to_string(), "t", "x");
        event["notbefore"] = json!("2999-01-01T00:00:00Z");
        event
    });
    events.collect()
}

#[tokio::test]
async fn filters_with_commas_and_spaces() {
    let fixture = shop_fixture().await;
    let mut tagged = event("3", "a", "bob");
    tagged["tags"] = json!("Acme,Inc.");
    for event in [event("1", "a,b", "Acme, Inc."), event("2", "t", " bob "), tagged] {
        publish(&fixture, "/events", &event).await.json();
    }
    for (query, expected) in [
        ("tag=Acme%2C+Inc.", "13"),
        ("tag=Acme%2C+Inc.&split=false", "1"),
        ("tag=+bob+", "23"),
        ("tag=+bob+&split=false", "2"),
        ("type=a,b", "13"),
        ("type=a,b&split=false", "1"),
        ("type=&tag=", "123"),
    ] {
        let found = call(&fixture, &format!("GET /events?{query}"), &[], "").await.json();
        assert_eq!(ids(&found).concat(), expected, "{query}");
    }
}

#[tokio::test]
async fn rejects_compressed_body() {
    let fixture = shop_fixture().await;
    let send = async |coding| {
        let headers = [
            ("ce-specversion", "1.0"),
            ("ce-id", "1"),
            ("ce-source", "/web"),
            ("ce-type", "t"),
            ("content-encoding", coding),
        ];
        call(&fixture, "POST /events", &headers, "hello").await
    };
    send("gzip").await.problem(415, "unsupported-media-type");
    assert_eq!(send("Identity").await.json(), json!({ "position": 1 }));
}

#[tokio::test]
async fn rejects_charset_mismatch() {
    let fixture = shop_fixture().await;
    for (charset, text, status) in [
        ("iso-8859-1", "\u{fc}", 400),
        ("UTF-16LE", "u", 400),
        ("iso-8859-1", "u", 200),
        ("UTF-8", "\u{fc}", 200),
    ] {
        let mut event = event(charset, "t", "x");
        event["datacontenttype"] = json!(format!("text/plain; charset={charset}"));
        event["data"] = json!(text);
        assert_eq!(publish(&fixture, "/events", &event).await.status.as_u16(), status, "{event}");
    }
}

#[tokio::test]
async fn sse_accepts_any_case_and_empty_last_event_id() {
    let fixture = shop_fixture().await;
    publish(&fixture, "/events", &event("1", "t", "x")).await.json();
    let headers = [("accept", "Text/Event-Stream"), ("last-event-id", "")];
    assert_eq!(
        open(&fixture, "GET /events", &headers, "").await.next_line().await.unwrap(),
        "id: 1"
    );
}

#[tokio::test]
async fn rejects_invalid_conditions() {
    let fixture = shop_fixture().await;
    publish(&fixture, "/events?revision=7", &event("1", "t", "x")).await.problem(400, "bad-query");
    for headers in [&[("if-none-match", "\"7\"")][..], &[("if-none-match", "*"), ("if-match", "7")]]
    {
        call(&fixture, "PUT /keys/a", headers, "1").await.problem(400, "bad-query");
    }
    let tx = json!({ "if": [{ "stream": { "stream": "", "revision": 0 } }], "ops": [] });
    assert!(fixture.post("/v1/apps/shop/tx", &tx).await.status.is_client_error());
}

#[tokio::test]
async fn rejects_oversized_batch_before_id_lookup() {
    let fixture = shop_fixture().await;
    // A lookup would find this conflict.
    let mut first = delayed(1);
    first[0]["data"] = json!(1);
    fixture.post("/v1/apps/shop/events", &first).await.json();
    let response = fixture.post("/v1/apps/shop/events", &delayed(2049)).await;
    assert!(String::from_utf8_lossy(&response.body).contains("4096 events"), "{response:?}");
}

#[tokio::test]
async fn limits_tags_to_16() {
    let fixture = shop_fixture().await;
    for (count, status) in [(16, 200), (17, 400), (3000, 400)] {
        let mut event = event(&count.to_string(), "t", "0");
        event["tags"] = json!((0..count).map(|n| n.to_string()).collect::<Vec<_>>().join(","));
        assert_eq!(publish(&fixture, "/events", &event).await.status.as_u16(), status);
    }
}

#[tokio::test]
async fn timers_store_their_order_within_a_batch() {
    let fixture = shop_fixture().await;
    for _attempt in 0..2 {
        fixture.post("/v1/apps/shop/events", &delayed(3)).await.json();
    }
    let keyspace =
        AppKeyspaces::new(Arc::new(fixture.store.clone())).get_or_create("shop").await.unwrap();
    let timer = find_delayed(&fixture.store, keyspace, "/web", "2").await.unwrap().unwrap();
    assert!(timer.value.starts_with(br#"{"index2":null,"specversion""#));
    assert_eq!(call(&fixture, "GET /timers", &[], "").await.json()["events"], delayed(3));
}
