//! The cost of checkpoints while many events fail, and checkpoints in a full quota.

use std::ops::Range;
use std::time::Duration;

use synod_events::{BlockCause, Event};
use synod_keyspace::{Command, RequestOrigin};
use synod_store::{Append, Bytes, Consistency, DeleteRange, KeyRange, Op, Put, RangeRequest, Txn};
use tokio::time::{sleep, timeout};

use crate::world::{World, answer};

const KEYED: &str = "[subscription.a]\non = '*'\nto = 'mail'\nkey = 'id'\nbackoff = '1m'\n";

/// Publishes one event of type `job` for each id, with about `bytes` of data.
pub(crate) async fn publish_many(world: &World, ids: Range<u32>, bytes: usize) {
    let (keyspace, data) = (world.keyspace().await, format!("\"{}\"", "x".repeat(bytes)));
    for id in ids {
        let event = Event::new(&id.to_string(), "/test", "job").unwrap();
        let event = event.with_data("application/json", data.as_bytes()).unwrap();
        let append = Append::new(keyspace, event.stream(), vec![event.to_record()]);
        world.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    }
}

/// How often the checkpoint has been written.
async fn writes(world: &World) -> u64 {
    let request = RangeRequest::new(world.keyspace().await, KeyRange::key("subscriptions/a"));
    world.store.range(request, Consistency::Linearizable).await.unwrap().kvs[0].version
}

/// Responds to every delivery until none comes for ten seconds. Returns their number.
async fn respond_to_all(world: &mut World, status: u16) -> usize {
    let mut count = 0;
    while let Ok(delivery) = timeout(Duration::from_secs(10), world.next()).await {
        delivery.reply(answer(status));
        count += 1;
    }
    count
}

async fn fill(world: &World, mebibytes: usize) {
    let (keyspace, value) = (world.keyspace().await, Bytes::from(vec![7; 1 << 20]));
    for index in 0..mebibytes {
        let put = Put::new(keyspace, format!("keys/{index}"), value.clone());
        world.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn failed_retries_write_nothing() {
    let mut world = World::new(KEYED).await;
    publish_many(&world, 0..10, 0).await;
    respond_to_all(&mut world, 500).await;
    let before = writes(&world).await;
    for _ in 0..30 {
        world.next().await.reply(answer(500));
    }
    assert_eq!(writes(&world).await, before);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_with_many_failing_keys_is_written_less_often_but_always_at_shutdown() {
    let mut world = World::new(KEYED).await;
    publish_many(&world, 0..1000, 0).await;
    assert_eq!(respond_to_all(&mut world, 500).await, 1000);
    let before = writes(&world).await;
    for id in 1000..1025 {
        publish_many(&world, id..id + 1, 0).await;
        world.take(1).await;
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(writes(&world).await - before, 3);
    let mut world = World::over(world.end().await, KEYED).await;
    assert_eq!(respond_to_all(&mut world, 200).await, 1000);
}

#[tokio::test(start_paused = true)]
async fn delivery_pauses_while_too_many_dead_letters_cannot_be_stored() {
    let mut world = World::new(KEYED).await;
    fill(&world, 241).await;
    publish_many(&world, 0..1, 0).await;
    world.take(1).await;
    publish_many(&world, 1..1201, 0).await;
    let rejected = respond_to_all(&mut world, 422).await;
    assert!((1000..=1016).contains(&rejected), "{rejected}");
    let blocked = world.subscriptions.list(&world.app).await.unwrap().remove(0).blocked.unwrap();
    assert_eq!(blocked.cause, BlockCause::Waiting);
    assert!(blocked.reason.contains("dead letters"), "{blocked}");

    let delete = DeleteRange::new(world.keyspace().await, KeyRange::prefix("keys/"));
    world.store.txn(Txn::new(vec![Op::Delete(delete)])).await.unwrap();
    assert_eq!(rejected + respond_to_all(&mut world, 422).await, 1200);
    let status = world.subscriptions.list(&world.app).await.unwrap().remove(0);
    assert_eq!((status.dead, status.lag, status.blocked), (1200, 0, None));
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_that_exceeds_the_quota_does_not_block_the_checkpoint() {
    let mut world = World::new(KEYED).await;
    fill(&world, 239).await;
    // The app is not full yet, but this event is larger than the remaining space.
    publish_many(&world, 0..1, 18 << 20).await;
    world.next().await.reply(answer(422));
    sleep(Duration::from_millis(100)).await;
    assert_eq!(writes(&world).await, 2);
    let status = world.subscriptions.list(&world.app).await.unwrap().remove(0);
    assert!(status.waits.unwrap().contains("dead letters"));
}

#[tokio::test(start_paused = true)]
async fn progress_is_stored_when_the_reserve_is_used_up_too() {
    let mut world = World::new(KEYED).await;
    publish_many(&world, 0..1, 0).await;
    let (keyspace, quota_bytes) = (world.keyspace().await, Some(1));
    let shrink = Command::SetBudgets { keyspace, quota_bytes, history: None };
    world.store.apply_once(RequestOrigin::default(), shrink).await.unwrap();
    assert_eq!(respond_to_all(&mut world, 200).await, 1);
    World::over(world.end().await, KEYED).await.is_quiet().await;
}
