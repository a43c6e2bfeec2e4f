//! Sagas that events begin, and events that belong together.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use synod_manifest::{ManifestOptions, parse};
use tokio::time::sleep;

use crate::world::{World, outline};

const LINES: &str = "[saga.parcel]\non = 'order.paid'\nsteps = [{ name = 'ship', call = 'shipping:/ship' }]\n\
    [saga.order]\non = 'order.placed'\nexpect = ['order.paid', 'order.shipped']\nwithin = '24h'";

#[tokio::test(start_paused = true)]
async fn an_event_begins_one_saga_whoever_drives_it() {
    let world = World::new(LINES).await;
    world.is_heard().await;
    let mut world = World::over(world.crash().await, LINES).await;
    world.tell("order.paid", "order-7", json!({ "total": 9 })).await;
    let ship = world.asks("/ship").await;
    let id = ship.header("synod-saga").to_owned();
    assert!(id.starts_with("parcel.order-7~"), "{id}");
    let input = &ship.body()["input"];
    assert_eq!((&input["subject"], &input["data"]), (&json!("order-7"), &json!({ "total": 9 })));
    // It is not known to have been done.
    let mut world = World::over(world.crash().await, LINES).await;
    world.serve(&["/ship"]).await;
    assert_eq!(outline(&world.end(&id).await), "done: ship=done");
    let mut world = World::over(world.crash().await, LINES).await;
    world.is_quiet().await;
    world.tell("order.paid", "order-7", json!({ "total": 9 })).await;
    assert_ne!(world.asks("/ship").await.header("synod-saga"), id, "each event has its own");
}

