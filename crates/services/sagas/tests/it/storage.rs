//! Stored saga state, store failures and size limits.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synod_caller::CallOutcome;
use synod_sagas::DecisionRequest;
use synod_store::{Bytes, Op, Put, Txn};
use synod_testkit::{Availability, FaultyStore};
use tokio::time::sleep;

use crate::test_app::{CHECKOUT, SagaTestApp, summarize};

const NESTED: &str = "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]\n\
    [saga.buy]\nsteps = [{ name = 'hold', saga = 'hold' }, { name = 'pay', call = 'payment:/pay' }]";

#[tokio::test(start_paused = true)]
async fn s22_sagas_survive_store_outage() {
    for availability in [Availability::Unreachable, Availability::ResponsesLost] {
        let store = FaultyStore::in_memory();
        let manifest = format!("{CHECKOUT}\n{NESTED}");
        let mut app = SagaTestApp::with_store(Arc::clone(&store) as _, &manifest).await;
        let id = app.start("checkout", "7", json!(1)).await.unwrap();
        app.serve(&["/reservations"]).await;
        let charge = app.expect_request("/charges").await;
        let nested = app.start("buy", "1", json!(1)).await.unwrap();
        let take = app.expect_request("/take").await;
        let (sagas, keyspace, waited) = (app.sagas.clone(), app.keyspace().await, id.clone());
        let wait = Duration::from_secs(3600);
        let waiter = tokio::spawn(async move { sagas.wait(keyspace, &waited, wait).await });

        store.set_availability(availability);
        charge.respond(500, "");
        take.respond(200, "");
        sleep(Duration::from_secs(5)).await;
        store.set_availability(Availability::Available);

        // The two sagas resume in any order.
        for _ in 0..3 {
            let request = app.next_request().await;
            assert!(["/charges", "/parcels", "/pay"].contains(&&*request.to.path));
            if request.to.path == "/charges" {
                assert_eq!(
                    request.header("synod-attempt"),
                    "2",
                    "{availability:?}: the first attempt failed"
                );
            }
            request.respond(200, "");
        }
        let end = app.wait_for_end(&id).await;
        assert_eq!(summarize(&end), "done: reserve=done pay=done ship=done", "{availability:?}");
        assert_eq!(end["steps"][1]["attempts"], 2, "{availability:?}");
        assert_eq!(
            summarize(&app.wait_for_end(&nested).await),
            "done: hold=done pay=done",
            "{availability:?}"
        );
        waiter.await.unwrap().expect("the wait survives the outage");
    }
}

