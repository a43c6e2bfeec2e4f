//! Nested sagas.

use serde_json::json;
use serde_json::value::RawValue;
use synod_sagas::DecisionRequest;

use crate::test_app::{SagaTestApp, summarize};

const NESTED_AFTER_PIVOT: &str = "[saga.kid]\nsteps = [{ name = 'bill', call = 'payment:/bill' }]\n\
    [saga.top]\nsteps = [{ name = 'ship', call = 'shipping:/ship', pivot = true },\n\
    { name = 'kid', saga = 'kid' }]";
const NESTED_WITHOUT_PIVOT: &str = "[saga.kid]\nsteps = [{ name = 'pay', call = 'payment:/pay', undo = 'payment:/refund' },\n\
    { name = 'boss', approval = 'May we?' }]\n\
    [saga.top]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' },\n\
    { name = 'kid', saga = 'kid' }]";

fn retry(input: &str) -> DecisionRequest {
    DecisionRequest::Retry { step: None, input: Some(RawValue::from_string(input.into()).unwrap()) }
}

#[tokio::test(start_paused = true)]
async fn retry_restarts_undone_nested_saga() {
    let mut app = SagaTestApp::new(NESTED_AFTER_PIVOT).await;
    let id = app.start("top", "1", json!(1)).await.unwrap();
    app.serve(&["/ship"]).await;
    app.expect_request("/bill").await.respond(409, "");
    for (round, status) in [(2, 409), (3, 200)] {
        app.assert_idle().await;
        assert_eq!(app.summary(&id).await, "stuck: ship=done kid=running");
        app.decide(&id, retry(&round.to_string())).await.unwrap();
        let bill = app.expect_request("/bill").await;
        assert_eq!(bill.header("idempotency-key"), format!("top.1,kid~{round}/bill"));
        assert_eq!(bill.body()["input"], round);
        bill.respond(status, "");
    }
    let end = app.wait_for_end(&id).await;
    assert_eq!(summarize(&end), "done: ship=done kid=done");
    assert_eq!(end["steps"][1]["saga"], "top.1,kid~3");
}

#[tokio::test(start_paused = true)]
async fn parent_reports_nested_saga_and_forwards_retry() {
    let manifest = NESTED_AFTER_PIVOT.replace(
        "{ name = 'bill',",
        "{ name = 'ask', call = 'payment:/ask', pivot = true }, { name = 'bill',",
    );
    let mut app = SagaTestApp::new(&manifest).await;
    let id = app.start("top", "1", json!(1)).await.unwrap();
    app.serve(&["/ship", "/ask"]).await;
    app.expect_request("/bill").await.respond(402, "");
    app.assert_idle().await;
    let reason = app.show(&id).await["why"].clone();
    app.decide(&id, retry("2")).await.unwrap();
    let bill = app.expect_request("/bill").await;
    assert_eq!((bill.header("synod-saga"), &bill.body()["input"]), ("top.1,kid", &json!(2)));
    bill.respond(200, "");
    assert_eq!(app.wait_for_end(&id).await["state"], "done");
    assert_eq!(reason, "kid waits for saga top.1,kid");
}

