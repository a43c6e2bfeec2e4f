//! Notes about the events that a change leaves undelivered.

use synod_events::{Event, timer};
use synod_store::{Op, Txn};

use crate::world::World;

const PULLED: &str = "[subscription.jobs]\non = 'order.*'\n";

async fn notes_with_on(world: &World, on: &str) -> Vec<String> {
    let mut now = world.app.clone();
    now.subscriptions.get_mut("jobs").unwrap().on = vec![on.to_owned()];
    world.subscriptions.notes(Some(&world.app), &now).await.unwrap()
}

#[track_caller]
fn assert_one(notes: &[String], part: &str) {
    assert!(matches!(notes, [note] if note.contains(part)), "{notes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_narrower_on_names_only_the_events_that_it_excludes() {
    let world = World::new(PULLED).await;
    for (n, kind) in
        ["order.paid", "stock", "order.sent", "order.paid", "order.sent"].iter().enumerate()
    {
        world.publish(kind, &n.to_string()).await;
    }
    let notes = notes_with_on(&world, "order.paid").await;
    assert_one(&notes, "will not deliver 2 events, the first one at position 3");
    assert_eq!(notes_with_on(&world, "*").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn delayed_events_that_lose_their_consumer_are_named() {
    let world = World::new(PULLED).await;
    let keyspace = world.keyspace().await;
    let timers = ["order.paid", "order.sent", "stock"]
        .map(|kind| Op::Put(timer(keyspace, u64::MAX, &Event::new(kind, "/test", kind).unwrap())));
    world.store.txn(Txn::new(timers.into())).await.unwrap();
    assert_one(&notes_with_on(&world, "order.paid").await, "1 delayed event of type order.*");
    let pending = world.subscriptions.pending_notes(keyspace, Some(&world.app)).await.unwrap();
    assert_eq!(pending, ["3 delayed events"]);
}

#[tokio::test(start_paused = true)]
async fn a_rename_while_the_app_is_down_names_the_backlog() {
    let world = World::new(PULLED).await;
    world.publish("order.paid", "1").await;
    let mut renamed = world.app.clone();
    let mut spec = renamed.subscriptions.remove("jobs").unwrap();
    spec.name = "work".into();
    renamed.subscriptions.insert("work".into(), spec);
    let notes = world.subscriptions.notes(None, &renamed).await.unwrap();
    assert_one(&notes, "subscription jobs may still have to deliver the event at position 1");
    assert_one(&notes, "sends duplicates");
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_a_former_subscription_is_pending() {
    let world = World::new(PULLED).await;
    world.publish("order.paid", "1").await;
    let mut now = world.app.clone();
    now.subscriptions.clear();
    let notes = world.subscriptions.pending_notes(world.keyspace().await, Some(&now)).await;
    assert_one(&notes.unwrap(), "the former subscription jobs may still have to deliver");
}
