//! Delayed events that are due at the same time.

use synod_events::{Event, cancel, indexed, later, note, timer};
use synod_store::{Op, Put, Txn};

use crate::world::World;

const ALL: &str = "[subscription.a]\non = '*'\nto = 'mail:/events'\n";
/// 100 seconds after the start of each test.
const DUE_MS: u64 = 1_700_000_100_000;

fn event(id: &str) -> Event {
    Event::new(id, "/test", "reminder").unwrap()
}

/// Stores the timers of one request.
async fn schedule(world: &World, due_ms: u64, ids: &[impl AsRef<str>]) {
    let keyspace = world.keyspace().await;
    let ops = ids.iter().enumerate().flat_map(|(index, id)| {
        let timer = indexed(timer(keyspace, due_ms, &event(id.as_ref())), index);
        [note(&timer), timer].map(Op::Put)
    });
    world.store.txn(Txn::new(ops.collect())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn timers_of_one_time_fire_in_the_order_of_publishing() {
    let mut world = World::new(ALL).await;
    // More than one page, and in another order than their keys.
    let ids: Vec<_> = (0..150).rev().map(|id| id.to_string()).collect();
    for request in ids.chunks(50) {
        schedule(&world, DUE_MS, request).await;
    }
    schedule(&world, DUE_MS - 1, &["earlier"]).await;
    assert_eq!(world.take(1).await, ["a earlier 1"]);
    let expected: Vec<_> = ids.iter().map(|id| format!("a {id} 1")).collect();
    assert_eq!(world.take(ids.len()).await, expected);
}

#[tokio::test(start_paused = true)]
async fn cancelled_and_rejected_timers_do_not_affect_the_others() {
    let mut world = World::new(ALL).await;
    let keyspace = world.keyspace().await;
    world.publish("taken", "1").await;
    schedule(&world, DUE_MS, &["z", "taken/1", "cancelled", "b"]).await;
    let listed = later(&*world.store, keyspace, None, 1).await.unwrap();
    assert_eq!(*listed.events[0], *event("b").to_json(), "the index is not listed");
    assert!(cancel(&*world.store, keyspace, "/test", "cancelled").await.unwrap());
    assert_eq!(world.take(3).await, ["a taken/1 1", "a z 1", "a b 1"]);
    assert!(later(&*world.store, keyspace, None, 1).await.unwrap().events.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_timer_stored_by_0_2_0_fires() {
    let mut world = World::new(ALL).await;
    let json = r#"{"specversion":"1.0","id":"old","source":"/test","type":"reminder"}"#;
    let put = Put::new(world.keyspace().await, "timers/01700000100000//test\0old", json);
    world.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    schedule(&world, DUE_MS, &["new"]).await;
    assert_eq!(world.take(2).await, ["a old 1", "a new 1"]);
}
