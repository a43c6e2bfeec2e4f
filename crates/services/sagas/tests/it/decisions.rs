//! Operators' decisions.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use serde_json::value::RawValue;
use synod_caller::CallOutcome;
use synod_sagas::{DecisionRequest, SagaFilter};
use synod_testkit::{FaultyStore, WritePhase};
use tokio::time::sleep;

use crate::test_app::{CHECKOUT, SagaTestApp, nth_saga_write, summarize};

#[tokio::test(start_paused = true)]
async fn operator_approves_or_refuses() {
    let manifest = "[saga.refund]\nsteps = [\n\
        { name = 'check', call = 'payment:/check', undo = 'payment:/drop' },\n\
        { name = 'boss', approval = 'Refund it?' }, { name = 'pay', call = 'payment:/refund' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let (approved_id, refused_id) = ("refund.1", "refund.2");
    for key in ["1", "2"] {
        app.start("refund", key, json!(key)).await.unwrap();
        app.serve(&["/check"]).await;
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(app.show(approved_id).await["steps"][1]["action"], "approval: Refund it?");
    assert_eq!(app.show(approved_id).await["why"], "boss waits for approval: Refund it?");
    let response = Some(RawValue::from_string("{\"by\":\"Ada\"}".into()).unwrap());
    app.decide(approved_id, DecisionRequest::Approve { step: None, response }).await.unwrap();
    let pay = app.expect_request("/refund").await;
    assert_eq!(pay.body()["steps"]["boss"], json!({ "by": "Ada" }));
    pay.respond(200, "");
    assert_eq!(
        summarize(&app.wait_for_end(approved_id).await),
        "done: check=done boss=done pay=done"
    );
    let refuse =
        DecisionRequest::Refuse { step: Some("boss".into()), reason: Some("too late".into()) };
    app.decide(refused_id, refuse).await.unwrap();
    app.serve(&["/drop"]).await;
    assert_eq!(app.wait_for_end(refused_id).await["why"], "boss was refused: too late");
    let error = app.decide(refused_id, DecisionRequest::Skip { step: None }).await.unwrap_err();
    assert_eq!(error.to_string(), "saga refund.2 has ended: it is undone");
}

#[tokio::test(start_paused = true)]
async fn refused_undo_waits_for_decision() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges"]).await;
    app.expect_request("/parcels").await.respond(400, "");
    app.expect_request("/refunds").await.respond(409, "no such charge");
    app.assert_idle().await;
    let view = app.show(&id).await;
    let reason = "undoing pay was refused, and waits for a decision: answered 409: no such charge";
    assert_eq!(view["steps"][1]["undo_action"], "call payment:/refunds");
    assert_eq!(view["steps"][2].get("undo_action"), None);
    assert_eq!((&view["state"], &view["why"]), (&json!("stuck"), &json!(reason)));
    let input = Some(RawValue::from_string("2".into()).unwrap());
    app.decide(&id, DecisionRequest::Retry { step: None, input }).await.unwrap();
    let refund = app.expect_request("/refunds").await;
    assert_eq!(refund.body()["input"], 2);
    refund.respond(409, "");
    app.assert_idle().await;
    app.decide(&id, DecisionRequest::Skip { step: None }).await.unwrap();
    app.serve(&["/reservations/undo"]).await;
    assert_eq!(
        summarize(&app.wait_for_end(&id).await),
        "undone: reserve=undone pay=skipped ship=refused"
    );
}

