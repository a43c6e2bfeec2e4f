//! Sagas that are steps of others.

use serde_json::json;
use serde_json::value::RawValue;
use synod_sagas::Decision;

use crate::world::{World, outline};

const PAST: &str = "[saga.kid]\nsteps = [{ name = 'bill', call = 'payment:/bill' }]\n\
    [saga.top]\nsteps = [{ name = 'ship', call = 'shipping:/ship', pivot = true },\n\
    { name = 'kid', saga = 'kid' }]";
const BEFORE: &str = "[saga.kid]\nsteps = [{ name = 'pay', call = 'payment:/pay', undo = 'payment:/refund' },\n\
    { name = 'boss', approval = 'May we?' }]\n\
    [saga.top]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' },\n\
    { name = 'kid', saga = 'kid' }]";

fn retry(input: &str) -> Decision {
    Decision::Retry { step: None, input: Some(RawValue::from_string(input.into()).unwrap()) }
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_that_was_undone_past_the_pivot_begins_anew_when_it_is_retried() {
    let mut world = World::new(PAST).await;
    let id = world.begin("top", "1", json!(1)).await.unwrap();
    world.serve(&["/ship"]).await;
    world.asks("/bill").await.answer(409, "");
    for (round, status) in [(2, 409), (3, 200)] {
        world.is_quiet().await;
        assert_eq!(world.stands(&id).await, "stuck: ship=done kid=running");
        world.decide(&id, retry(&round.to_string())).await.unwrap();
        let bill = world.asks("/bill").await;
        assert_eq!(bill.header("idempotency-key"), format!("top.1,kid~{round}/bill"));
        assert_eq!(bill.body()["input"], round);
        bill.answer(status, "");
    }
    let end = world.end(&id).await;
    assert_eq!(outline(&end), "done: ship=done kid=done");
    assert_eq!(end["steps"][1]["saga"], "top.1,kid~3");
}

#[tokio::test(start_paused = true)]
async fn a_parent_names_the_saga_that_it_waits_for_and_passes_a_retry_on() {
    let lines = PAST.replace(
        "{ name = 'bill',",
        "{ name = 'ask', call = 'payment:/ask', pivot = true }, { name = 'bill',",
    );
    let mut world = World::new(&lines).await;
    let id = world.begin("top", "1", json!(1)).await.unwrap();
    world.serve(&["/ship", "/ask"]).await;
    world.asks("/bill").await.answer(402, "");
    world.is_quiet().await;
    let why = world.show(&id).await["why"].clone();
    world.decide(&id, retry("2")).await.unwrap();
    let bill = world.asks("/bill").await;
    assert_eq!((bill.header("synod-saga"), &bill.body()["input"]), ("top.1,kid", &json!(2)));
    bill.answer(200, "");
    assert_eq!(world.end(&id).await["state"], "done");
    assert_eq!(why, "kid waits for saga top.1,kid");
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_that_is_given_up_holds_its_parent() {
    let mut world = World::new(BEFORE).await;
    let id = world.begin("top", "1", json!(1)).await.unwrap();
    world.serve(&["/take", "/pay"]).await;
    world.is_quiet().await;
    world.decide("top.1,kid", Decision::GiveUp).await.unwrap();
    world.is_quiet().await;
    let why = "kid waits for a decision: saga top.1,kid was given up, and what it did stands";
    assert_eq!(world.show(&id).await["why"], why);
    let error = world.decide(&id, retry("1")).await.unwrap_err().to_string();
    assert!(error.starts_with("saga top.1,kid was given up"), "{error}");
    world.decide(&id, Decision::Undo).await.unwrap();
    // Given up once more, while it is undone.
    world.asks("/refund").await.answer(409, "");
    world.is_quiet().await;
    world.decide("top.1,kid", Decision::GiveUp).await.unwrap();
    world.is_quiet().await;
    assert_eq!(world.stands(&id).await, "stuck: take=undoing kid=undoing");
    world.decide(&id, Decision::Retry { step: None, input: None }).await.unwrap();
    world.serve(&["/refund", "/put"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: take=undone kid=undone");
}

#[tokio::test(start_paused = true)]
async fn s14_a_saga_keeps_the_definitions_of_those_that_it_will_begin() {
    let lines = "[saga.leaf]\nsteps = [{ name = 'bill', call = 'payment:/bill' }]\n\
        [saga.kid]\nsteps = [{ name = 'leaf', saga = 'leaf' }]\n\
        [saga.top]\nsteps = [{ name = 'ship', call = 'shipping:/ship' }, { name = 'kid', saga = 'kid' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("top", "1", json!(1)).await.unwrap();
    let _ship = world.asks("/ship").await;
    let mut world = World::over(world.crash().await, &lines.replace("/bill", "/other")).await;
    world.asks("/ship").await.answer(500, "");
    world.serve(&["/ship", "/bill"]).await;
    assert_eq!(world.end(&id).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_that_is_done_is_not_undone_below_its_parent() {
    let lines = BEFORE.replace("'kid' }]", "'kid' }, { name = 'nap', sleep = '5m' }]");
    let mut world = World::new(&lines).await;
    let id = world.begin("top", "1", json!(1)).await.unwrap();
    world.serve(&["/take", "/pay"]).await;
    world.is_quiet().await;
    assert_eq!(world.show(&id).await["deadline_ms"], 1_700_000_600_000_u64);
    let approve = Decision::Approve { step: None, answer: None };
    let error = world.decide(&id, approve.clone()).await.unwrap_err().to_string();
    assert!(error.ends_with("it waits for saga top.1,kid"), "{error}");
    world.decide("top.1,kid", approve).await.unwrap();
    world.end("top.1,kid").await;
    let error = world.decide("top.1,kid", Decision::Undo).await.unwrap_err().to_string();
    assert_eq!(error, "saga top.1 stands on what saga top.1,kid did: undo that one");
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_does_not_begin_anew_while_a_step_of_it_stands() {
    let leaf = "[saga.leaf]\nsteps = [{ name = 'charge', call = 'payment:/charge' }]";
    for (first, paths, standing) in [
        ("call = 'payment:/charge'", &["/ship", "/charge"][..], "first of saga top.1,kid"),
        ("publish = 'order.paid'", &["/ship"], "first of saga top.1,kid"),
        ("saga = 'leaf'", &["/ship", "/charge"], "charge of saga top.1,kid,first"),
    ] {
        let steps = format!("{{ name = 'first', {first} }}, {{ name = 'bill',");
        let lines = format!("{leaf}\n{}", PAST.replace("{ name = 'bill',", &steps));
        let mut world = World::new(&lines).await;
        let id = world.begin("top", "1", json!(1)).await.unwrap();
        world.serve(paths).await;
        world.asks("/bill").await.answer(409, "");
        world.is_quiet().await;
        let error = world.decide(&id, retry("2")).await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("step {standing} has no undo")), "{error}");
        assert!(error.ends_with("skip the step kid"), "{error}");
        world.is_quiet().await;
        world.decide(&id, Decision::Skip { step: None }).await.unwrap();
        assert_eq!(outline(&world.end(&id).await), "done: ship=done kid=skipped");
    }
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_is_undone_alone_when_its_parent_cannot_be() {
    let lines = PAST.replace("'payment:/bill'", "'payment:/bill', undo = 'payment:/void'");
    let mut world = World::new(&lines).await;
    let id = world.begin("top", "1", json!(1)).await.unwrap();
    world.serve(&["/ship", "/bill"]).await;
    world.end(&id).await;
    world.decide(&id, Decision::Undo).await.unwrap_err();
    world.decide("top.1,kid", Decision::Undo).await.unwrap();
    world.serve(&["/void"]).await;
    assert_eq!(outline(&world.end("top.1,kid").await), "undone: bill=undone");
    assert_eq!(world.stands(&id).await, "done: ship=done kid=done");
}
