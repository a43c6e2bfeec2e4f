//! Sagas that were running, or about to start, when a restored backup was taken.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synod_events::{CloudEvent, last_position};
use synod_sagas::{DecisionRequest, RestoredDecision, RestoredReport};
use synod_store::{Append, KeyspaceId, Op, Put, Store, Txn};
use tokio::time::sleep;

use crate::test_app::{CHECKOUT, SagaTestApp, StoppedApp, summarize};

const DAY: Duration = Duration::from_secs(86_400);
const NESTED: &str = "[saga.bill]\nsteps = [{ name = 'pay', call = 'payment:/charges', undo = 'payment:/refunds' }]\n\
    [saga.order]\nsteps = [{ name = 'a', saga = 'bill' }, { name = 'b', saga = 'bill' }]";

/// Writes the marker that a restore writes.
async fn write_restore_marker(store: &dyn Store, keyspace: KeyspaceId) {
    let position = last_position(store, keyspace).await.unwrap().to_string();
    let put = Put::new(keyspace, "sagas-restored", position);
    store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
}

/// Stops the daemon, and restores its state after all deadlines have passed.
async fn restore(app: SagaTestApp) -> StoppedApp {
    let (store, keyspace) = (Arc::clone(&app.store), app.keyspace().await);
    let stopped = app.crash().await;
    sleep(DAY).await;
    write_restore_marker(&*store, keyspace).await;
    stopped
}

/// Restores a backup taken during the first request of `NAME.7`.
async fn restored_app(manifest: &str, name: &str) -> SagaTestApp {
    let mut app = SagaTestApp::new(manifest).await;
    app.start(name, "7", json!(1)).await.unwrap();
    let _in_flight = app.next_request().await;
    let mut app = SagaTestApp::restart(restore(app).await, manifest).await;
    app.assert_idle().await;
    app
}

