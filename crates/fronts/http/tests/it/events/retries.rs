//! The difference between a retry and another request with the same key or id.

use std::sync::Arc;
use std::time::Duration;

use synod_base::checksum;
use synod_events::AppKeyspaces;
use synod_store::{
    Append, Consistency, Op, RecordSelector, RecordsRequest, Store, StreamRecord, Txn,
};

use super::{call, shop_fixture};
use crate::fixture::{ApiFixture, BufferedResponse};

async fn tx(fixture: &ApiFixture, key: &str, ops: &str) -> BufferedResponse {
    let headers = [("content-type", "application/json"), ("idempotency-key", key)];
    call(fixture, "POST /tx", &headers, &format!(r#"{{"ops":[{ops}]}}"#)).await
}

fn event(id: &str, fields: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"/web","type":"paid",{fields}}}"#)
}

fn append(id: &str, fields: &str) -> String {
    format!(r#"{{"append":{}}}"#, event(id, fields))
}

#[tokio::test]
async fn idempotency_key_compares_written_values() {
    let fixture = shop_fixture().await;
    let put = |value| format!(r#"{{"put":{{"key":"balance","value":{value}}}}}"#);
    tx(&fixture, "k", &put("100")).await.json();
    assert_eq!(tx(&fixture, "k", &put("100.0")).await.json()["duplicate"], true);
    tx(&fixture, "k", &put("999")).await.problem(422, "idempotency-key-reused");
    tx(&fixture, "k", r#"{"delete":{"key":"balance"}}"#)
        .await
        .problem(422, "idempotency-key-reused");
}

#[tokio::test]
async fn idempotency_key_compares_event_data() {
    let fixture = shop_fixture().await;
    tx(&fixture, "k", &append("1", r#""data":{"a":1,"b":2}"#)).await.json();
    let retry = tx(&fixture, "k", &append("2", r#""data":{"b": 2, "a": 1}"#)).await.json();
    assert_eq!(retry["duplicate"], true);
    for fields in
        [r#""data":{"a":2,"b":1}"#, r#""data":{"a":1,"b":2},"notbefore":"2999-01-01T00:00:00Z""#]
    {
        tx(&fixture, "k", &append("3", fields)).await.problem(422, "idempotency-key-reused");
    }
}

#[tokio::test]
async fn deduplication_compares_numbers_exactly() {
    let fixture = shop_fixture().await;
    for (id, delay) in [("1", ""), ("2", r#","notbefore":"2999-01-01T00:00:00Z""#)] {
        let publish = async |amount| {
            let event = event(id, &format!(r#""data":{amount}{delay}"#));
            fixture.post_text("/v1/apps/shop/events", &event).await
        };
        publish("100000000000000000000").await.json();
        publish("1e20").await.json();
        publish("100000000000000000001").await.problem(409, "event-id-taken");
    }
}

#[tokio::test]
async fn marks_are_compatible_with_0_2_0_in_both_directions() {
    let fixture = shop_fixture().await;
    let keyspace =
        AppKeyspaces::new(Arc::new(fixture.store.clone())).get_or_create("shop").await.unwrap();
    let ops = append("1", r#""data":{"b": 2.0}"#) + r#",{"put":{"key":"a","value":1}}"#;
    let parts = ["/web", "paid", r#"{"b": 2.0}"#, "keys/a"];
    let digest = parts.map(str::as_bytes).into_iter().fold(0, checksum).to_le_bytes();
    let mark = StreamRecord {
        dedup_key: Some("\0request\0old".into()),
        body: digest[..].into(),
        ..StreamRecord::default()
    };
    fixture
        .store
        .txn(Txn::new(vec![Op::Append(Append::new(keyspace, "\0marks", vec![mark]))]))
        .await
        .unwrap();
    assert_eq!(tx(&fixture, "old", &ops).await.json()["duplicate"], true);
    tx(&fixture, "old", &append("1", r#""data":3"#)).await.problem(422, "idempotency-key-reused");

    tx(&fixture, "new", &ops).await.json();
    let request = RecordsRequest {
        keyspace,
        selector: RecordSelector::Last("\0marks".into()),
        bytes_max: 1,
        wait: Duration::ZERO,
    };
    let marks = fixture.store.records(request, Consistency::Linearizable).await.unwrap().records;
    assert_eq!(marks[0].record.dedup_key, Some("\0request\0new".into()));
    assert_eq!(*marks[0].record.body, digest);
}