#[tokio::test(start_paused = true)]
async fn publishes_stuck_event_once_despite_outage() {
    for availability in [Availability::Unreachable, Availability::ResponsesLost] {
        let store = FaultyStore::in_memory();
        let mut app = SagaTestApp::with_store(Arc::clone(&store) as _, CHECKOUT).await;
        let id = app.start("checkout", "7", json!(1)).await.unwrap();
        app.serve(&["/reservations", "/charges"]).await;
        app.expect_request("/parcels").await.respond(400, "");
        let refund = app.expect_request("/refunds").await;
        store.set_availability(availability);
        refund.respond(409, "");
        sleep(Duration::from_secs(5)).await;
        store.set_availability(Availability::Available);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(app.list(Some("stuck")).await, ["checkout.7 stuck"], "{availability:?}");
        assert_eq!(app.event_types().await, ["synod.saga.stuck"], "{availability:?}");
        assert_eq!(
            app.stream_event_types("7").await,
            Vec::<String>::new(),
            "the subject's stream belongs to the app"
        );
        app.decide(&id, DecisionRequest::Skip { step: None }).await.unwrap();
        app.serve(&["/reservations/undo"]).await;
        assert_eq!(app.wait_for_end(&id).await["state"], "undone");
        assert_eq!(app.keys().await, Vec::<String>::new(), "{availability:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn s24_ended_saga_leaves_no_keys() {
    let mut app = SagaTestApp::new(&format!("{CHECKOUT}\n{NESTED}")).await;
    let done = app.start("checkout", "done", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges", "/parcels"]).await;
    let undone = app.start("checkout", "undone", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    app.expect_request("/charges").await.respond(402, "");
    app.serve(&["/reservations/undo"]).await;
    let nested = app.start("buy", "1", json!(1)).await.unwrap();
    app.serve(&["/take"]).await;
    app.expect_request("/pay").await.respond(402, "");
    app.serve(&["/put"]).await;
    app.wait_for_end(&nested).await;
    let given_up = app.start("checkout", "given-up", json!(1)).await.unwrap();
    for _ in 0..20 {
        let reason = "no instance of stock is ready".to_owned();
        app.expect_request("/reservations").await.finish_with(CallOutcome::Unavailable { reason });
    }
    assert_eq!(app.keys().await, ["sagas/checkout.given-up", "stuck/checkout.given-up"]);
    app.decide(&given_up, DecisionRequest::GiveUp).await.unwrap();
    for id in [done, undone, given_up] {
        app.wait_for_end(&id).await;
    }
    assert_eq!(app.keys().await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn nested_saga_and_parent_resume_after_restart() {
    let mut app = SagaTestApp::new(NESTED).await;
    let id = app.start("buy", "1", json!(1)).await.unwrap();
    drop(app.expect_request("/take").await);
    let mut app = SagaTestApp::restart(app.crash().await, NESTED).await;
    app.serve(&["/take"]).await;
    let pay = app.expect_request("/pay").await;
    assert_eq!(pay.body()["steps"]["hold"], json!({ "take": { "did": "/take" } }));
    drop(pay);
    let mut app = SagaTestApp::restart(app.crash().await, NESTED).await;
    app.expect_request("/pay").await.respond(402, "");
    drop(app.expect_request("/put").await);
    let mut app = SagaTestApp::restart(app.crash().await, NESTED).await;
    app.serve(&["/put"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "undone: hold=undone pay=unknown");
}

#[tokio::test(start_paused = true)]
async fn saga_finishes_in_full_keyspace() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let last = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges"]).await;
    let ship = app.expect_request("/parcels").await;
    let first = app.start("checkout", "8", json!(1)).await.unwrap();
    let reserve = app.expect_request("/reservations").await;
    let keyspace = app.keyspace().await;
    let put = |key: String, value: &Bytes| {
        Txn::new(vec![Op::Put(Put::new(keyspace, key, value.clone()))])
    };
    for len in [4 << 20, 64 << 10, 1 << 10, 1] {
        let (value, mut count) = (Bytes::from(vec![7; len]), 0);
        while app.store.txn(put(format!("full/{len}/{count}"), &value)).await.is_ok() {
            count += 1;
        }
    }
    // Ending a saga needs no free space.
    ship.respond(200, "");
    assert_eq!(app.wait_for_end(&last).await["state"], "done");
    reserve.respond(200, &format!("{:?}", "a".repeat(5000)));
    app.serve(&["/charges", "/parcels"]).await;
    assert_eq!(app.wait_for_end(&first).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn splits_large_events_across_writes() {
    let step = |nth: u32| format!("{{ name = 's{nth}', publish = 'part.{nth}' }}");
    let steps = (0..20).map(step).collect::<Vec<_>>().join(", ");
    let manifest = format!("[saga.long]\nsteps = [{steps}]");
    let store = FaultyStore::in_memory();
    // The limit of a real member.
    store.limit_appended_bytes(8 << 20);
    let mut app = SagaTestApp::with_store(store, &manifest).await;
    let id = app.start("long", "1", json!("a".repeat(450_000))).await.unwrap();
    app.assert_idle().await;
    assert_eq!(app.show(&id).await["state"], "done");
    assert_eq!(
        app.stream_event_types("1").await,
        Vec::from_iter((0..20).map(|nth| format!("part.{nth}")))
    );
}

/// A stored saga that lacks the definitions of its nested sagas.
const BARE_RECORD: &str = r#"{"saga":{"name":"buy","deadline_ms":600000,"steps":[
    {"name":"hold","action":{"saga":"hold"},"retry_ms":[200,30000],"timeout_ms":30000}]},
    "input":1,"begun_ms":1700000000000,"from":0,
    "steps":[{"stage":"running","since_ms":1700000000000,"told":{"begun_ms":1700000000000}}]}"#;

async fn app_with_bare_record(manifest: &str) -> SagaTestApp {
    let app = SagaTestApp::new(manifest).await;
    let put = Put::new(app.keyspace().await, "sagas/buy.1", BARE_RECORD);
    app.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    app
}

#[tokio::test(start_paused = true)]
async fn missing_nested_definition_comes_from_manifest() {
    let mut app = app_with_bare_record(NESTED).await;
    app.serve(&["/take"]).await;
    assert_eq!(summarize(&app.wait_for_end("buy.1").await), "done: hold=done");
}

#[tokio::test(start_paused = true)]
async fn undo_prevents_late_start_of_nested_saga() {
    let mut app = app_with_bare_record("").await;
    app.assert_idle().await;
    let reason = app.show("buy.1").await["steps"][0]["reason"].to_string();
    assert!(reason.contains("is no longer in the manifest"), "{reason}");
    app.decide("buy.1", DecisionRequest::Undo).await.unwrap();
    assert_eq!(summarize(&app.wait_for_end("buy.1").await), "undone: hold=undone");
    let mut app = SagaTestApp::restart(app.crash().await, NESTED).await;
    app.assert_idle().await;
    assert_eq!(app.summary("buy.1,hold").await, "undone:");
}
