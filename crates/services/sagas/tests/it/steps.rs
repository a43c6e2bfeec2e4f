//! Step kinds, and the requests that services receive.
//!
//! Test name prefixes such as `s11` number failures known from other saga engines; see `main.rs`.

use std::time::Duration;

use serde_json::json;
use synod_events::CloudEvent;
use synod_sagas::{DefinitionSource, SagaError};
use synod_store::{Consistency, Position, RecordSelector, RecordsRequest};
use tokio::time::sleep;

use crate::test_app::{CHECKOUT, SagaTestApp, summarize};

#[tokio::test(start_paused = true)]
async fn request_contains_input_and_earlier_responses() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "order-17", json!({ "total": 9 })).await.unwrap();
    assert_eq!(id, "checkout.order-17");
    let reserve = app.expect_request("/reservations").await;
    assert_eq!(reserve.body(), json!({ "input": { "total": 9 }, "steps": {} }));
    assert_eq!(reserve.header("synod-saga"), "checkout.order-17");
    assert_eq!((reserve.header("synod-step"), reserve.header("synod-attempt")), ("reserve", "1"));
    assert_eq!(reserve.header("idempotency-key"), "checkout.order-17/reserve");
    let first: u64 = reserve.header("synod-fence").parse().unwrap();
    reserve.respond(201, r#"{"shelf":4}"#);
    let pay = app.expect_request("/charges").await;
    assert_eq!(pay.body()["steps"], json!({ "reserve": { "shelf": 4 } }));
    assert!(pay.header("synod-fence").parse::<u64>().unwrap() > first);
    pay.respond(200, "paid");
    app.serve(&["/parcels"]).await;
    let view = app.wait_for_end(&id).await;
    assert_eq!(summarize(&view), "done: reserve=done pay=done ship=done");
    assert_eq!(view["steps"][1]["answer"], "paid");
    assert_eq!(app.list(None).await, ["checkout.order-17 done"]);
}

#[tokio::test(start_paused = true)]
async fn refused_step_undoes_earlier_steps_in_reverse() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(null)).await.unwrap();
    app.serve(&["/reservations", "/charges"]).await;
    app.expect_request("/parcels").await.respond(422, r#"{"detail":"no such address"}"#);
    let refund = app.expect_request("/refunds").await;
    assert_eq!(refund.header("idempotency-key"), "checkout.7/pay/undo");
    assert_eq!(refund.body()["steps"]["pay"], json!({ "did": "/charges" }));
    refund.respond(200, "");
    app.serve(&["/reservations/undo"]).await;
    let view = app.wait_for_end(&id).await;
    assert_eq!(summarize(&view), "undone: reserve=undone pay=undone ship=refused");
    assert_eq!(view["why"], "ship was refused: answered 422: no such address");
}

#[tokio::test(start_paused = true)]
async fn s11_start_is_idempotent() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!({ "a": 1, "b": 2 })).await.unwrap();
    let (retry, other) = tokio::join!(
        app.start("checkout", "7", json!({ "b": 2, "a": 1 })),
        app.start("checkout", "7", json!({ "a": 2 }))
    );
    assert_eq!(retry.unwrap(), id);
    assert!(matches!(other, Err(SagaError::KeyReused { .. })));
    app.serve(&["/reservations", "/charges", "/parcels"]).await;
    app.wait_for_end(&id).await;
    assert_eq!(app.start("checkout", "7", json!({ "a": 1, "b": 2 })).await.unwrap(), id);
    assert!(matches!(app.start("checkout", "7", json!(0)).await, Err(SagaError::KeyReused { .. })));
    app.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn validates_and_runs_inline_definition() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let inline = |saga| DefinitionSource::Inline { name: "gift".into(), saga };
    let invalid = json!({ "steps": [{ "name": "pack", "call": "stok:/gifts" }] });
    let error = app.start_from(inline(invalid), "1", json!(1)).await.unwrap_err().to_string();
    let expected = "steps[0].call: there is no service \"stok\", did you mean";
    assert!(error.starts_with(expected), "{error}");
    let valid = json!({ "steps": [
        { "name": "pack", "call": "stock:/gifts", "undo": null },
        { "name": "buy", "saga": "checkout", "pivot": true },
    ] });
    let id = app.start_from(inline(valid), "1", json!(1)).await.unwrap();
    app.serve(&["/gifts"]).await;
    let reserve = app.expect_request("/reservations").await;
    assert_eq!(reserve.header("synod-saga"), "gift.1,buy");
    // The nested saga's steps receive the same input, plus the parent's earlier responses.
    assert_eq!(reserve.body(), json!({ "input": 1, "steps": { "pack": { "did": "/gifts" } } }));
    reserve.respond(200, "");
    app.serve(&["/charges", "/parcels"]).await;
    let ended = app.wait_for_end(&id).await;
    assert_eq!(summarize(&ended), "done: pack=done buy=done");
    let response = json!({ "pay": { "did": "/charges" }, "ship": { "did": "/parcels" } });
    assert_eq!(ended["steps"][1]["answer"], response);
}

