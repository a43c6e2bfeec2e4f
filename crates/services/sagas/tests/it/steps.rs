//! What steps do, and what services are told.

use std::time::Duration;

use serde_json::json;
use synod_events::CloudEvent;
use synod_sagas::{SagaError, What};
use synod_store::{Consistency, Position, RecordSelector, RecordsRequest};
use tokio::time::sleep;

use crate::world::{CHECKOUT, World, outline};

#[tokio::test(start_paused = true)]
async fn services_get_the_input_and_the_answers_so_far() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "order-17", json!({ "total": 9 })).await.unwrap();
    assert_eq!(id, "checkout.order-17");
    let reserve = world.asks("/reservations").await;
    assert_eq!(reserve.body(), json!({ "input": { "total": 9 }, "steps": {} }));
    assert_eq!(reserve.header("synod-saga"), "checkout.order-17");
    assert_eq!((reserve.header("synod-step"), reserve.header("synod-attempt")), ("reserve", "1"));
    assert_eq!(reserve.header("idempotency-key"), "checkout.order-17/reserve");
    let first: u64 = reserve.header("synod-fence").parse().unwrap();
    reserve.answer(201, r#"{"shelf":4}"#);
    let pay = world.asks("/charges").await;
    assert_eq!(pay.body()["steps"], json!({ "reserve": { "shelf": 4 } }));
    assert!(pay.header("synod-fence").parse::<u64>().unwrap() > first);
    pay.answer(200, "paid");
    world.serve(&["/parcels"]).await;
    let view = world.end(&id).await;
    assert_eq!(outline(&view), "done: reserve=done pay=done ship=done");
    assert_eq!(view["steps"][1]["answer"], "paid");
    assert_eq!(world.list(None).await, ["checkout.order-17 done"]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_step_has_the_others_undone_in_reverse() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(null)).await.unwrap();
    world.serve(&["/reservations", "/charges"]).await;
    world.asks("/parcels").await.answer(422, r#"{"detail":"no such address"}"#);
    let refund = world.asks("/refunds").await;
    assert_eq!(refund.header("idempotency-key"), "checkout.7/pay/undo");
    assert_eq!(refund.body()["steps"]["pay"], json!({ "did": "/charges" }));
    refund.answer(200, "");
    world.serve(&["/reservations/undo"]).await;
    let view = world.end(&id).await;
    assert_eq!(outline(&view), "undone: reserve=undone pay=undone ship=refused");
    assert_eq!(view["why"], "ship was refused: answered 422: no such address");
}

#[tokio::test(start_paused = true)]
async fn s11_the_same_request_again_begins_nothing() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!({ "a": 1, "b": 2 })).await.unwrap();
    let (again, other) = tokio::join!(
        world.begin("checkout", "7", json!({ "b": 2, "a": 1 })),
        world.begin("checkout", "7", json!({ "a": 2 }))
    );
    assert_eq!(again.unwrap(), id);
    assert!(matches!(other, Err(SagaError::Reused { .. })));
    world.serve(&["/reservations", "/charges", "/parcels"]).await;
    world.end(&id).await;
    assert_eq!(world.begin("checkout", "7", json!({ "a": 1, "b": 2 })).await.unwrap(), id);
    assert!(matches!(world.begin("checkout", "7", json!(0)).await, Err(SagaError::Reused { .. })));
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_comes_whole_is_checked_like_the_manifest_s() {
    let mut world = World::new(CHECKOUT).await;
    let given = |saga| What::Given { name: "gift".into(), saga };
    let wrong = json!({ "steps": [{ "name": "pack", "call": "stok:/gifts" }] });
    let error = world.begin_what(given(wrong), "1", json!(1)).await.unwrap_err().to_string();
    let expect = "steps[0].call: there is no service \"stok\", did you mean";
    assert!(error.starts_with(expect), "{error}");
    let right = json!({ "steps": [
        { "name": "pack", "call": "stock:/gifts", "undo": null },
        { "name": "buy", "saga": "checkout", "pivot": true },
    ] });
    let id = world.begin_what(given(right), "1", json!(1)).await.unwrap();
    world.serve(&["/gifts"]).await;
    let reserve = world.asks("/reservations").await;
    assert_eq!(reserve.header("synod-saga"), "gift.1,buy");
    // Its services are asked as if it had begun by itself, and are told what was done before.
    assert_eq!(reserve.body(), json!({ "input": 1, "steps": { "pack": { "did": "/gifts" } } }));
    reserve.answer(200, "");
    world.serve(&["/charges", "/parcels"]).await;
    let ended = world.end(&id).await;
    assert_eq!(outline(&ended), "done: pack=done buy=done");
    let answer = json!({ "pay": { "did": "/charges" }, "ship": { "did": "/parcels" } });
    assert_eq!(ended["steps"][1]["answer"], answer);
}