#[tokio::test(start_paused = true)]
async fn undo_is_accepted_only_before_pivot() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let early = app.start("checkout", "7", json!(1)).await.unwrap();
    let reserve = app.expect_request("/reservations").await;
    app.decide(&early, DecisionRequest::Undo).await.unwrap();
    app.assert_idle().await;
    reserve.respond(200, "");
    app.serve(&["/reservations/undo"]).await;
    assert_eq!(app.wait_for_end(&early).await["why"], "an undo was requested");
    let late = app.start("checkout", "8", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges"]).await;
    let ship = app.expect_request("/parcels").await;
    let error = app.decide(&late, DecisionRequest::Undo).await.unwrap_err().to_string();
    assert!(error.contains("can only go forward"), "{error}");
    ship.respond(200, "");
    assert_eq!(app.wait_for_end(&late).await["state"], "done");
    let error = app.decide(&late, DecisionRequest::Undo).await.unwrap_err().to_string();
    assert!(error.contains("can't be undone"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn undoes_finished_saga_without_pivot() {
    let manifest =
        "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("hold", "1", json!({ "n": 1 })).await.unwrap();
    app.serve(&["/take"]).await;
    assert_eq!(app.wait_for_end(&id).await["state"], "done");
    app.decide(&id, DecisionRequest::Undo).await.unwrap();
    let put = app.expect_request("/put").await;
    assert_eq!(put.body(), json!({ "input": { "n": 1 }, "steps": { "take": { "did": "/take" } } }));
    put.respond(200, "");
    assert_eq!(summarize(&app.wait_for_end(&id).await), "undone: take=undone");
    // The saga has ended twice, and its key still starts nothing.
    assert_eq!(app.start("hold", "1", json!({ "n": 1 })).await.unwrap(), id);
    app.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn give_up_undoes_nothing() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    app.expect_request("/charges").await.respond(500, "");
    sleep(Duration::from_millis(50)).await;
    app.decide(&id, DecisionRequest::GiveUp).await.unwrap();
    assert_eq!(
        summarize(&app.wait_for_end(&id).await),
        "given-up: reserve=done pay=skipped ship=waiting"
    );
    app.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn give_up_includes_nested_sagas() {
    let manifest = "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]\n\
        [saga.buy]\nsteps = [{ name = 'hold', saga = 'hold' }, { name = 'pay', call = 'payment:/pay' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("buy", "1", json!(1)).await.unwrap();
    app.expect_request("/take").await.respond(500, "");
    sleep(Duration::from_millis(50)).await;
    app.decide(&id, DecisionRequest::GiveUp).await.unwrap();
    assert_eq!(summarize(&app.wait_for_end(&id).await), "given-up: hold=skipped pay=waiting");
    assert_eq!(summarize(&app.wait_for_end("buy.1,hold").await), "given-up: take=skipped");
    app.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn undoes_skipped_step_in_doubt() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    app.expect_request("/charges").await.respond(500, "");
    sleep(Duration::from_millis(50)).await;
    app.decide(&id, DecisionRequest::Skip { step: None }).await.unwrap();
    let ship = app.expect_request("/parcels").await;
    // The skipped step stays in doubt across a restart.
    drop(ship);
    let mut app = SagaTestApp::restart(app.crash().await, CHECKOUT).await;
    // The first attempt had no response, so the operator must confirm the refusal.
    while let Some(ship) = app.try_next_request().await {
        ship.respond(400, "");
    }
    app.decide(&id, DecisionRequest::Undo).await.unwrap();
    app.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(
        summarize(&app.wait_for_end(&id).await),
        "undone: reserve=undone pay=undone ship=refused"
    );
}

#[tokio::test(start_paused = true)]
async fn undo_after_give_up_includes_step_in_doubt() {
    let manifest =
        "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("hold", "1", json!(1)).await.unwrap();
    app.expect_request("/take").await.respond(500, "");
    sleep(Duration::from_millis(50)).await;
    app.decide(&id, DecisionRequest::GiveUp).await.unwrap();
    assert_eq!(summarize(&app.wait_for_end(&id).await), "given-up: take=skipped");
    app.decide(&id, DecisionRequest::Undo).await.unwrap();
    assert_eq!(app.show(&id).await["state"], "running", "the undo is still pending");
    app.serve(&["/put"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "undone: take=undone");
}

#[tokio::test(start_paused = true)]
async fn repeated_start_compares_original_input() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.expect_request("/reservations").await.respond(500, "");
    sleep(Duration::from_millis(50)).await;
    let retry = |input: String| {
        let input = Some(RawValue::from_string(input).unwrap());
        DecisionRequest::Retry { step: None, input }
    };
    let error = app.decide(&id, retry(format!("\"{}\"", "a".repeat(600_000)))).await;
    assert!(error.unwrap_err().to_string().starts_with("the input has 600002 bytes"));
    for input in ["2", "3"] {
        app.decide(&id, retry(input.into())).await.unwrap();
        assert_eq!(app.start("checkout", "7", json!(1)).await.unwrap(), id);
    }
    assert!(app.start("checkout", "7", json!(2)).await.is_err());
    while app.expect_request("/reservations").await.body()["input"] != 3 {}
    app.serve(&["/reservations", "/charges", "/parcels"]).await;
    assert_eq!(app.wait_for_end(&id).await["input"], 3);
    assert_eq!(app.start("checkout", "7", json!(1)).await.unwrap(), id);
}

#[tokio::test(start_paused = true)]
async fn stuck_sagas_are_filtered_by_name_and_listed_once() {
    let manifest = "[saga.a]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' },\n\
        { name = 'pay', call = 'payment:/pay' }]\n\
        [saga.b]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' },\n\
        { name = 'pay', call = 'payment:/pay' }]";
    let mut app = SagaTestApp::new(manifest).await;
    for saga in ["a", "b"] {
        app.start(saga, "1", json!(1)).await.unwrap();
        app.serve(&["/take"]).await;
        app.expect_request("/pay").await.respond(402, "");
        app.expect_request("/put").await.respond(409, "");
    }
    app.assert_idle().await;
    let filter = SagaFilter { state: None, saga: Some("b".into()), limit: 1 };
    let found = app.sagas.list(app.keyspace().await, &filter).await.unwrap();
    assert!(found[0].get().starts_with(r#"{"id":"b.1","state":"stuck""#), "{found:?}");
    app.decide("a.1", DecisionRequest::Retry { step: None, input: None }).await.unwrap();
    // The stuck marker has not been deleted yet.
    assert_eq!(app.keys().await[2..], ["stuck/a.1", "stuck/b.1"]);
    assert_eq!(app.list(None).await, ["b.1 stuck", "a.1 running"]);
}

#[tokio::test(start_paused = true)]
async fn undo_awaits_request_in_flight() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.expect_request("/reservations")
        .await
        .finish_with(CallOutcome::Unavailable { reason: "it is away".into() });
    let reserve = app.expect_request("/reservations").await;
    app.decide(&id, DecisionRequest::Undo).await.unwrap();
    app.assert_idle().await;
    reserve.respond(200, "");
    app.serve(&["/reservations/undo"]).await;
    assert_eq!(
        summarize(&app.wait_for_end(&id).await),
        "undone: reserve=undone pay=waiting ship=waiting"
    );
}

#[tokio::test(start_paused = true)]
async fn decision_during_write_keeps_events_exactly_once() {
    let manifest = "[saga.rent]\nsteps = [{ name = 'boss', approval = 'May we?' },\n\
        { name = 'ask', call = 'payment:/ask', after = [] }, { name = 'tell', publish = 'rent.due' },\n\
        { name = 'paid', wait_for = 'rent.paid' }]";
    let store = FaultyStore::in_memory();
    let mut app = SagaTestApp::with_store(Arc::clone(&store) as _, manifest).await;
    let id = app.start("rent", "1", json!(1)).await.unwrap();
    let request = app.expect_request("/ask").await;
    app.publish("rent.paid", &id, json!(5)).await;
    app.assert_idle().await;
    let held_write = store.hold_txn(WritePhase::Before, nth_saga_write(0));
    request.respond(200, "");
    let held = held_write.await.unwrap();
    app.decide(&id, DecisionRequest::Approve { step: None, response: None }).await.unwrap();
    held.resume();
    let end = app.wait_for_end(&id).await;
    assert_eq!(summarize(&end), "done: boss=done ask=done tell=done paid=done");
    assert_eq!((&end["steps"][2]["attempts"], &end["steps"][3]["answer"]), (&json!(1), &json!(5)));
    assert_eq!(app.event_types().await, ["rent.paid", "rent.due", "synod.saga.done"]);
}

#[tokio::test(start_paused = true)]
async fn undoes_saga_given_up_after_refused_pivot() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges"]).await;
    app.expect_request("/parcels").await.respond(400, "");
    app.expect_request("/refunds").await.respond(409, "");
    app.assert_idle().await;
    app.decide(&id, DecisionRequest::GiveUp).await.unwrap();
    assert_eq!(app.wait_for_end(&id).await["state"], "given-up");
    app.decide(&id, DecisionRequest::Undo).await.unwrap();
    app.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(
        summarize(&app.wait_for_end(&id).await),
        "undone: reserve=undone pay=undone ship=refused"
    );
}

#[tokio::test(start_paused = true)]
async fn accepts_decisions_while_daemon_is_down() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    let _charge = app.expect_request("/charges").await;
    let (sagas, keyspace) = (app.sagas.clone(), app.keyspace().await);
    let stopped = app.crash().await;
    for decision in [DecisionRequest::GiveUp, DecisionRequest::Undo] {
        sagas.decide(keyspace, &id, &decision).await.unwrap();
    }
    let mut app = SagaTestApp::restart(stopped, CHECKOUT).await;
    app.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(app.wait_for_end(&id).await["state"], "undone");
}

#[tokio::test(start_paused = true)]
async fn lists_only_latest_state_of_saga() {
    let manifest =
        "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("hold", "1", json!(1)).await.unwrap();
    app.serve(&["/take"]).await;
    app.wait_for_end(&id).await;
    app.decide(&id, DecisionRequest::Undo).await.unwrap();
    let put = app.expect_request("/put").await;
    assert_eq!(app.list(None).await, ["hold.1 running"]);
    assert_eq!(app.list(Some("done")).await, Vec::<String>::new());
    put.respond(200, "");
    app.wait_for_end(&id).await;
    assert_eq!(app.list(None).await, ["hold.1 undone"]);
    assert_eq!(app.list(Some("done")).await, Vec::<String>::new());
    app.start("hold", "2", json!(1)).await.unwrap();
    let filter = SagaFilter { state: None, saga: None, limit: 1 };
    assert_eq!(app.sagas.list(app.keyspace().await, &filter).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn refused_approval_after_pivot_publishes_stuck_event() {
    let manifest = "[saga.send]\nsteps = [{ name = 'ship', call = 'shipping:/ship', pivot = true },\n\
        { name = 'boss', approval = 'Is it there?' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("send", "1", json!(1)).await.unwrap();
    app.serve(&["/ship"]).await;
    for alerts in 1..=2 {
        app.assert_idle().await;
        app.decide(&id, DecisionRequest::Refuse { step: None, reason: None }).await.unwrap();
        app.assert_idle().await;
        assert_eq!(app.list(Some("stuck")).await, ["send.1 stuck"]);
        assert_eq!(app.event_types().await, vec!["synod.saga.stuck"; alerts]);
        app.decide(&id, DecisionRequest::Retry { step: None, input: None }).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn renew_uses_paths_from_current_manifest() {
    let mut app = SagaTestApp::new(&CHECKOUT.replace("/refunds", "/typo")).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges"]).await;
    app.expect_request("/parcels").await.respond(400, "");
    app.expect_request("/typo").await.respond(404, "");
    app.assert_idle().await;
    let mut app = SagaTestApp::restart(app.crash().await, CHECKOUT).await;
    app.assert_idle().await;
    app.sagas.update_targets("shop", app.keyspace().await, &id).await.unwrap();
    app.decide(&id, DecisionRequest::Retry { step: None, input: None }).await.unwrap();
    app.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(app.wait_for_end(&id).await["state"], "undone");
}

#[tokio::test(start_paused = true)]
async fn skipped_undo_is_not_sent_after_give_up() {
    for has_ended in [true, false] {
        let mut app = SagaTestApp::new(CHECKOUT).await;
        let id = app.start("checkout", "7", json!(1)).await.unwrap();
        app.serve(&["/reservations", "/charges"]).await;
        app.expect_request("/parcels").await.respond(400, "");
        app.expect_request("/refunds").await.respond(409, "");
        app.assert_idle().await;
        app.decide(&id, DecisionRequest::Skip { step: Some("pay".into()) }).await.unwrap();
        app.expect_request("/reservations/undo").await.respond(409, "");
        app.assert_idle().await;
        if has_ended {
            app.decide(&id, DecisionRequest::GiveUp).await.unwrap();
            app.wait_for_end(&id).await;
        }
        let (sagas, keyspace) = (app.sagas.clone(), app.keyspace().await);
        let stopped = app.crash().await;
        if !has_ended {
            sagas.decide(keyspace, &id, &DecisionRequest::GiveUp).await.unwrap();
        }
        sagas.decide(keyspace, &id, &DecisionRequest::Undo).await.unwrap();
        let mut app = SagaTestApp::restart(stopped, CHECKOUT).await;
        app.serve(&["/reservations/undo"]).await;
        let end = summarize(&app.wait_for_end(&id).await);
        assert_eq!(end, "undone: reserve=undone pay=skipped ship=refused");
    }
}