#[tokio::test(start_paused = true)]
async fn undoes_finished_nested_saga_with_parent() {
    let manifest = "[saga.hold]\nsteps = [{ name = 'take', call = 'stock:/take', undo = 'stock:/put' }]\n\
        [saga.buy]\nsteps = [{ name = 'hold', saga = 'hold' }, { name = 'pay', call = 'payment:/pay' }]";
    let mut app = SagaTestApp::new(manifest).await;
    let id = app.start("buy", "1", json!(1)).await.unwrap();
    app.serve(&["/take"]).await;
    app.expect_request("/pay").await.respond(402, "");
    app.serve(&["/put"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "undone: hold=undone pay=refused");
    assert_eq!(app.summary("buy.1,hold").await, "undone: take=undone");
    let id = app.start("buy", "2", json!(1)).await.unwrap();
    app.expect_request("/take").await.respond(410, "");
    assert_eq!(summarize(&app.wait_for_end(&id).await), "undone: hold=refused pay=waiting");
}

#[tokio::test(start_paused = true)]
async fn event_completes_one_step_across_restarts() {
    let manifest = "[saga.rent]\nsteps = [{ name = 'first', wait_for = 'rent.paid' },\n\
        { name = 'second', wait_for = 'rent.paid' }]";
    let app = SagaTestApp::new(manifest).await;
    let id = app.start("rent", "1", json!(1)).await.unwrap();
    app.publish("rent.paid", &id, json!(1)).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(app.summary(&id).await, "running: first=done second=running");
    let app = SagaTestApp::restart(app.crash().await, manifest).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(app.summary(&id).await, "running: first=done second=running");
    app.publish("rent.paid", &id, json!(2)).await;
    let ended = app.wait_for_end(&id).await;
    assert_eq!(
        (&ended["steps"][0]["answer"], &ended["steps"][1]["answer"]),
        (&json!(1), &json!(2))
    );
}

#[tokio::test(start_paused = true)]
async fn s17_steps_sleep_publish_and_wait_for_events() {
    let manifest = "[saga.parcel]\ndeadline = '100h'\nsteps = [\n{ name = 'rest', sleep = '1h' },\n\
        { name = 'tell', publish = 'parcel.sent' },\n\
        { name = 'there', wait_for = 'parcel.delivered' },\n\
        { name = 'bill', call = 'payment:/bill' }]";
    let app = SagaTestApp::new(manifest).await;
    let id = app.start("parcel", "9", json!({ "to": "Ada" })).await.unwrap();
    // An event that arrives before its step starts is kept.
    app.publish("parcel.delivered", &id, json!({ "by": "Bo" })).await;
    app.publish("parcel.delivered", "parcel.8", json!({})).await;
    sleep(Duration::from_secs(3500)).await;
    let expected = "running: rest=running tell=waiting there=waiting bill=waiting";
    assert_eq!(app.summary(&id).await, expected);
    let mut app = SagaTestApp::restart(app.crash().await, manifest).await;
    let bill = app.expect_request("/bill").await;
    assert_eq!(bill.body()["steps"], json!({ "there": { "by": "Bo" } }));
    bill.respond(200, "");
    app.wait_for_end(&id).await;
    let (keyspace, selector) = (app.keyspace().await, RecordSelector::After(Position::ZERO));
    let request = RecordsRequest { keyspace, selector, bytes_max: 1 << 20, wait: Duration::ZERO };
    let found = app.store.records(request, Consistency::Linearizable).await.unwrap().records;
    let kinds: Vec<_> = found.iter().map(|stored| stored.record.kind.to_text_lossy()).collect();
    assert_eq!(kinds, ["parcel.delivered", "parcel.delivered", "parcel.sent", "synod.saga.done"]);
    let sent = CloudEvent::from_record(&found[2]).unwrap();
    assert_eq!(sent.subject(), Some("9"));
    assert_eq!(sent.attribute("correlationid").as_deref(), Some("parcel.9"));
}

#[tokio::test(start_paused = true)]
async fn s11_rejects_key_reuse_with_different_steps() {
    let mut app = SagaTestApp::new("").await;
    let inline = |call: &str| {
        let saga = json!({ "steps": [{ "name": "pack", "call": call }] });
        DefinitionSource::Inline { name: "gift".into(), saga }
    };
    let id = app.start_from(inline("stock:/gifts"), "1", json!(1)).await.unwrap();
    for has_ended in [false, true] {
        if has_ended {
            app.serve(&["/gifts"]).await;
            app.wait_for_end(&id).await;
        }
        assert_eq!(app.start_from(inline("stock:/gifts"), "1", json!(1)).await.unwrap(), id);
        let other = app.start_from(inline("stock:/other"), "1", json!(1)).await;
        assert!(matches!(other, Err(SagaError::KeyReused { .. })), "{other:?}");
    }
}