#[tokio::test(start_paused = true)]
async fn given_up_nested_saga_blocks_parent() {
    let mut app = SagaTestApp::new(NESTED_WITHOUT_PIVOT).await;
    let id = app.start("top", "1", json!(1)).await.unwrap();
    app.serve(&["/take", "/pay"]).await;
    app.assert_idle().await;
    app.decide("top.1,kid", DecisionRequest::GiveUp).await.unwrap();
    app.assert_idle().await;
    let reason =
        "kid waits for a decision: saga top.1,kid was given up, and its steps were not undone";
    assert_eq!(app.show(&id).await["why"], reason);
    let error = app.decide(&id, retry("1")).await.unwrap_err().to_string();
    assert!(error.starts_with("saga top.1,kid was given up"), "{error}");
    app.decide(&id, DecisionRequest::Undo).await.unwrap();
    // Give up the nested saga again, this time during its undo.
    app.expect_request("/refund").await.respond(409, "");
    app.assert_idle().await;
    app.decide("top.1,kid", DecisionRequest::GiveUp).await.unwrap();
    app.assert_idle().await;
    assert_eq!(app.summary(&id).await, "stuck: take=undoing kid=undoing");
    app.decide(&id, DecisionRequest::Retry { step: None, input: None }).await.unwrap();
    app.serve(&["/refund", "/put"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "undone: take=undone kid=undone");
}

#[tokio::test(start_paused = true)]
async fn s14_keeps_nested_definitions() {
    let manifest = "[saga.leaf]\nsteps = [{ name = 'bill', call = 'payment:/bill' }]\n\
        [saga.kid]\nsteps = [{ name = 'leaf', saga = 'leaf' }]\n\
        [saga.top]\nsteps = [{ name = 'ship', call = 'shipping:/ship' }, { name = 'kid', saga = 'kid' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("top", "1", json!(1)).await.unwrap();
    let _ship = app.expect_request("/ship").await;
    let mut app =
        SagaTestApp::restart(app.crash().await, &manifest.replace("/bill", "/other")).await;
    app.expect_request("/ship").await.respond(500, "");
    app.serve(&["/ship", "/bill"]).await;
    assert_eq!(app.wait_for_end(&id).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn rejects_undo_of_nested_saga_if_parent_is_undoable() {
    let manifest =
        NESTED_WITHOUT_PIVOT.replace("'kid' }]", "'kid' }, { name = 'nap', sleep = '5m' }]");
    let mut app = SagaTestApp::new(&manifest).await;
    let id = app.start("top", "1", json!(1)).await.unwrap();
    app.serve(&["/take", "/pay"]).await;
    app.assert_idle().await;
    assert_eq!(app.show(&id).await["deadline_ms"], 1_700_000_600_000_u64);
    let approve = DecisionRequest::Approve { step: None, response: None };
    let error = app.decide(&id, approve.clone()).await.unwrap_err().to_string();
    assert!(error.ends_with("it waits for saga top.1,kid"), "{error}");
    app.decide("top.1,kid", approve).await.unwrap();
    app.wait_for_end("top.1,kid").await;
    let error = app.decide("top.1,kid", DecisionRequest::Undo).await.unwrap_err().to_string();
    assert_eq!(error, "saga top.1 depends on saga top.1,kid; undo the parent instead");
}

#[tokio::test(start_paused = true)]
async fn rejects_restart_of_nested_saga_with_lasting_effect() {
    let leaf = "[saga.leaf]\nsteps = [{ name = 'charge', call = 'payment:/charge' }]";
    for (first, paths, lasting_step) in [
        ("call = 'payment:/charge'", &["/ship", "/charge"][..], "first of saga top.1,kid"),
        ("publish = 'order.paid'", &["/ship"], "first of saga top.1,kid"),
        ("saga = 'leaf'", &["/ship", "/charge"], "charge of saga top.1,kid,first"),
    ] {
        let steps = format!("{{ name = 'first', {first} }}, {{ name = 'bill',");
        let manifest =
            format!("{leaf}\n{}", NESTED_AFTER_PIVOT.replace("{ name = 'bill',", &steps));
        let mut app = SagaTestApp::new(&manifest).await;
        let id = app.start("top", "1", json!(1)).await.unwrap();
        app.serve(paths).await;
        app.expect_request("/bill").await.respond(409, "");
        app.assert_idle().await;
        let error = app.decide(&id, retry("2")).await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("step {lasting_step} has no undo")), "{error}");
        assert!(error.ends_with("skip the step kid"), "{error}");
        app.assert_idle().await;
        app.decide(&id, DecisionRequest::Skip { step: None }).await.unwrap();
        assert_eq!(summarize(&app.wait_for_end(&id).await), "done: ship=done kid=skipped");
    }
}

#[tokio::test(start_paused = true)]
async fn undoes_nested_saga_if_parent_is_past_pivot() {
    let manifest =
        NESTED_AFTER_PIVOT.replace("'payment:/bill'", "'payment:/bill', undo = 'payment:/void'");
    let mut app = SagaTestApp::new(&manifest).await;
    let id = app.start("top", "1", json!(1)).await.unwrap();
    app.serve(&["/ship", "/bill"]).await;
    app.wait_for_end(&id).await;
    app.decide(&id, DecisionRequest::Undo).await.unwrap_err();
    app.decide("top.1,kid", DecisionRequest::Undo).await.unwrap();
    app.serve(&["/void"]).await;
    assert_eq!(summarize(&app.wait_for_end("top.1,kid").await), "undone: bill=undone");
    assert_eq!(app.summary(&id).await, "done: ship=done kid=done");
}
