//! Steps that wait for events, across retention, restarts and long histories.

use std::time::Duration;

use serde_json::json;
use synod_events::last_position;
use synod_sagas::DecisionRequest;
use synod_store::{KeyRange, Position};
use synod_testkit::FaultyStore;
use tokio::time::sleep;

use crate::test_app::SagaTestApp;

const WAIT: &str = "[saga.w]\nsteps = [{ name = 'paid', wait_for = 'paid' }]";

async fn last_event(app: &SagaTestApp) -> Position {
    last_position(&*app.store, app.keyspace().await).await.unwrap()
}

async fn retention_hold(app: &SagaTestApp) -> Option<String> {
    sleep(Duration::from_secs(5)).await;
    let range = [KeyRange::key("retention-holds/waits")];
    let found = synod_controller::list(&*app.store, app.keyspace().await, &range).await.unwrap();
    found.kvs.first().map(|kv| kv.value.to_text_lossy())
}

#[tokio::test(start_paused = true)]
async fn early_event_survives_retention_and_a_restart() {
    let manifest = "[saga.w]\nsteps = [{ name = 'boss', approval = 'Ok?' }, \
        { name = 'paid', wait_for = 'paid' }, { name = 'ship', call = 'shipping:/parcels' }]";
    let store = FaultyStore::in_memory();
    let mut app = SagaTestApp::with_store(store.clone(), manifest).await;
    let id = app.start("w", "7", json!(1)).await.unwrap();
    app.publish("paid", &id, json!({ "cents": 5 })).await;
    app.assert_idle().await;
    store.hide_records_through(last_event(&app).await);
    let mut app = SagaTestApp::restart(app.crash().await, manifest).await;
    app.decide(&id, DecisionRequest::Approve { step: None, response: None }).await.unwrap();
    assert_eq!(app.expect_request("/parcels").await.body()["steps"]["paid"], json!({ "cents": 5 }));
}

#[tokio::test(start_paused = true)]
async fn waiting_saga_holds_only_unread_events() {
    let app = SagaTestApp::new(WAIT).await;
    let id = app.start("w", "7", json!(1)).await.unwrap();
    assert_eq!(retention_hold(&app).await.as_deref(), Some("0"));
    app.publish("other", &id, json!(1)).await;
    assert_eq!(retention_hold(&app).await.as_deref(), Some("1"));
    app.publish("paid", &id, json!(1)).await;
    assert_eq!(retention_hold(&app).await, None);
}

#[tokio::test(start_paused = true)]
async fn old_saga_backlog_does_not_delay_new_sagas() {
    let store = FaultyStore::in_memory();
    let mut app = SagaTestApp::with_store(store.clone(), WAIT).await;
    app.start("w", "old", json!(1)).await.unwrap();
    for number in 0..2100 {
        app.publish("other", "c", json!(number)).await;
    }
    app.start("w", "recent", json!(1)).await.unwrap();
    app.assert_idle().await;
    store.block_records_before(last_event(&app).await);
    let mut app = SagaTestApp::restart(app.crash().await, WAIT).await;
    app.assert_idle().await;
    app.start("w", "new", json!(1)).await.unwrap();
    app.publish("paid", "w.old", json!(1)).await;
    for id in ["w.new", "w.recent"] {
        app.publish("paid", id, json!(1)).await;
        assert_eq!(app.wait_for_end(id).await["state"], "done");
    }
    assert_eq!(app.summary("w.old").await, "running: paid=running", "events are read in order");
    store.block_records_before(Position::ZERO);
    assert_eq!(app.wait_for_end("w.old").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn overdue_wait_after_pivot_is_stuck_and_accepts_event() {
    let manifest = "[saga.w]\nsteps = [{ name = 'pay', call = 'payment:/pay', pivot = true }, \
        { name = 'rest', sleep = '1h' }, { name = 'sent', wait_for = 'sent' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("w", "7", json!(1)).await.unwrap();
    app.serve(&["/pay"]).await;
    sleep(Duration::from_secs(3600 + 590)).await;
    assert_eq!(app.show(&id).await["state"], "running");
    app.assert_idle().await;
    assert_eq!(app.show(&id).await["why"], "sent received no sent event within 10m");
    app.decide(&id, DecisionRequest::Retry { step: None, input: None }).await.unwrap();
    app.assert_idle().await;
    assert_eq!(app.show(&id).await["state"], "running");
    sleep(Duration::from_secs(600)).await;
    let app = SagaTestApp::restart(app.crash().await, manifest).await;
    assert_eq!(app.list(Some("stuck")).await, ["w.7 stuck"]);
    app.publish("sent", &id, json!(1)).await;
    assert_eq!(app.wait_for_end(&id).await["state"], "done");
}
