//! The cost of checkpoints while many events fail, and checkpoints in a full quota.

use std::ops::Range;
use std::time::Duration;

use synod_events::{BlockCause, CloudEvent};
use synod_keyspace::{Command, RequestOrigin};
use synod_store::{Append, Bytes, Consistency, DeleteRange, KeyRange, Op, Put, RangeRequest, Txn};
use tokio::time::{sleep, timeout};

use crate::harness::{EventsHarness, http_status};

const KEYED_SUBSCRIPTION: &str =
    "[subscription.a]\non = '*'\nto = 'mail'\nkey = 'id'\nbackoff = '1m'\n";

/// Publishes one event of type `job` for each id, with about `bytes` of data.
pub(crate) async fn publish_many(harness: &EventsHarness, ids: Range<u32>, bytes: usize) {
    let (keyspace, data) = (harness.keyspace().await, format!("\"{}\"", "x".repeat(bytes)));
    for id in ids {
        let event = CloudEvent::new(&id.to_string(), "/test", "job").unwrap();
        let event = event.with_data("application/json", data.as_bytes()).unwrap();
        let append = Append::new(keyspace, event.stream(), vec![event.to_record()]);
        harness.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    }
}

async fn count_checkpoint_writes(harness: &EventsHarness) -> u64 {
    let request = RangeRequest::new(harness.keyspace().await, KeyRange::key("subscriptions/a"));
    harness.store.range(request, Consistency::Linearizable).await.unwrap().kvs[0].version
}

/// Responds to every delivery until none comes for ten seconds. Returns their number.
async fn respond_to_all(harness: &mut EventsHarness, status: u16) -> usize {
    let mut count = 0;
    while let Ok(delivery) = timeout(Duration::from_secs(10), harness.next_push()).await {
        delivery.reply(http_status(status));
        count += 1;
    }
    count
}

async fn fill_keyspace(harness: &EventsHarness, mebibytes: usize) {
    let (keyspace, value) = (harness.keyspace().await, Bytes::from(vec![7; 1 << 20]));
    for index in 0..mebibytes {
        let put = Put::new(keyspace, format!("keys/{index}"), value.clone());
        harness.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn failed_retries_write_nothing() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    publish_many(&harness, 0..10, 0).await;
    respond_to_all(&mut harness, 500).await;
    let before = count_checkpoint_writes(&harness).await;
    for _ in 0..30 {
        harness.next_push().await.reply(http_status(500));
    }
    assert_eq!(count_checkpoint_writes(&harness).await, before);
}

#[tokio::test(start_paused = true)]
async fn throttles_large_checkpoints_but_flushes_on_shutdown() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    publish_many(&harness, 0..1000, 0).await;
    assert_eq!(respond_to_all(&mut harness, 500).await, 1000);
    let before = count_checkpoint_writes(&harness).await;
    for id in 1000..1025 {
        publish_many(&harness, id..id + 1, 0).await;
        harness.accept(1).await;
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(count_checkpoint_writes(&harness).await - before, 3);
    let mut harness = EventsHarness::restart(harness.stop().await, KEYED_SUBSCRIPTION).await;
    assert_eq!(respond_to_all(&mut harness, 200).await, 1000);
}

#[tokio::test(start_paused = true)]
async fn pauses_when_dead_letters_cannot_be_stored() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    fill_keyspace(&harness, 241).await;
    publish_many(&harness, 0..1, 0).await;
    harness.accept(1).await;
    publish_many(&harness, 1..1201, 0).await;
    let rejected = respond_to_all(&mut harness, 422).await;
    assert!((1000..=1016).contains(&rejected), "{rejected}");
    let blocked =
        harness.subscriptions.list(&harness.app).await.unwrap().remove(0).blocked.unwrap();
    assert_eq!(blocked.cause, BlockCause::Waiting);
    assert!(blocked.reason.contains("dead letters"), "{blocked}");

    let delete = DeleteRange::new(harness.keyspace().await, KeyRange::prefix("keys/"));
    harness.store.txn(Txn::new(vec![Op::Delete(delete)])).await.unwrap();
    assert_eq!(rejected + respond_to_all(&mut harness, 422).await, 1200);
    let status = harness.subscriptions.list(&harness.app).await.unwrap().remove(0);
    assert_eq!((status.dead, status.lag, status.blocked), (1200, 0, None));
}

#[tokio::test(start_paused = true)]
async fn oversized_dead_letter_does_not_block_checkpoint() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    fill_keyspace(&harness, 239).await;
    // The app is not full yet, but this event is larger than the remaining space.
    publish_many(&harness, 0..1, 18 << 20).await;
    harness.next_push().await.reply(http_status(422));
    sleep(Duration::from_millis(100)).await;
    assert_eq!(count_checkpoint_writes(&harness).await, 2);
    let status = harness.subscriptions.list(&harness.app).await.unwrap().remove(0);
    assert!(status.wait_reason.unwrap().contains("dead letters"));
}

#[tokio::test(start_paused = true)]
async fn stores_progress_when_reserve_is_exhausted() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    publish_many(&harness, 0..1, 0).await;
    let (keyspace, quota_bytes) = (harness.keyspace().await, Some(1));
    let shrink = Command::SetBudgets { keyspace, quota_bytes, history: None };
    harness.store.apply_once(RequestOrigin::default(), shrink).await.unwrap();
    assert_eq!(respond_to_all(&mut harness, 200).await, 1);
    EventsHarness::restart(harness.stop().await, KEYED_SUBSCRIPTION).await.assert_idle().await;
}
