//! Sagas that events trigger, and event correlation.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use synod_manifest::{ManifestOptions, parse};
use tokio::time::sleep;

use crate::test_app::{SagaTestApp, summarize};

const MANIFEST: &str = "[saga.parcel]\non = 'order.paid'\nsteps = [{ name = 'ship', call = 'shipping:/ship' }]\n\
    [saga.order]\non = 'order.placed'\nexpect = ['order.paid', 'order.shipped']\nwithin = '24h'";

#[tokio::test(start_paused = true)]
async fn event_starts_one_saga_across_restarts() {
    let app = SagaTestApp::new(MANIFEST).await;
    app.wait_for_triggers().await;
    let mut app = SagaTestApp::restart(app.crash().await, MANIFEST).await;
    app.publish_with_subject("order.paid", "order-7", json!({ "total": 9 })).await;
    let ship = app.expect_request("/ship").await;
    let id = ship.header("synod-saga").to_owned();
    assert!(id.starts_with("parcel.order-7~"), "{id}");
    let input = &ship.body()["input"];
    assert_eq!((&input["subject"], &input["data"]), (&json!("order-7"), &json!({ "total": 9 })));
    // The request has no response, so the next daemon repeats it.
    let mut app = SagaTestApp::restart(app.crash().await, MANIFEST).await;
    app.serve(&["/ship"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "done: ship=done");
    let mut app = SagaTestApp::restart(app.crash().await, MANIFEST).await;
    app.assert_idle().await;
    app.publish_with_subject("order.paid", "order-7", json!({ "total": 9 })).await;
    assert_ne!(
        app.expect_request("/ship").await.header("synod-saga"),
        id,
        "each event starts its own saga"
    );
}

#[tokio::test(start_paused = true)]
async fn missing_expected_event_makes_saga_stuck() {
    let app = SagaTestApp::new(MANIFEST).await;
    app.wait_for_triggers().await;
    app.publish_with_subject("order.shipped", "order-7", json!(0)).await;
    app.publish_with_subject("order.placed", "order-7", json!(1)).await;
    app.publish_with_subject("order.placed", "order-8", json!(2)).await;
    for kind in ["order.paid", "order.shipped"] {
        app.publish_with_subject(kind, "order-8", json!({ "by": "Bo" })).await;
    }
    app.wait_until_started("order.order-8").await;
    let ended = app.wait_for_end("order.order-8").await;
    assert_eq!(summarize(&ended), "done: order.paid=done order.shipped=done");
    app.publish("order.paid", "order-7", json!(3)).await;
    sleep(Duration::from_secs(23 * 3600)).await;
    assert_eq!(
        app.summary("order.order-7").await,
        "running: order.paid=done order.shipped=running"
    );
    sleep(Duration::from_secs(3601)).await;
    let stuck = app.show("order.order-7").await;
    assert_eq!(
        (&stuck["state"], &stuck["why"]),
        (&json!("stuck"), &json!("order.shipped did not arrive within 1day"))
    );
    assert_eq!(app.list(Some("stuck")).await, ["order.order-7 stuck"]);
    let app = SagaTestApp::restart(app.crash().await, MANIFEST).await;
    app.publish_with_subject("order.shipped", "order-7", json!(4)).await;
    assert_eq!(app.wait_for_end("order.order-7").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn trigger_ignores_earlier_and_own_events() {
    let app = SagaTestApp::new("").await;
    app.publish_with_subject("order.paid", "order-1", json!(1)).await;
    let manifest = "[saga.loop]\non = 'order.paid'\n\
        steps = [{ name = 'tell', publish = 'order.paid' }, { name = 'ship', call = 'shipping:/ship' }]";
    let mut app = SagaTestApp::restart(app.crash().await, manifest).await;
    app.wait_for_triggers().await;
    app.publish_with_subject("order.paid", "order-2", json!(2)).await;
    let ship = app.expect_request("/ship").await;
    assert_eq!(ship.body()["input"]["subject"], "order-2");
    ship.respond(200, "");
    app.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn s18_stalled_subscriber_does_not_block_others() {
    let manifest = "[saga.tip]\nsteps = [{ name = 'tip', call = 'payment:/tip' }]\n\
        [subscription.silent]\non = 'synod.saga.*'\nto = 'stock:/sagas'\n\
        [subscription.quick]\non = 'synod.saga.*'\nto = 'stock:/sagas'";
    let mut app = SagaTestApp::new(manifest).await;
    sleep(Duration::from_secs(1)).await;
    for key in 0..300 {
        let id = app.start("tip", &key.to_string(), json!(1)).await.unwrap();
        app.serve(&["/tip"]).await;
        assert_eq!(app.wait_for_end(&id).await["state"], "done");
        assert_eq!(app.delivered.recv().await.unwrap(), "quick synod.saga.done");
    }
}

#[tokio::test(start_paused = true)]
async fn changed_trigger_ignores_earlier_events() {
    let manifest =
        "[saga.mail]\non = 'order.placed'\nsteps = [{ name = 'mail', call = 'shipping:/mail' }]";
    let app = SagaTestApp::new(manifest).await;
    app.wait_for_triggers().await;
    app.publish_with_subject("order.paid", "order-1", json!(1)).await;
    let mut app =
        SagaTestApp::restart(app.crash().await, &manifest.replace("placed", "paid")).await;
    app.assert_idle().await;
    app.publish_with_subject("order.paid", "order-2", json!(2)).await;
    assert_eq!(app.expect_request("/mail").await.body()["input"]["subject"], "order-2");
}

#[tokio::test(start_paused = true)]
async fn expected_event_matches_correlation_or_subject() {
    let manifest = "[saga.order]\non = 'order.placed'\nexpect = ['order.paid', 'order.shipped']";
    let app = SagaTestApp::new(manifest).await;
    app.wait_for_triggers().await;
    app.publish_correlated("order.placed", "orders/5", "request-1").await;
    app.wait_until_started("order.request-1").await;
    app.publish_correlated("order.paid", "payments/9", "request-1").await;
    let app = SagaTestApp::restart(app.crash().await, manifest).await;
    app.publish_correlated("order.shipped", "orders/5", "request-2").await;
    assert_eq!(app.wait_for_end("order.request-1").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn published_events_inherit_subject() {
    let manifest = "[saga.kid]\nsteps = [{ name = 'tell', publish = 'order.packed' }]\n\
        [saga.pay]\non = 'order.placed'\n\
        steps = [{ name = 'tell', publish = 'order.paid' }, { name = 'kid', saga = 'kid' }]";
    let mut app = SagaTestApp::new(manifest).await;
    app.wait_for_triggers().await;
    app.publish_with_subject("order.placed", "orders/8", json!(1)).await;
    app.start("pay", "ann@example.com", json!(1)).await.unwrap();
    app.assert_idle().await;
    assert_eq!(
        app.stream_event_types("orders/8").await,
        ["order.placed", "order.paid", "order.packed"]
    );
    assert_eq!(app.stream_event_types("ann@example.com").await, ["order.paid", "order.packed"]);
}

#[test]
fn rejects_trigger_cycles() {
    let is_rejected = |manifest: &str| {
        let text = format!("app = 'shop'\nservice.stock = {{ run = 'x' }}\n{manifest}");
        let problems = parse(&text, Path::new("/app.toml"), &ManifestOptions::default()).err();
        problems
            .inspect(|all| assert!(all[0].message.contains("infinite loop"), "{all:?}"))
            .is_some()
    };
    let saga = |name: &str, on: &str, step: &str| {
        format!("[saga.{name}]\non = '{on}'\nsteps = [{{ name = 's', {step} }}]\n")
    };
    let ping = saga("a", "ping", "publish = 'pong'");
    assert!(is_rejected(&(ping.clone() + &saga("b", "pong", "publish = 'ping'"))));
    assert!(is_rejected(&(ping.clone() + &saga("b", "pong", "saga = 'a'"))));
    assert!(is_rejected(&(ping.clone() + &saga("b", "synod.saga.done", "publish = 'ping'"))));
    assert!(!is_rejected(&(ping.clone() + &saga("b", "pong", "publish = 'pong'"))));
    let slow = saga("b", "pong", "sleep = '1s' }, { name = 't', publish = 'ping'");
    assert!(!is_rejected(&(ping + &slow)));
}
