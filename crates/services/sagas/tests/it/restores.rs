//! Sagas that were running, or about to start, when a restored backup was taken.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synod_events::{CloudEvent, last_position};
use synod_sagas::{Decision, RestoredDecision, RestoredReport};
use synod_store::{Append, KeyspaceId, Op, Put, Store, Txn};
use tokio::time::sleep;

use crate::world::{CHECKOUT, Rest, World, outline};

const DAY: Duration = Duration::from_secs(86_400);
const NESTED: &str = "[saga.bill]\nsteps = [{ name = 'pay', call = 'payment:/charges', undo = 'payment:/refunds' }]\n\
    [saga.order]\nsteps = [{ name = 'a', saga = 'bill' }, { name = 'b', saga = 'bill' }]";

/// Writes the marker that a restore writes.
async fn mark(store: &dyn Store, keyspace: KeyspaceId) {
    let position = last_position(store, keyspace).await.unwrap().to_string();
    let put = Put::new(keyspace, "sagas-restored", position);
    store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
}

/// Stops the daemon, and restores its state after all deadlines have passed.
async fn restore(world: World) -> Rest {
    let (store, keyspace) = (Arc::clone(&world.store), world.keyspace().await);
    let rest = world.crash().await;
    sleep(DAY).await;
    mark(&*store, keyspace).await;
    rest
}

/// Restores a backup taken during the first request of `NAME.7`.
async fn restored(lines: &str, name: &str) -> World {
    let mut world = World::new(lines).await;
    world.begin(name, "7", json!(1)).await.unwrap();
    let _in_flight = world.next().await;
    let mut world = World::over(restore(world).await, lines).await;
    world.is_quiet().await;
    world
}