async fn decide_all(app: &SagaTestApp, decision: RestoredDecision) -> RestoredReport {
    app.sagas.decide_restored(app.keyspace().await, decision).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn restored_saga_waits_across_restarts_while_new_ones_run() {
    let app = restored_app(CHECKOUT, "checkout").await;
    assert_eq!(app.event_types().await, ["synod.saga.stuck"]);
    let mut app = SagaTestApp::restart(app.crash().await, CHECKOUT).await;
    app.start("checkout", "8", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges", "/parcels"]).await;
    app.assert_idle().await;
    assert_eq!(app.list(None).await, ["checkout.7 stuck", "checkout.8 done"]);
    assert_eq!(decide_all(&app, RestoredDecision::Retry).await.decided, ["checkout.7"]);
    app.serve(&["/reservations", "/charges"]).await;
    app.expect_request("/parcels").await.respond(409, "already shipped");
    app.serve(&["/parcels"]).await;
    assert_eq!(app.wait_for_end("checkout.7").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn resumed_saga_with_a_pivot_is_not_undone_automatically() {
    let mut app = restored_app(CHECKOUT, "checkout").await;
    decide_all(&app, RestoredDecision::Retry).await;
    app.expect_request("/reservations").await.respond(409, "already shipped");
    sleep(DAY).await;
    app.assert_idle().await;
    assert_eq!(app.list(None).await, ["checkout.7 stuck"]);
}

#[tokio::test(start_paused = true)]
async fn resumed_saga_without_a_pivot_gets_a_new_deadline() {
    let mut app = restored_app(NESTED, "bill").await;
    decide_all(&app, RestoredDecision::Retry).await;
    let view = app.show("bill.7").await;
    assert_eq!(view["deadline_ms"], view["resumed_ms"].as_u64().unwrap() + 600_000);
    app.expect_request("/charges").await.respond(500, "");
    app.fail_requests_until("/refunds").await;
    assert_eq!(app.wait_for_end("bill.7").await["state"], "undone");
}

#[tokio::test(start_paused = true)]
async fn undo_includes_steps_that_had_not_started_at_the_backup() {
    for gives_up_first in [false, true] {
        let mut app = restored_app(CHECKOUT, "checkout").await;
        if gives_up_first {
            decide_all(&app, RestoredDecision::GiveUp).await;
            assert_eq!(app.wait_for_end("checkout.7").await["state"], "given-up");
        }
        app.decide("checkout.7", DecisionRequest::Undo).await.unwrap();
        app.serve(&["/refunds", "/reservations/undo"]).await;
        assert_eq!(
            summarize(&app.wait_for_end("checkout.7").await),
            "undone: reserve=undone pay=undone ship=unknown"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn undo_of_all_continues_undos_and_reports_started_pivots() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    app.start("checkout", "shipping", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges"]).await;
    let _pivot = app.expect_request("/parcels").await;
    app.start("checkout", "undoing", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    app.expect_request("/charges").await.respond(402, "");
    let _undo = app.expect_request("/reservations/undo").await;
    let mut app = SagaTestApp::restart(restore(app).await, CHECKOUT).await;
    app.assert_idle().await;
    let report = decide_all(&app, RestoredDecision::Undo).await;
    assert_eq!(report.rejected[0].id, "checkout.shipping");
    app.serve(&["/reservations/undo"]).await;
    app.assert_idle().await;
    assert_eq!(app.list(None).await, ["checkout.shipping stuck", "checkout.undoing undone"]);
}

#[tokio::test(start_paused = true)]
async fn nested_sagas_follow_their_parent() {
    for (decision, path, state) in [
        (RestoredDecision::Retry, "/charges", "done"),
        (RestoredDecision::Undo, "/refunds", "undone"),
    ] {
        let mut app = restored_app(NESTED, "order").await;
        assert_eq!(decide_all(&app, decision).await.decided, ["order.7"]);
        app.serve(&[path, path]).await;
        assert_eq!(app.wait_for_end("order.7").await["state"], state);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_before_the_app_starts_do_not_release_a_saga() {
    let mut app = restored_app(CHECKOUT, "checkout").await;
    decide_all(&app, RestoredDecision::Retry).await;
    let _in_flight = app.next_request().await;
    let (sagas, keyspace) = (app.sagas.clone(), app.keyspace().await);
    let stopped = restore(app).await;
    sagas.decide(keyspace, "checkout.7", &DecisionRequest::Skip { step: None }).await.unwrap();
    let mut app = SagaTestApp::restart(stopped, CHECKOUT).await;
    app.assert_idle().await;
    assert_eq!(app.list(Some("stuck")).await, ["checkout.7 stuck"]);
}

#[tokio::test(start_paused = true)]
async fn saga_whose_trigger_was_in_the_backup_waits() {
    let manifest =
        "[saga.parcel]\non = 'paid'\nsteps = [{ name = 'ship', call = 'shipping:/parcels' }]";
    let app = SagaTestApp::new(manifest).await;
    app.wait_for_triggers().await;
    let (store, keyspace) = (Arc::clone(&app.store), app.keyspace().await);
    let stopped = app.crash().await;
    sleep(DAY).await;
    let event = CloudEvent::new("old", "/test", "paid").unwrap().with("subject", "old").unwrap();
    let append = Append::new(keyspace, event.stream(), vec![event.to_record()]);
    store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    write_restore_marker(&*store, keyspace).await;
    let mut app = SagaTestApp::restart(stopped, manifest).await;
    app.publish_with_subject("paid", "new", json!(1)).await;
    app.serve(&["/parcels"]).await;
    app.assert_idle().await;
    assert_eq!(decide_all(&app, RestoredDecision::Retry).await.decided, ["parcel.old~1"]);
    app.serve(&["/parcels"]).await;
    assert_eq!(app.wait_for_end("parcel.old~1").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn saga_triggered_by_resumed_saga_waits() {
    let manifest = "[saga.order]\nsteps = [{ name = 'a', call = 'stock:/a' }, { name = 'b', publish = 'placed' }]\n\
        [saga.bill]\non = 'placed'\nsteps = [{ name = 'pay', call = 'payment:/charges' }]";
    let mut app = restored_app(manifest, "order").await;
    decide_all(&app, RestoredDecision::Retry).await;
    app.serve(&["/a"]).await;
    app.assert_idle().await;
    assert_eq!(app.list(Some("stuck")).await.len(), 1);
    decide_all(&app, RestoredDecision::Retry).await;
    app.serve(&["/charges"]).await;
}
