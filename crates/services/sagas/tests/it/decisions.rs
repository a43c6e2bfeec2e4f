//! What people decide.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use serde_json::value::RawValue;
use synod_caller::CallOutcome;
use synod_sagas::{Decision, Which};
use synod_testkit::{FaultyStore, WritePhase};
use tokio::time::sleep;

use crate::world::{CHECKOUT, World, nth_saga_write, outline};

#[tokio::test(start_paused = true)]
async fn a_person_approves_or_refuses() {
    let lines = "[saga.refund]\nsteps = [\n\
        { name = 'check', call = 'payment:/check', undo = 'payment:/drop' },\n\
        { name = 'boss', approval = 'Refund it?' }, { name = 'pay', call = 'payment:/refund' }]";
    let mut world = World::new(lines).await;
    let (yes, no) = ("refund.1", "refund.2");
    for key in ["1", "2"] {
        world.begin("refund", key, json!(key)).await.unwrap();
        world.serve(&["/check"]).await;
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(world.show(yes).await["steps"][1]["action"], "approval: Refund it?");
    assert_eq!(world.show(yes).await["why"], "boss asks: Refund it?");
    let answer = Some(RawValue::from_string("{\"by\":\"Ada\"}".into()).unwrap());
    world.decide(yes, Decision::Approve { step: None, answer }).await.unwrap();
    let pay = world.asks("/refund").await;
    assert_eq!(pay.body()["steps"]["boss"], json!({ "by": "Ada" }));
    pay.answer(200, "");
    assert_eq!(outline(&world.end(yes).await), "done: check=done boss=done pay=done");
    let refuse = Decision::Refuse { step: Some("boss".into()), reason: Some("too late".into()) };
    world.decide(no, refuse).await.unwrap();
    world.serve(&["/drop"]).await;
    assert_eq!(world.end(no).await["why"], "boss was refused: too late");
    let error = world.decide(no, Decision::Skip { step: None }).await.unwrap_err();
    assert_eq!(error.to_string(), "saga refund.2 has ended: it is undone");
}

#[tokio::test(start_paused = true)]
async fn what_can_not_be_undone_waits_for_a_decision() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    world.asks("/parcels").await.answer(400, "");
    world.asks("/refunds").await.answer(409, "no such charge");
    world.is_quiet().await;
    let view = world.show(&id).await;
    let why = "undoing pay was refused, and waits for a decision: answered 409: no such charge";
    assert_eq!((&view["state"], &view["why"]), (&json!("stuck"), &json!(why)));
    let input = Some(RawValue::from_string("2".into()).unwrap());
    world.decide(&id, Decision::Retry { step: None, input }).await.unwrap();
    let refund = world.asks("/refunds").await;
    assert_eq!(refund.body()["input"], 2);
    refund.answer(409, "");
    world.is_quiet().await;
    world.decide(&id, Decision::Skip { step: None }).await.unwrap();
    world.serve(&["/reservations/undo"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: reserve=undone pay=skipped ship=refused");
}

#[tokio::test(start_paused = true)]
async fn a_saga_is_undone_on_request_unless_its_pivot_may_be_done() {
    let mut world = World::new(CHECKOUT).await;
    let early = world.begin("checkout", "7", json!(1)).await.unwrap();
    let reserve = world.asks("/reservations").await;
    world.decide(&early, Decision::Undo).await.unwrap();
    world.is_quiet().await;
    reserve.answer(200, "");
    world.serve(&["/reservations/undo"]).await;
    assert_eq!(world.end(&early).await["why"], "somebody had it undone");
    let late = world.begin("checkout", "8", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    let ship = world.asks("/parcels").await;
    let error = world.decide(&late, Decision::Undo).await.unwrap_err().to_string();
    assert!(error.contains("can only go forward"), "{error}");
    ship.answer(200, "");
    assert_eq!(world.end(&late).await["state"], "done");
    let error = world.decide(&late, Decision::Undo).await.unwrap_err().to_string();
    assert!(error.contains("can't be undone"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_saga_without_a_pivot_is_undone_also_when_it_was_done() {
    let lines =
        "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("hold", "1", json!({ "n": 1 })).await.unwrap();
    world.serve(&["/take"]).await;
    assert_eq!(world.end(&id).await["state"], "done");
    world.decide(&id, Decision::Undo).await.unwrap();
    let put = world.asks("/put").await;
    assert_eq!(put.body(), json!({ "input": { "n": 1 }, "steps": { "take": { "did": "/take" } } }));
    put.answer(200, "");
    assert_eq!(outline(&world.end(&id).await), "undone: take=undone");
    // Ended it has, twice.
    assert_eq!(world.begin("hold", "1", json!({ "n": 1 })).await.unwrap(), id);
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_is_given_up_ends_as_it_is() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    world.asks("/charges").await.answer(500, "");
    sleep(Duration::from_millis(50)).await;
    world.decide(&id, Decision::GiveUp).await.unwrap();
    assert_eq!(outline(&world.end(&id).await), "given-up: reserve=done pay=skipped ship=waiting");
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn what_a_saga_began_is_given_up_with_it() {
    let lines = "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]\n\
        [saga.buy]\nsteps = [{ name = 'hold', saga = 'hold' }, { name = 'pay', call = 'payment:/pay' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("buy", "1", json!(1)).await.unwrap();
    world.asks("/take").await.answer(500, "");
    sleep(Duration::from_millis(50)).await;
    world.decide(&id, Decision::GiveUp).await.unwrap();
    assert_eq!(outline(&world.end(&id).await), "given-up: hold=skipped pay=waiting");
    assert_eq!(outline(&world.end("buy.1,hold").await), "given-up: take=skipped");
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn a_skipped_step_that_may_have_been_done_is_undone_with_the_others() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    world.asks("/charges").await.answer(500, "");
    sleep(Duration::from_millis(50)).await;
    world.decide(&id, Decision::Skip { step: None }).await.unwrap();
    let ship = world.asks("/parcels").await;
    // Another daemon knows it too.
    drop(ship);
    let mut world = World::over(world.crash().await, CHECKOUT).await;
    // The first attempt had no response, so the operator must confirm the refusal.
    while let Some(ship) = world.soon().await {
        ship.answer(400, "");
    }
    world.decide(&id, Decision::Undo).await.unwrap();
    world.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: reserve=undone pay=undone ship=refused");
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_was_given_up_can_be_undone_with_what_may_have_been_done() {
    let lines =
        "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("hold", "1", json!(1)).await.unwrap();
    world.asks("/take").await.answer(500, "");
    sleep(Duration::from_millis(50)).await;
    world.decide(&id, Decision::GiveUp).await.unwrap();
    assert_eq!(outline(&world.end(&id).await), "given-up: take=skipped");
    world.decide(&id, Decision::Undo).await.unwrap();
    assert_eq!(world.show(&id).await["state"], "running", "nobody has undone it yet");
    world.serve(&["/put"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: take=undone");
}

#[tokio::test(start_paused = true)]
async fn the_request_that_began_a_saga_finds_it_also_when_its_input_was_changed() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.asks("/reservations").await.answer(500, "");
    sleep(Duration::from_millis(50)).await;
    let retry = |input: String| {
        let input = Some(RawValue::from_string(input).unwrap());
        Decision::Retry { step: None, input }
    };
    let error = world.decide(&id, retry(format!("\"{}\"", "a".repeat(600_000)))).await;
    assert!(error.unwrap_err().to_string().starts_with("the input has 600002 bytes"));
    for input in ["2", "3"] {
        world.decide(&id, retry(input.into())).await.unwrap();
        assert_eq!(world.begin("checkout", "7", json!(1)).await.unwrap(), id);
    }
    assert!(world.begin("checkout", "7", json!(2)).await.is_err());
    while world.asks("/reservations").await.body()["input"] != 3 {}
    world.serve(&["/reservations", "/charges", "/parcels"]).await;
    assert_eq!(world.end(&id).await["input"], 3);
    assert_eq!(world.begin("checkout", "7", json!(1)).await.unwrap(), id);
}

#[tokio::test(start_paused = true)]
async fn stuck_sagas_are_found_by_name_and_listed_once() {
    let lines = "[saga.a]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' },\n\
        { name = 'pay', call = 'payment:/pay' }]\n\
        [saga.b]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' },\n\
        { name = 'pay', call = 'payment:/pay' }]";
    let mut world = World::new(lines).await;
    for saga in ["a", "b"] {
        world.begin(saga, "1", json!(1)).await.unwrap();
        world.serve(&["/take"]).await;
        world.asks("/pay").await.answer(402, "");
        world.asks("/put").await.answer(409, "");
    }
    world.is_quiet().await;
    let which = Which { state: None, saga: Some("b".into()), limit: 1 };
    let found = world.sagas.list(world.keyspace().await, &which).await.unwrap();
    assert!(found[0].get().starts_with(r#"{"id":"b.1","state":"stuck""#), "{found:?}");
    world.decide("a.1", Decision::Retry { step: None, input: None }).await.unwrap();
    // Nobody has told the store yet that it is not stuck any more.
    assert_eq!(world.keys().await[2..], ["stuck/a.1", "stuck/b.1"]);
    assert_eq!(world.list(None).await, ["b.1 stuck", "a.1 running"]);
}

#[tokio::test(start_paused = true)]
async fn a_decision_does_not_make_a_request_on_its_way_forgotten() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world
        .asks("/reservations")
        .await
        .reply(CallOutcome::Unavailable { reason: "it is away".into() });
    let reserve = world.asks("/reservations").await;
    world.decide(&id, Decision::Undo).await.unwrap();
    world.is_quiet().await;
    reserve.answer(200, "");
    world.serve(&["/reservations/undo"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: reserve=undone pay=waiting ship=waiting");
}

#[tokio::test(start_paused = true)]
async fn a_decision_that_overtakes_a_write_loses_no_event_and_doubles_none() {
    let lines = "[saga.rent]\nsteps = [{ name = 'boss', approval = 'May we?' },\n\
        { name = 'ask', call = 'payment:/ask', after = [] }, { name = 'tell', publish = 'rent.due' },\n\
        { name = 'paid', wait_for = 'rent.paid' }]";
    let store = FaultyStore::in_memory();
    let mut world = World::on(Arc::clone(&store) as _, lines).await;
    let id = world.begin("rent", "1", json!(1)).await.unwrap();
    let ask = world.asks("/ask").await;
    world.publish("rent.paid", &id, json!(5)).await;
    world.is_quiet().await;
    let trap = store.hold_txn(WritePhase::Before, nth_saga_write(0));
    ask.answer(200, "");
    let held = trap.await.unwrap();
    world.decide(&id, Decision::Approve { step: None, answer: None }).await.unwrap();
    held.resume();
    let end = world.end(&id).await;
    assert_eq!(outline(&end), "done: boss=done ask=done tell=done paid=done");
    assert_eq!((&end["steps"][2]["attempts"], &end["steps"][3]["answer"]), (&json!(1), &json!(5)));
    assert_eq!(world.kinds().await, ["rent.paid", "rent.due", "synod.saga.done"]);
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_was_given_up_after_a_refused_pivot_can_be_undone() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    world.asks("/parcels").await.answer(400, "");
    world.asks("/refunds").await.answer(409, "");
    world.is_quiet().await;
    world.decide(&id, Decision::GiveUp).await.unwrap();
    assert_eq!(world.end(&id).await["state"], "given-up");
    world.decide(&id, Decision::Undo).await.unwrap();
    world.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: reserve=undone pay=undone ship=refused");
}

#[tokio::test(start_paused = true)]
async fn a_saga_is_given_up_and_undone_while_nobody_drives_it() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    let _charge = world.asks("/charges").await;
    let (sagas, keyspace) = (world.sagas.clone(), world.keyspace().await);
    let rest = world.crash().await;
    for decision in [Decision::GiveUp, Decision::Undo] {
        sagas.decide(keyspace, &id, &decision).await.unwrap();
    }
    let mut world = World::over(rest, CHECKOUT).await;
    world.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(world.end(&id).await["state"], "undone");
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_has_ended_twice_is_listed_once_as_it_stands() {
    let lines =
        "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("hold", "1", json!(1)).await.unwrap();
    world.serve(&["/take"]).await;
    world.end(&id).await;
    world.decide(&id, Decision::Undo).await.unwrap();
    let put = world.asks("/put").await;
    assert_eq!(world.list(None).await, ["hold.1 running"]);
    assert_eq!(world.list(Some("done")).await, Vec::<String>::new());
    put.answer(200, "");
    world.end(&id).await;
    assert_eq!(world.list(None).await, ["hold.1 undone"]);
    assert_eq!(world.list(Some("done")).await, Vec::<String>::new());
    world.begin("hold", "2", json!(1)).await.unwrap();
    let which = Which { state: None, saga: None, limit: 1 };
    assert_eq!(world.sagas.list(world.keyspace().await, &which).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_a_refusal_of_a_person_makes_stuck_raises_the_alarm() {
    let lines = "[saga.send]\nsteps = [{ name = 'ship', call = 'shipping:/ship', pivot = true },\n\
        { name = 'boss', approval = 'Is it there?' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("send", "1", json!(1)).await.unwrap();
    world.serve(&["/ship"]).await;
    for alarms in 1..=2 {
        world.is_quiet().await;
        world.decide(&id, Decision::Refuse { step: None, reason: None }).await.unwrap();
        world.is_quiet().await;
        assert_eq!(world.list(Some("stuck")).await, ["send.1 stuck"]);
        assert_eq!(world.kinds().await, vec!["synod.saga.stuck"; alarms]);
        world.decide(&id, Decision::Retry { step: None, input: None }).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_is_renewed_asks_where_the_mended_manifest_says() {
    let mut world = World::new(&CHECKOUT.replace("/refunds", "/typo")).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    world.asks("/parcels").await.answer(400, "");
    world.asks("/typo").await.answer(404, "");
    world.is_quiet().await;
    let mut world = World::over(world.crash().await, CHECKOUT).await;
    world.is_quiet().await;
    world.sagas.renew("shop", world.keyspace().await, &id).await.unwrap();
    world.decide(&id, Decision::Retry { step: None, input: None }).await.unwrap();
    world.serve(&["/refunds", "/reservations/undo"]).await;
    assert_eq!(world.end(&id).await["state"], "undone");
}

#[tokio::test(start_paused = true)]
async fn an_undo_that_somebody_skipped_is_not_sent_after_giving_up() {
    for has_ended in [true, false] {
        let mut world = World::new(CHECKOUT).await;
        let id = world.begin("checkout", "7", json!(1)).await.unwrap();
        world.serve(&["/reservations", "/charges"]).await;
        world.asks("/parcels").await.answer(400, "");
        world.asks("/refunds").await.answer(409, "");
        world.is_quiet().await;
        world.decide(&id, Decision::Skip { step: Some("pay".into()) }).await.unwrap();
        world.asks("/reservations/undo").await.answer(409, "");
        world.is_quiet().await;
        if has_ended {
            world.decide(&id, Decision::GiveUp).await.unwrap();
            world.end(&id).await;
        }
        let (sagas, keyspace) = (world.sagas.clone(), world.keyspace().await);
        let rest = world.crash().await;
        if !has_ended {
            sagas.decide(keyspace, &id, &Decision::GiveUp).await.unwrap();
        }
        sagas.decide(keyspace, &id, &Decision::Undo).await.unwrap();
        let mut world = World::over(rest, CHECKOUT).await;
        world.serve(&["/reservations/undo"]).await;
        let end = outline(&world.end(&id).await);
        assert_eq!(end, "undone: reserve=undone pay=skipped ship=refused");
    }
}