async fn decide_all(world: &World, decision: RestoredDecision) -> RestoredReport {
    world.sagas.decide_restored(world.keyspace().await, decision).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn restored_saga_waits_across_restarts_while_new_ones_run() {
    let world = restored(CHECKOUT, "checkout").await;
    assert_eq!(world.kinds().await, ["synod.saga.stuck"]);
    let mut world = World::over(world.crash().await, CHECKOUT).await;
    world.begin("checkout", "8", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges", "/parcels"]).await;
    world.is_quiet().await;
    assert_eq!(world.list(None).await, ["checkout.7 stuck", "checkout.8 done"]);
    assert_eq!(decide_all(&world, RestoredDecision::Retry).await.decided, ["checkout.7"]);
    world.serve(&["/reservations", "/charges"]).await;
    world.asks("/parcels").await.answer(409, "already shipped");
    world.serve(&["/parcels"]).await;
    assert_eq!(world.end("checkout.7").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn resumed_saga_with_a_pivot_is_not_undone_automatically() {
    let mut world = restored(CHECKOUT, "checkout").await;
    decide_all(&world, RestoredDecision::Retry).await;
    world.asks("/reservations").await.answer(409, "already shipped");
    sleep(DAY).await;
    world.is_quiet().await;
    assert_eq!(world.list(None).await, ["checkout.7 stuck"]);
}

#[tokio::test(start_paused = true)]
async fn resumed_saga_without_a_pivot_gets_a_new_deadline() {
    let mut world = restored(NESTED, "bill").await;
    decide_all(&world, RestoredDecision::Retry).await;
    let view = world.show("bill.7").await;
    assert_eq!(view["deadline_ms"], view["resumed_ms"].as_u64().unwrap() + 600_000);
    world.asks("/charges").await.answer(500, "");
    world.serve_until("/refunds").await;
    assert_eq!(world.end("bill.7").await["state"], "undone");
}

#[tokio::test(start_paused = true)]
async fn undo_includes_steps_that_had_not_started_at_the_backup() {
    for gives_up_first in [false, true] {
        let mut world = restored(CHECKOUT, "checkout").await;
        if gives_up_first {
            decide_all(&world, RestoredDecision::GiveUp).await;
            assert_eq!(world.end("checkout.7").await["state"], "given-up");
        }
        world.decide("checkout.7", Decision::Undo).await.unwrap();
        world.serve(&["/refunds", "/reservations/undo"]).await;
        assert_eq!(
            outline(&world.end("checkout.7").await),
            "undone: reserve=undone pay=undone ship=unknown"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn undo_of_all_continues_undos_and_reports_started_pivots() {
    let mut world = World::new(CHECKOUT).await;
    world.begin("checkout", "shipping", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    let _pivot = world.asks("/parcels").await;
    world.begin("checkout", "undoing", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    world.asks("/charges").await.answer(402, "");
    let _undo = world.asks("/reservations/undo").await;
    let mut world = World::over(restore(world).await, CHECKOUT).await;
    world.is_quiet().await;
    let report = decide_all(&world, RestoredDecision::Undo).await;
    assert_eq!(report.rejected[0].id, "checkout.shipping");
    world.serve(&["/reservations/undo"]).await;
    world.is_quiet().await;
    assert_eq!(world.list(None).await, ["checkout.shipping stuck", "checkout.undoing undone"]);
}

#[tokio::test(start_paused = true)]
async fn nested_sagas_follow_their_parent() {
    for (decision, path, state) in [
        (RestoredDecision::Retry, "/charges", "done"),
        (RestoredDecision::Undo, "/refunds", "undone"),
    ] {
        let mut world = restored(NESTED, "order").await;
        assert_eq!(decide_all(&world, decision).await.decided, ["order.7"]);
        world.serve(&[path, path]).await;
        assert_eq!(world.end("order.7").await["state"], state);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_before_the_app_starts_do_not_release_a_saga() {
    let mut world = restored(CHECKOUT, "checkout").await;
    decide_all(&world, RestoredDecision::Retry).await;
    let _in_flight = world.next().await;
    let (sagas, keyspace) = (world.sagas.clone(), world.keyspace().await);
    let rest = restore(world).await;
    sagas.decide(keyspace, "checkout.7", &Decision::Skip { step: None }).await.unwrap();
    let mut world = World::over(rest, CHECKOUT).await;
    world.is_quiet().await;
    assert_eq!(world.list(Some("stuck")).await, ["checkout.7 stuck"]);
}

#[tokio::test(start_paused = true)]
async fn saga_whose_trigger_was_in_the_backup_waits() {
    let lines =
        "[saga.parcel]\non = 'paid'\nsteps = [{ name = 'ship', call = 'shipping:/parcels' }]";
    let world = World::new(lines).await;
    world.is_heard().await;
    let (store, keyspace) = (Arc::clone(&world.store), world.keyspace().await);
    let rest = world.crash().await;
    sleep(DAY).await;
    let event = CloudEvent::new("old", "/test", "paid").unwrap().with("subject", "old").unwrap();
    let append = Append::new(keyspace, event.stream(), vec![event.to_record()]);
    store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    mark(&*store, keyspace).await;
    let mut world = World::over(rest, lines).await;
    world.tell("paid", "new", json!(1)).await;
    world.serve(&["/parcels"]).await;
    world.is_quiet().await;
    assert_eq!(decide_all(&world, RestoredDecision::Retry).await.decided, ["parcel.old~1"]);
    world.serve(&["/parcels"]).await;
    assert_eq!(world.end("parcel.old~1").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn saga_that_a_resumed_saga_triggers_waits_for_its_own_decision() {
    let lines = "[saga.order]\nsteps = [{ name = 'a', call = 'stock:/a' }, { name = 'b', publish = 'placed' }]\n\
        [saga.bill]\non = 'placed'\nsteps = [{ name = 'pay', call = 'payment:/charges' }]";
    let mut world = restored(lines, "order").await;
    decide_all(&world, RestoredDecision::Retry).await;
    world.serve(&["/a"]).await;
    world.is_quiet().await;
    assert_eq!(world.list(Some("stuck")).await.len(), 1);
    decide_all(&world, RestoredDecision::Retry).await;
    world.serve(&["/charges"]).await;
}
