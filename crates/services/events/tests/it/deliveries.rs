//! Who is told of which events, and when.

use std::sync::atomic::Ordering;
use std::time::Duration;

use synod_events::{Decision, Event, Goal, Moved, Reply, SubscriptionError};
use synod_store::{Append, Op, Position, Txn};
use tokio::time::sleep;

use crate::world::{TAKEN, World, answer};

const KEYED: &str =
    "[subscription.a]\non = ['order.*']\nto = 'mail:/events'\nkey = 'subject'\ngive_up = '10m'\n";

#[tokio::test(start_paused = true)]
async fn each_event_is_delivered_in_the_order_of_its_key() {
    let mut world = World::new(KEYED).await;
    for (kind, subject) in
        [("order.placed", "1"), ("order.placed", "2"), ("stock.low", "1"), ("order.paid", "1")]
    {
        world.publish(kind, subject).await;
    }
    let (first, second) = (world.next().await, world.next().await);
    assert_eq!(
        (first.name(), second.name()),
        ("a order.placed/1 1".into(), "a order.placed/2 1".into())
    );
    assert_eq!(first.parcel.event.attribute("position").as_deref(), Some("1"));
    second.reply(TAKEN);
    // What fails is tried again, and what follows waits.
    first.reply(answer(500));
    assert_eq!(world.take(2).await, ["a order.placed/1 2", "a order.paid/1 1"]);
    world.is_quiet().await;
    let status = &world.subscriptions.list(&world.app).await.unwrap()[0];
    assert_eq!((status.position, status.lag, status.open), (4, 0, 0));
    assert_eq!(status.failure.as_ref().unwrap().reason, "answered 500: it is 500");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_begins_when_it_is_applied_or_at_the_start_and_outlives_the_daemon() {
    let early = World::new("").await;
    early.publish("x", "early").await;
    let both = "[subscription.all]\non = '*'\nto = 'mail'\nfrom = 'start'\n\
                [subscription.new]\non = '*'\nto = 'mail'\n";
    let mut world = World::over(early.end().await, both).await;
    assert_eq!(world.take(1).await, ["all x/early 1"]);
    world.publish("x", "late").await;
    let mut told = world.take(2).await;
    told.sort();
    assert_eq!(told, ["all x/late 1", "new x/late 1"]);
    let mut world = World::over(world.end().await, both).await;
    world.is_quiet().await;
    world.publish("x", "later").await;
    world.take(2).await;
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_not_there_is_waited_for_however_long() {
    let mut world = World::new(KEYED).await;
    world.publish("order.placed", "1").await;
    let absent = || Reply::Absent { reason: "no instance is ready".into() };
    let begun = tokio::time::Instant::now();
    while begun.elapsed() < Duration::from_secs(3600) {
        let delivery = world.next().await;
        assert_eq!(delivery.name(), "a order.placed/1 1", "nobody was asked");
        delivery.reply(absent());
    }
    world.publish("order.placed", "2").await;
    assert_eq!(world.take(2).await, ["a order.placed/1 1", "a order.placed/2 1"]);
}

#[tokio::test(start_paused = true)]
async fn what_is_refused_is_kept_until_somebody_decides() {
    let mut world = World::new(&format!("{KEYED}on_dead = 'hold'\n")).await;
    world.publish("order.placed", "1").await;
    world.publish("order.paid", "1").await;
    world.next().await.reply(answer(422));
    world.is_quiet().await;
    let subscriptions = world.subscriptions.clone();
    let dead = || subscriptions.dead("shop", "a", Position::ZERO, 10);
    let letter = dead().await.unwrap().remove(0);
    assert_eq!((letter.position, letter.reason.as_str()), (1, "answered 422: it is 422"));
    assert!(letter.event.get().contains(r#""type":"order.placed""#), "{}", letter.event);
    let status = &subscriptions.list(&world.app).await.unwrap()[0];
    assert_eq!((status.held.as_slice(), status.dead), (&[1][..], 1));

    let decide = |decision| subscriptions.decide("shop", "a", Position::new(1), decision);
    decide(Decision::Retry).await.unwrap();
    let again = world.next().await;
    assert_eq!(again.name(), "a order.placed/1 2");
    again.reply(answer(410));
    world.is_quiet().await;
    decide(Decision::Skip).await.unwrap();
    assert_eq!(world.take(1).await, ["a order.paid/1 1"]);
    assert!(dead().await.unwrap().is_empty());
    let error = decide(Decision::Skip).await.unwrap_err();
    assert!(matches!(error, SubscriptionError::NoDeadLetter { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_goes_on_where_it_is_told() {
    let mut world = World::new(KEYED).await;
    for subject in ["1", "2", "3"] {
        world.publish("order.placed", subject).await;
    }
    world.take(3).await;
    world.is_quiet().await;
    let subscriptions = world.subscriptions.clone();
    let spec = world.app.subscriptions["a"].clone();
    let go = async |goal| Ok(subscriptions.go_to("shop", &spec, goal).await?.position);
    assert_eq!(go(Goal::After(Position::new(1))).await.unwrap(), 1);
    assert_eq!(world.take(2).await, ["a order.placed/2 1", "a order.placed/3 1"]);
    world.is_quiet().await;
    assert_eq!(go(Goal::Time(0)).await.unwrap(), 0);
    world.take(3).await;
    assert_eq!(go(Goal::Time(u64::MAX)).await.unwrap(), 3);
    assert_eq!(go(Goal::End).await.unwrap(), 3);
    // Else a slip would leave out what waits.
    let error = go(Goal::After(Position::new(4))).await.unwrap_err();
    assert!(matches!(error, SubscriptionError::Ahead { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_replay_forgets_nothing_that_was_not_taken() {
    let mut world = World::new(&KEYED.replace("give_up", "backoff = '10s'\ngive_up")).await;
    for subject in ["bad", "refused", "good"] {
        world.publish("order.placed", subject).await;
    }
    for reply in [answer(500), answer(422), TAKEN] {
        world.next().await.reply(reply);
    }
    let (subscriptions, spec) = (world.subscriptions.clone(), world.app.subscriptions["a"].clone());
    let go = async |goal| {
        // What came last is noted by then.
        sleep(Duration::from_secs(1)).await;
        let Moved { position, open, passed, .. } =
            subscriptions.go_to("shop", &spec, goal).await.unwrap();
        let dead = subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap().len();
        (position, open, passed, dead)
    };
    assert_eq!(go(Goal::After(Position::new(2))).await, (2, 1, 0, 1));
    let [first, second] = [world.next().await, world.next().await];
    assert_eq!([first.name(), second.name()], ["a order.placed/bad 1", "a order.placed/good 1"]);
    first.reply(answer(500));
    second.reply(TAKEN);
    // An event that comes again is no dead letter any more.
    assert_eq!(go(Goal::After(Position::new(1))).await, (1, 1, 0, 0));
    for _ in 0..3 {
        world.next().await.reply(answer(500));
    }
    assert_eq!(go(Goal::End).await, (3, 0, 3, 0));
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_has_the_event_as_it_was_written() {
    let mut world = World::new(KEYED).await;
    let data = format!(
        r#"{{"wei":123456789012345678901234,"deep":{}{}}}"#,
        "[".repeat(200),
        "]".repeat(200)
    );
    let event = Event::new("1", "/test", "order.placed").unwrap();
    let event = event.with_data("application/json", data.as_bytes()).unwrap();
    let append = Append::new(world.keyspace().await, event.stream(), vec![event.to_record()]);
    world.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    world.next().await.reply(answer(422));
    world.is_quiet().await;
    let dead = world.subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap();
    assert!(dead[0].event.get().contains(&data), "{}", dead[0].event);
}

#[tokio::test(start_paused = true)]
async fn a_subscription_that_is_put_back_waits_for_what_is_on_its_way() {
    let mut world = World::new(KEYED).await;
    world.publish("order.placed", "1").await;
    let sent = world.next().await;
    let spec = world.app.subscriptions.remove("a").unwrap();
    world.apply().await;
    world.is_quiet().await;
    world.app.subscriptions.insert("a".into(), spec);
    world.apply().await;
    world.is_quiet().await;
    sent.reply(TAKEN);
    world.is_quiet().await;
    world.publish("order.placed", "2").await;
    assert_eq!(world.take(1).await, ["a order.placed/2 1"]);
}

#[tokio::test(start_paused = true)]
async fn another_manifest_holds_once_what_was_sent_is_answered() {
    let mut world = World::new(KEYED).await;
    world.publish("order.placed", "1").await;
    let sent = world.next().await;
    world.app.subscriptions.get_mut("a").unwrap().on = vec!["stock.*".into()];
    world.apply().await;
    world.is_quiet().await;
    world.publish("order.placed", "2").await;
    world.publish("stock.low", "2").await;
    world.is_quiet().await;
    sent.reply(TAKEN);
    assert_eq!(world.take(1).await, ["a stock.low/2 1"]);
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn a_clock_jump_does_not_count_towards_give_up() {
    let mut world = World::new(KEYED).await;
    world.publish("order.placed", "1").await;
    world.next().await.reply(answer(500));
    let second = world.next().await;
    world.ahead_ms.store(3_600_000, Ordering::Relaxed);
    second.reply(answer(500));
    assert_eq!(world.take(1).await, ["a order.placed/1 3"]);
}