#[tokio::test(start_paused = true)]
async fn a_nested_saga_that_was_done_is_undone_with_the_others() {
    let lines = "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]\n\
        [saga.buy]\nsteps = [{ name = 'hold', saga = 'hold' }, { name = 'pay', call = 'payment:/pay' }]";
    let mut world = World::new(lines).await;
    let id = world.begin("buy", "1", json!(1)).await.unwrap();
    world.serve(&["/take"]).await;
    world.asks("/pay").await.answer(402, "");
    world.serve(&["/put"]).await;
    assert_eq!(outline(&world.end(&id).await), "undone: hold=undone pay=refused");
    assert_eq!(world.stands("buy.1,hold").await, "undone: take=undone");
    let id = world.begin("buy", "2", json!(1)).await.unwrap();
    world.asks("/take").await.answer(410, "");
    assert_eq!(outline(&world.end(&id).await), "undone: hold=refused pay=waiting");
}

#[tokio::test(start_paused = true)]
async fn one_event_is_for_one_step_also_in_the_next_daemon() {
    let lines = "[saga.rent]\nsteps = [{ name = 'first', wait_for = 'rent.paid' },\n\
        { name = 'second', wait_for = 'rent.paid' }]";
    let world = World::new(lines).await;
    let id = world.begin("rent", "1", json!(1)).await.unwrap();
    world.publish("rent.paid", &id, json!(1)).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(world.stands(&id).await, "running: first=done second=running");
    let world = World::over(world.crash().await, lines).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(world.stands(&id).await, "running: first=done second=running");
    world.publish("rent.paid", &id, json!(2)).await;
    let ended = world.end(&id).await;
    assert_eq!(
        (&ended["steps"][0]["answer"], &ended["steps"][1]["answer"]),
        (&json!(1), &json!(2))
    );
}

#[tokio::test(start_paused = true)]
async fn s17_steps_sleep_publish_and_wait_for_events() {
    let lines = "[saga.parcel]\ndeadline = '100h'\nsteps = [\n{ name = 'rest', sleep = '1h' },\n\
        { name = 'tell', publish = 'parcel.sent' },\n\
        { name = 'there', wait_for = 'parcel.delivered' },\n\
        { name = 'bill', call = 'payment:/bill' }]";
    let world = World::new(lines).await;
    let id = world.begin("parcel", "9", json!({ "to": "Ada" })).await.unwrap();
    // It came before its time, and is not lost.
    world.publish("parcel.delivered", &id, json!({ "by": "Bo" })).await;
    world.publish("parcel.delivered", "parcel.8", json!({})).await;
    sleep(Duration::from_secs(3500)).await;
    let stands = "running: rest=running tell=waiting there=waiting bill=waiting";
    assert_eq!(world.stands(&id).await, stands);
    let mut world = World::over(world.crash().await, lines).await;
    let bill = world.asks("/bill").await;
    assert_eq!(bill.body()["steps"], json!({ "there": { "by": "Bo" } }));
    bill.answer(200, "");
    world.end(&id).await;
    let (keyspace, pick) = (world.keyspace().await, RecordSelector::After(Position::ZERO));
    let request =
        RecordsRequest { keyspace, selector: pick, bytes_max: 1 << 20, wait: Duration::ZERO };
    let found = world.store.records(request, Consistency::Linearizable).await.unwrap().records;
    let kinds: Vec<_> = found.iter().map(|one| one.record.kind.to_text_lossy()).collect();
    assert_eq!(kinds, ["parcel.delivered", "parcel.delivered", "parcel.sent", "synod.saga.done"]);
    let sent = CloudEvent::from_record(&found[2]).unwrap();
    assert_eq!(sent.subject(), Some("9"));
    assert_eq!(sent.attribute("correlationid").as_deref(), Some("parcel.9"));
}

#[tokio::test(start_paused = true)]
async fn s11_the_same_key_with_other_steps_is_refused() {
    let mut world = World::new("").await;
    let given = |call: &str| {
        let saga = json!({ "steps": [{ "name": "pack", "call": call }] });
        What::Given { name: "gift".into(), saga }
    };
    let id = world.begin_what(given("stock:/gifts"), "1", json!(1)).await.unwrap();
    for has_ended in [false, true] {
        if has_ended {
            world.serve(&["/gifts"]).await;
            world.end(&id).await;
        }
        assert_eq!(world.begin_what(given("stock:/gifts"), "1", json!(1)).await.unwrap(), id);
        let other = world.begin_what(given("stock:/other"), "1", json!(1)).await;
        assert!(matches!(other, Err(SagaError::Reused { .. })), "{other:?}");
    }
}
