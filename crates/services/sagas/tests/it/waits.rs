//! Steps that wait for events, across retention, restarts and long histories.

use std::time::Duration;

use serde_json::json;
use synod_events::last_position;
use synod_sagas::Decision;
use synod_store::{KeyRange, Position};
use synod_testkit::FaultyStore;
use tokio::time::sleep;

use crate::world::World;

const WAIT: &str = "[saga.w]\nsteps = [{ name = 'paid', wait_for = 'paid' }]";

async fn last(world: &World) -> Position {
    last_position(&*world.store, world.keyspace().await).await.unwrap()
}

async fn hold(world: &World) -> Option<String> {
    sleep(Duration::from_secs(5)).await;
    let range = [KeyRange::key("retention-holds/waits")];
    let found =
        synod_controller::list(&*world.store, world.keyspace().await, &range).await.unwrap();
    found.kvs.first().map(|kv| kv.value.to_text_lossy())
}

#[tokio::test(start_paused = true)]
async fn early_event_survives_retention_and_a_restart() {
    let lines = "[saga.w]\nsteps = [{ name = 'boss', approval = 'Ok?' }, \
        { name = 'paid', wait_for = 'paid' }, { name = 'ship', call = 'shipping:/parcels' }]";
    let store = FaultyStore::in_memory();
    let mut world = World::on(store.clone(), lines).await;
    let id = world.begin("w", "7", json!(1)).await.unwrap();
    world.publish("paid", &id, json!({ "cents": 5 })).await;
    world.is_quiet().await;
    store.hide_records_through(last(&world).await);
    let mut world = World::over(world.crash().await, lines).await;
    world.decide(&id, Decision::Approve { step: None, answer: None }).await.unwrap();
    assert_eq!(world.asks("/parcels").await.body()["steps"]["paid"], json!({ "cents": 5 }));
}

#[tokio::test(start_paused = true)]
async fn waiting_saga_holds_only_unread_events() {
    let world = World::new(WAIT).await;
    let id = world.begin("w", "7", json!(1)).await.unwrap();
    assert_eq!(hold(&world).await.as_deref(), Some("0"));
    world.publish("other", &id, json!(1)).await;
    assert_eq!(hold(&world).await.as_deref(), Some("1"));
    world.publish("paid", &id, json!(1)).await;
    assert_eq!(hold(&world).await, None);
}

#[tokio::test(start_paused = true)]
async fn new_sagas_do_not_wait_for_the_history_of_an_old_one() {
    let store = FaultyStore::in_memory();
    let mut world = World::on(store.clone(), WAIT).await;
    world.begin("w", "old", json!(1)).await.unwrap();
    for number in 0..2100 {
        world.publish("other", "c", json!(number)).await;
    }
    world.begin("w", "recent", json!(1)).await.unwrap();
    world.is_quiet().await;
    store.block_records_before(last(&world).await);
    let mut world = World::over(world.crash().await, WAIT).await;
    world.is_quiet().await;
    world.begin("w", "new", json!(1)).await.unwrap();
    world.publish("paid", "w.old", json!(1)).await;
    for id in ["w.new", "w.recent"] {
        world.publish("paid", id, json!(1)).await;
        assert_eq!(world.end(id).await["state"], "done");
    }
    assert_eq!(world.stands("w.old").await, "running: paid=running", "it reads in order");
    store.block_records_before(Position::ZERO);
    assert_eq!(world.end("w.old").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn overdue_wait_after_the_pivot_is_stuck_and_accepts_its_event() {
    let lines = "[saga.w]\nsteps = [{ name = 'pay', call = 'payment:/pay', pivot = true }, \
        { name = 'rest', sleep = '1h' }, { name = 'sent', wait_for = 'sent' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("w", "7", json!(1)).await.unwrap();
    world.serve(&["/pay"]).await;
    sleep(Duration::from_secs(3600 + 590)).await;
    assert_eq!(world.show(&id).await["state"], "running");
    world.is_quiet().await;
    assert_eq!(world.show(&id).await["why"], "sent received no sent event within 10m");
    world.decide(&id, Decision::Retry { step: None, input: None }).await.unwrap();
    world.is_quiet().await;
    assert_eq!(world.show(&id).await["state"], "running");
    sleep(Duration::from_secs(600)).await;
    let world = World::over(world.crash().await, lines).await;
    assert_eq!(world.list(Some("stuck")).await, ["w.7 stuck"]);
    world.publish("sent", &id, json!(1)).await;
    assert_eq!(world.end(&id).await["state"], "done");
}