#[tokio::test(start_paused = true)]
async fn what_does_not_follow_an_event_is_shown_as_missing() {
    let world = World::new(LINES).await;
    world.is_heard().await;
    world.tell("order.shipped", "order-7", json!(0)).await;
    world.tell("order.placed", "order-7", json!(1)).await;
    world.tell("order.placed", "order-8", json!(2)).await;
    for kind in ["order.paid", "order.shipped"] {
        world.tell(kind, "order-8", json!({ "by": "Bo" })).await;
    }
    world.is_there("order.order-8").await;
    let ended = world.end("order.order-8").await;
    assert_eq!(outline(&ended), "done: order.paid=done order.shipped=done");
    world.publish("order.paid", "order-7", json!(3)).await;
    sleep(Duration::from_secs(23 * 3600)).await;
    assert_eq!(
        world.stands("order.order-7").await,
        "running: order.paid=done order.shipped=running"
    );
    sleep(Duration::from_secs(3601)).await;
    let stuck = world.show("order.order-7").await;
    assert_eq!(
        (&stuck["state"], &stuck["why"]),
        (&json!("stuck"), &json!("order.shipped did not come within 1day"))
    );
    assert_eq!(world.list(Some("stuck")).await, ["order.order-7 stuck"]);
    let world = World::over(world.crash().await, LINES).await;
    world.tell("order.shipped", "order-7", json!(4)).await;
    assert_eq!(world.end("order.order-7").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn a_saga_is_not_begun_by_what_was_before_it_nor_by_its_own_events() {
    let world = World::new("").await;
    world.tell("order.paid", "order-1", json!(1)).await;
    let lines = "[saga.loop]\non = 'order.paid'\n\
        steps = [{ name = 'tell', publish = 'order.paid' }, { name = 'ship', call = 'shipping:/ship' }]";
    let mut world = World::over(world.crash().await, lines).await;
    world.is_heard().await;
    world.tell("order.paid", "order-2", json!(2)).await;
    let ship = world.asks("/ship").await;
    assert_eq!(ship.body()["input"]["subject"], "order-2");
    ship.answer(200, "");
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn s18_a_listener_that_does_not_answer_keeps_no_other_from_hearing_of_sagas() {
    let lines = "[saga.tip]\nsteps = [{ name = 'tip', call = 'payment:/tip' }]\n\
        [subscription.silent]\non = 'synod.saga.*'\nto = 'stock:/sagas'\n\
        [subscription.quick]\non = 'synod.saga.*'\nto = 'stock:/sagas'";
    let mut world = World::new(lines).await;
    sleep(Duration::from_secs(1)).await;
    for key in 0..300 {
        let id = world.begin("tip", &key.to_string(), json!(1)).await.unwrap();
        world.serve(&["/tip"]).await;
        assert_eq!(world.end(&id).await["state"], "done");
        assert_eq!(world.told.recv().await.unwrap(), "quick synod.saga.done");
    }
}

#[tokio::test(start_paused = true)]
async fn a_saga_whose_type_of_events_changes_is_not_begun_by_old_ones() {
    let lines =
        "[saga.mail]\non = 'order.placed'\nsteps = [{ name = 'mail', call = 'shipping:/mail' }]";
    let world = World::new(lines).await;
    world.is_heard().await;
    world.tell("order.paid", "order-1", json!(1)).await;
    let mut world = World::over(world.crash().await, &lines.replace("placed", "paid")).await;
    world.is_quiet().await;
    world.tell("order.paid", "order-2", json!(2)).await;
    assert_eq!(world.asks("/mail").await.body()["input"]["subject"], "order-2");
}

#[tokio::test(start_paused = true)]
async fn an_expected_event_has_the_correlation_or_the_subject_of_the_first() {
    let lines = "[saga.order]\non = 'order.placed'\nexpect = ['order.paid', 'order.shipped']";
    let world = World::new(lines).await;
    world.is_heard().await;
    world.tell_of("order.placed", "orders/5", "request-1").await;
    world.is_there("order.request-1").await;
    world.tell_of("order.paid", "payments/9", "request-1").await;
    let world = World::over(world.crash().await, lines).await;
    world.tell_of("order.shipped", "orders/5", "request-2").await;
    assert_eq!(world.end("order.request-1").await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn what_a_saga_publishes_has_the_subject_that_it_began_with() {
    let lines = "[saga.kid]\nsteps = [{ name = 'tell', publish = 'order.packed' }]\n\
        [saga.pay]\non = 'order.placed'\n\
        steps = [{ name = 'tell', publish = 'order.paid' }, { name = 'kid', saga = 'kid' }]";
    let mut world = World::new(lines).await;
    world.is_heard().await;
    world.tell("order.placed", "orders/8", json!(1)).await;
    world.begin("pay", "ann@example.com", json!(1)).await.unwrap();
    world.is_quiet().await;
    assert_eq!(world.stream("orders/8").await, ["order.placed", "order.paid", "order.packed"]);
    assert_eq!(world.stream("ann@example.com").await, ["order.paid", "order.packed"]);
}

#[test]
fn a_saga_that_events_would_begin_without_end_is_refused() {
    let is_refused = |lines: &str| {
        let text = format!("app = 'shop'\nservice.stock = {{ run = 'x' }}\n{lines}");
        let problems = parse(&text, Path::new("/app.toml"), &ManifestOptions::default()).err();
        problems.inspect(|all| assert!(all[0].message.contains("without end"), "{all:?}")).is_some()
    };
    let saga = |name: &str, on: &str, step: &str| {
        format!("[saga.{name}]\non = '{on}'\nsteps = [{{ name = 's', {step} }}]\n")
    };
    let ping = saga("a", "ping", "publish = 'pong'");
    assert!(is_refused(&(ping.clone() + &saga("b", "pong", "publish = 'ping'"))));
    assert!(is_refused(&(ping.clone() + &saga("b", "pong", "saga = 'a'"))));
    assert!(is_refused(&(ping.clone() + &saga("b", "synod.saga.done", "publish = 'ping'"))));
    assert!(!is_refused(&(ping.clone() + &saga("b", "pong", "publish = 'pong'"))));
    let slow = saga("b", "pong", "sleep = '1s' }, { name = 't', publish = 'ping'");
    assert!(!is_refused(&(ping + &slow)));
}
