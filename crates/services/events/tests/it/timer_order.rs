//! Delayed events that are due at the same time.
//!
//! Expected deliveries are written as `SUBSCRIPTION EVENT_ID ATTEMPT`.

use synod_events::{
    CloudEvent, cancel_delayed, list_delayed, timer_index_put, timer_put, with_batch_index,
};
use synod_store::{Op, Put, Txn};

use crate::harness::EventsHarness;

const WILDCARD_SUBSCRIPTION: &str = "[subscription.a]\non = '*'\nto = 'mail:/events'\n";
/// 100 seconds after the start of each test.
const DUE_MS: u64 = 1_700_000_100_000;

fn event(id: &str) -> CloudEvent {
    CloudEvent::new(id, "/test", "reminder").unwrap()
}

/// Stores the timers of one request.
async fn schedule(harness: &EventsHarness, due_ms: u64, ids: &[impl AsRef<str>]) {
    let keyspace = harness.keyspace().await;
    let ops = ids.iter().enumerate().flat_map(|(index, id)| {
        let timer = with_batch_index(timer_put(keyspace, due_ms, &event(id.as_ref())), index);
        [timer_index_put(&timer), timer].map(Op::Put)
    });
    harness.store.txn(Txn::new(ops.collect())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn simultaneous_timers_fire_in_publish_order() {
    let mut harness = EventsHarness::new(WILDCARD_SUBSCRIPTION).await;
    // The timers fill more than one page, and their publish order differs from their key order.
    let ids: Vec<_> = (0..150).rev().map(|id| id.to_string()).collect();
    for request in ids.chunks(50) {
        schedule(&harness, DUE_MS, request).await;
    }
    schedule(&harness, DUE_MS - 1, &["earlier"]).await;
    assert_eq!(harness.accept(1).await, ["a earlier 1"]);
    let expected: Vec<_> = ids.iter().map(|id| format!("a {id} 1")).collect();
    assert_eq!(harness.accept(ids.len()).await, expected);
}

#[tokio::test(start_paused = true)]
async fn cancelled_and_rejected_timers_do_not_affect_the_others() {
    let mut harness = EventsHarness::new(WILDCARD_SUBSCRIPTION).await;
    let keyspace = harness.keyspace().await;
    // This event gets the id `taken/1`, so the timer with that id is rejected as a duplicate.
    harness.publish("taken", "1").await;
    schedule(&harness, DUE_MS, &["z", "taken/1", "cancelled", "b"]).await;
    let listed = list_delayed(&*harness.store, keyspace, None, 1).await.unwrap();
    assert_eq!(*listed.events[0], *event("b").to_json(), "the index is not listed");
    assert!(cancel_delayed(&*harness.store, keyspace, "/test", "cancelled").await.unwrap());
    assert_eq!(harness.accept(3).await, ["a taken/1 1", "a z 1", "a b 1"]);
    assert!(list_delayed(&*harness.store, keyspace, None, 1).await.unwrap().events.is_empty());
}

#[tokio::test(start_paused = true)]
async fn fires_timer_stored_by_0_2_0() {
    let mut harness = EventsHarness::new(WILDCARD_SUBSCRIPTION).await;
    let json = r#"{"specversion":"1.0","id":"old","source":"/test","type":"reminder"}"#;
    let put = Put::new(harness.keyspace().await, "timers/01700000100000//test\0old", json);
    harness.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    schedule(&harness, DUE_MS, &["new"]).await;
    assert_eq!(harness.accept(2).await, ["a old 1", "a new 1"]);
}
