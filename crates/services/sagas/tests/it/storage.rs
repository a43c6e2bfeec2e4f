//! What sagas leave in the store, and a store that fails.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synod_caller::CallOutcome;
use synod_sagas::Decision;
use synod_store::{Bytes, Op, Put, Txn};
use synod_testkit::{Availability, FaultyStore};
use tokio::time::sleep;

use crate::world::{CHECKOUT, World, outline};

const NESTED: &str = "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]\n\
    [saga.buy]\nsteps = [{ name = 'hold', saga = 'hold' }, { name = 'pay', call = 'payment:/pay' }]";

#[tokio::test(start_paused = true)]
async fn s22_a_store_that_fails_for_a_while_stops_no_saga() {
    for availability in [Availability::Unreachable, Availability::ResponsesLost] {
        let store = FaultyStore::in_memory();
        let lines = format!("{CHECKOUT}\n{NESTED}");
        let mut world = World::on(Arc::clone(&store) as _, &lines).await;
        let id = world.begin("checkout", "7", json!(1)).await.unwrap();
        world.serve(&["/reservations"]).await;
        let charge = world.asks("/charges").await;
        let nested = world.begin("buy", "1", json!(1)).await.unwrap();
        let take = world.asks("/take").await;
        let (sagas, keyspace, waited) = (world.sagas.clone(), world.keyspace().await, id.clone());
        let wait = Duration::from_secs(3600);
        let waits = tokio::spawn(async move { sagas.wait(keyspace, &waited, wait).await });

        store.set_availability(availability);
        charge.answer(500, "");
        take.answer(200, "");
        sleep(Duration::from_secs(5)).await;
        store.set_availability(Availability::Available);

        // Each goes on at its own pace.
        for _ in 0..3 {
            let asked = world.next().await;
            assert!(["/charges", "/parcels", "/pay"].contains(&&*asked.to.path));
            if asked.to.path == "/charges" {
                assert_eq!(asked.header("synod-attempt"), "2", "{availability:?}: one has failed");
            }
            asked.answer(200, "");
        }
        let end = world.end(&id).await;
        assert_eq!(outline(&end), "done: reserve=done pay=done ship=done", "{availability:?}");
        assert_eq!(end["steps"][1]["attempts"], 2, "{availability:?}");
        assert_eq!(
            outline(&world.end(&nested).await),
            "done: hold=done pay=done",
            "{availability:?}"
        );
        waits.await.unwrap().expect("who waits does so while the store fails");
    }
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_gets_stuck_while_the_store_fails_is_shown_and_told_of_once() {
    for availability in [Availability::Unreachable, Availability::ResponsesLost] {
        let store = FaultyStore::in_memory();
        let mut world = World::on(Arc::clone(&store) as _, CHECKOUT).await;
        let id = world.begin("checkout", "7", json!(1)).await.unwrap();
        world.serve(&["/reservations", "/charges"]).await;
        world.asks("/parcels").await.answer(400, "");
        let refund = world.asks("/refunds").await;
        store.set_availability(availability);
        refund.answer(409, "");
        sleep(Duration::from_secs(5)).await;
        store.set_availability(Availability::Available);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(world.list(Some("stuck")).await, ["checkout.7 stuck"], "{availability:?}");
        assert_eq!(world.kinds().await, ["synod.saga.stuck"], "{availability:?}");
        assert_eq!(world.stream("7").await, Vec::<String>::new(), "that one is the app's");
        world.decide(&id, Decision::Skip { step: None }).await.unwrap();
        world.serve(&["/reservations/undo"]).await;
        assert_eq!(world.end(&id).await["state"], "undone");
        assert_eq!(world.keys().await, Vec::<String>::new(), "{availability:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn s24_a_saga_that_has_ended_leaves_no_key() {
    let mut world = World::new(&format!("{CHECKOUT}\n{NESTED}")).await;
    let done = world.begin("checkout", "done", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges", "/parcels"]).await;
    let undone = world.begin("checkout", "undone", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    world.asks("/charges").await.answer(402, "");
    world.serve(&["/reservations/undo"]).await;
    let nested = world.begin("buy", "1", json!(1)).await.unwrap();
    world.serve(&["/take"]).await;
    world.asks("/pay").await.answer(402, "");
    world.serve(&["/put"]).await;
    world.end(&nested).await;
    let given_up = world.begin("checkout", "given-up", json!(1)).await.unwrap();
    for _ in 0..20 {
        let reason = "no instance of stock is ready".to_owned();
        world.asks("/reservations").await.reply(CallOutcome::Unavailable { reason });
    }
    assert_eq!(world.keys().await, ["sagas/checkout.given-up", "stuck/checkout.given-up"]);
    world.decide(&given_up, Decision::GiveUp).await.unwrap();
    for id in [done, undone, given_up] {
        world.end(&id).await;
    }
    assert_eq!(world.keys().await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_goes_on_in_the_next_daemon_and_so_does_who_began_it() {
    let mut world = World::new(NESTED).await;
    let id = world.begin("buy", "1", json!(1)).await.unwrap();
    drop(world.asks("/take").await);
    let mut world = World::over(world.crash().await, NESTED).await;
    world.serve(&["/take"]).await;
    let pay = world.asks("/pay").await;
    assert_eq!(pay.body()["steps"]["hold"], json!({ "take": { "did": "/take" } }));
    drop(pay);
    let mut world = World::over(world.crash().await, NESTED).await;
    world.asks("/pay").await.answer(402, "");
    drop(world.asks("/put").await);
    let mut world = World::over(world.crash().await, NESTED).await;
    world.serve(&["/put"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: hold=undone pay=unknown");
}

#[tokio::test(start_paused = true)]
async fn a_saga_stores_its_responses_and_finishes_in_a_full_app() {
    let mut world = World::new(CHECKOUT).await;
    let last = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    let ship = world.asks("/parcels").await;
    let first = world.begin("checkout", "8", json!(1)).await.unwrap();
    let reserve = world.asks("/reservations").await;
    let keyspace = world.keyspace().await;
    let put = |key: String, value: &Bytes| {
        Txn::new(vec![Op::Put(Put::new(keyspace, key, value.clone()))])
    };
    for len in [4 << 20, 64 << 10, 1 << 10, 1] {
        let (value, mut count) = (Bytes::from(vec![7; len]), 0);
        while world.store.txn(put(format!("full/{len}/{count}"), &value)).await.is_ok() {
            count += 1;
        }
    }
    // An end takes no room.
    ship.answer(200, "");
    assert_eq!(world.end(&last).await["state"], "done");
    reserve.answer(200, &format!("{:?}", "a".repeat(5000)));
    world.serve(&["/charges", "/parcels"]).await;
    assert_eq!(world.end(&first).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn events_that_do_not_fit_into_one_write_are_published_by_several() {
    let step = |nth: u32| format!("{{ name = 's{nth}', publish = 'part.{nth}' }}");
    let steps = (0..20).map(step).collect::<Vec<_>>().join(", ");
    let lines = format!("[saga.long]\nsteps = [{steps}]");
    let store = FaultyStore::in_memory();
    // The limit of a real member.
    store.limit_appended_bytes(8 << 20);
    let mut world = World::on(store, &lines).await;
    let id = world.begin("long", "1", json!("a".repeat(450_000))).await.unwrap();
    world.is_quiet().await;
    assert_eq!(world.show(&id).await["state"], "done");
    assert_eq!(world.stream("1").await, Vec::from_iter((0..20).map(|nth| format!("part.{nth}"))));
}

/// One that has no definitions of the sagas that it begins.
const BARE: &str = r#"{"saga":{"name":"buy","deadline_ms":600000,"steps":[
    {"name":"hold","action":{"saga":"hold"},"retry_ms":[200,30000],"timeout_ms":30000}]},
    "input":1,"begun_ms":1700000000000,"from":0,
    "steps":[{"stage":"running","since_ms":1700000000000,"told":{"begun_ms":1700000000000}}]}"#;

async fn with_bare(lines: &str) -> World {
    let world = World::new(lines).await;
    let put = Put::new(world.keyspace().await, "sagas/buy.1", BARE);
    world.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    world
}

#[tokio::test(start_paused = true)]
async fn a_record_without_nested_definitions_takes_them_from_the_manifest() {
    let mut world = with_bare(NESTED).await;
    world.serve(&["/take"]).await;
    assert_eq!(outline(&world.end("buy.1").await), "done: hold=done");
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_that_never_began_is_undone_and_does_not_begin() {
    let mut world = with_bare("").await;
    world.is_quiet().await;
    let reason = world.show("buy.1").await["steps"][0]["reason"].to_string();
    assert!(reason.contains("has no saga"), "{reason}");
    world.decide("buy.1", Decision::Undo).await.unwrap();
    assert_eq!(outline(&world.end("buy.1").await), "undone: hold=undone");
    let mut world = World::over(world.crash().await, NESTED).await;
    world.is_quiet().await;
    assert_eq!(world.stands("buy.1,hold").await, "undone:");
}
