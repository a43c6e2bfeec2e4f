//! Unknown outcomes, repeated requests, queued requests and steps without progress.

use std::time::Duration;

use serde_json::json;
use serde_json::value::RawValue;
use synod_saga::STUCK_AFTER;
use synod_sagas::{Begin, Decision, SagaError, What};
use tokio::time::{Instant, sleep};

use crate::world::{CHECKOUT, World, outline};

/// Restarts the daemon while the pivot of `checkout.7` is in flight.
async fn interrupted_pivot() -> World {
    let mut world = World::new(CHECKOUT).await;
    world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    let _in_flight = world.asks("/parcels").await;
    let rest = world.crash().await;
    sleep(Duration::from_secs(10)).await;
    World::over(rest, CHECKOUT).await
}

#[tokio::test(start_paused = true)]
async fn pivot_refused_after_an_unanswered_attempt_is_retried() {
    let mut world = interrupted_pivot().await;
    world.asks("/parcels").await.answer(409, "being processed");
    world.serve(&["/parcels"]).await;
    assert_eq!(world.end("checkout.7").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn final_refusal_of_the_pivot_needs_no_operator() {
    let mut world = interrupted_pivot().await;
    world.asks("/parcels").await.answer(409, r#"{"final":false}"#);
    world.asks("/parcels").await.answer(422, r#"{"detail":"no address","final":true}"#);
    world.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(world.end("checkout.7").await["state"], "undone");
}

#[tokio::test(start_paused = true)]
async fn operator_confirms_a_lasting_refusal_of_the_pivot() {
    let mut world = interrupted_pivot().await;
    for _ in 0..STUCK_AFTER {
        let request = world.asks("/parcels").await;
        world.decide("checkout.7", Decision::Undo).await.unwrap_err();
        request.answer(422, "no such address");
    }
    sleep(Duration::from_secs(3600)).await;
    world.is_quiet().await;
    let why = world.show("checkout.7").await["why"].to_string();
    assert!(why.contains("an earlier attempt may have succeeded"), "{why}");
    world.decide("checkout.7", Decision::Undo).await.unwrap();
    world.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(
        outline(&world.end("checkout.7").await),
        "undone: reserve=undone pay=undone ship=refused"
    );
}

#[tokio::test(start_paused = true)]
async fn queued_requests_are_dropped_when_no_longer_needed() {
    let short = CHECKOUT.replace("checkout]", "short]\ndeadline = '30s'");
    let mut world = World::new(&format!("{CHECKOUT}\n{short}")).await;
    let mut in_flight = Vec::new();
    for key in 0..256 {
        world.begin("checkout", &key.to_string(), json!(1)).await.unwrap();
        in_flight.push(world.asks("/reservations").await);
    }
    world.begin("short", "late", json!(1)).await.unwrap();
    for key in ["given-up", "undone", "skipped", "wanted"] {
        world.begin("checkout", key, json!(1)).await.unwrap();
    }
    world.is_quiet().await;
    world.decide("checkout.given-up", Decision::GiveUp).await.unwrap();
    world.decide("checkout.undone", Decision::Undo).await.unwrap();
    world.decide("checkout.skipped", Decision::Skip { step: None }).await.unwrap();
    let _charge = world.asks("/charges").await;
    world.is_quiet().await;
    in_flight.into_iter().for_each(|request| request.answer(422, ""));
    let next = world.asks("/reservations").await;
    assert_eq!(next.header("synod-saga"), "checkout.wanted");
    world.is_quiet().await;
    for id in ["checkout.undone", "short.late"] {
        assert_eq!(world.stands(id).await, "undone: reserve=waiting pay=waiting ship=waiting");
    }
}

#[tokio::test(start_paused = true)]
async fn undo_in_progress_for_longer_than_the_deadline_is_stuck_and_retried() {
    let mut world = World::new(&CHECKOUT.replace("steps", "deadline = '5s'\nsteps")).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    world.asks("/charges").await.answer(402, "");
    let start = Instant::now();
    for (seconds, state) in [(3, "running"), (8, "stuck")] {
        while start.elapsed() < Duration::from_secs(seconds) {
            world.asks("/reservations/undo").await.answer(425, "");
        }
        assert_eq!(world.show(&id).await["state"], state);
    }
    world.serve(&["/reservations/undo"]).await;
    world.end(&id).await;
    assert_eq!(world.kinds().await, ["synod.saga.stuck", "synod.saga.undone"]);
}

#[tokio::test(start_paused = true)]
async fn repeated_decision_without_a_step_changes_nothing() {
    let lines =
        "[saga.ask]\nsteps = [{ name = 'a', approval = 'A?' }, { name = 'b', approval = 'B?' }]";
    let mut world = World::new(lines).await;
    let approve = |step| Decision::Approve { step, answer: None };
    for (key, decision) in [("approved", approve(None)), ("skipped", Decision::Skip { step: None })]
    {
        let id = world.begin("ask", key, json!(1)).await.unwrap();
        world.is_quiet().await;
        world.decide(&id, decision.clone()).await.unwrap();
        world.is_quiet().await;
        let error = world.decide(&id, decision).await.unwrap_err().to_string();
        assert!(error.contains(&format!("already {key} step a")), "{error}");
        world.decide(&id, approve(Some("b".into()))).await.unwrap();
        assert_eq!(world.end(&id).await["state"], "done");
    }
}

#[tokio::test(start_paused = true)]
async fn inputs_are_compared_by_value_with_exact_numbers() {
    let mut world = World::new(CHECKOUT).await;
    let (sagas, keyspace) = (world.sagas.clone(), world.keyspace().await);
    let begin = |input: &str| {
        let (what, key) = (What::Named("checkout".into()), Some("7".into()));
        let input = RawValue::from_string(input.into()).unwrap();
        sagas.begin("shop", keyspace, Begin { what, key, input })
    };
    let check = async || {
        begin(r#"{"to":"ann","wei":100000000000000000001}"#).await.unwrap();
        begin(r#"{ "wei": 100000000000000000001, "to": "ann" }"#).await.unwrap();
        let other = begin(r#"{"to":"ann","wei":100000000000000000002}"#).await;
        assert!(matches!(other, Err(SagaError::Reused { .. })), "{other:?}");
    };
    check().await;
    world.serve(&["/reservations", "/charges", "/parcels"]).await;
    world.end("checkout.7").await;
    check().await;
}

#[tokio::test(start_paused = true)]
async fn approval_long_after_the_previous_one_needs_no_step() {
    let lines =
        "[saga.a]\nsteps = [{ name = 'one', approval = '?' }, { name = 'two', approval = '?' }]";
    let world = World::new(lines).await;
    let id = world.begin("a", "1", json!(1)).await.unwrap();
    for seconds in [1, 400] {
        sleep(Duration::from_secs(seconds)).await;
        world.decide(&id, Decision::Approve { step: None, answer: None }).await.unwrap();
    }
    assert_eq!(world.end(&id).await["state"], "done");
}
