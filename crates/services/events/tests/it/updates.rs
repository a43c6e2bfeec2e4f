//! Delivery across manifest updates, new instances and operator actions.

use std::time::Duration;

use synod_events::{DeadLetterResolution, SeekTarget};
use synod_placement::Phase;
use synod_spec::App;
use synod_store::Position;
use tokio::time::{Instant, sleep};

use crate::harness::{EventsHarness, OK, http_status};

const HOLD_ON_DEAD_SUBSCRIPTION: &str = "[subscription.a]\non = 'order.*'\nto = 'mail:/events'\nkey = 'subject'\n\
    on_dead = 'hold'\nbackoff = '10m'\n";

#[tokio::test(start_paused = true)]
async fn slow_event_blocks_only_its_key() {
    let mut harness = EventsHarness::new(HOLD_ON_DEAD_SUBSCRIPTION).await;
    for (kind, subject) in [("order.1", "slow"), ("order.2", "bad"), ("order.3", "bad")] {
        harness.publish(kind, subject).await;
    }
    let slow = harness.next_push().await;
    harness.next_push().await.reply(http_status(422));
    harness.assert_idle().await;
    let second = Position::new(2);
    harness
        .subscriptions
        .resolve_dead_letter("shop", "a", second, DeadLetterResolution::Skip)
        .await
        .unwrap();
    assert_eq!(harness.accept(1).await, ["a order.3/bad 1"]);
    // A new target and concurrency apply from the next event on.
    let spec = harness.app.subscriptions.get_mut("a").unwrap();
    spec.to.as_mut().unwrap().path = "/mails".into();
    spec.concurrency = 2;
    harness.apply().await;
    harness.assert_idle().await;
    harness.publish("order.4", "new").await;
    let next = harness.next_push().await;
    assert_eq!(next.label(), "a order.4/new 1");
    assert_eq!(next.request.subscription.to.as_ref().unwrap().path, "/mails");
    next.reply(OK);
    // A new `on` restarts delivery, and the status names the event that the restart waits for.
    harness.app.subscriptions.get_mut("a").unwrap().on = vec!["stock".into()];
    harness.apply().await;
    harness.assert_idle().await;
    harness.publish("stock", "new").await;
    harness.assert_idle().await;
    let status = &harness.subscriptions.list(&harness.app).await.unwrap()[0];
    assert!(
        status
            .wait_reason
            .as_ref()
            .unwrap()
            .contains("once event 1, which is in flight, gets a response"),
        "{status:?}"
    );
    slow.reply(OK);
    assert_eq!(harness.accept(1).await, ["a stock/new 1"]);
}

#[tokio::test(start_paused = true)]
async fn retries_dead_letter_of_unsubscribed_type() {
    let mut harness = EventsHarness::new(HOLD_ON_DEAD_SUBSCRIPTION).await;
    for subject in ["1", "2"] {
        harness.publish("order", subject).await;
        harness.publish("order.bad", subject).await;
        harness.next_push().await.reply(http_status(422));
        harness.assert_idle().await;
    }
    let spec = harness.app.subscriptions.get_mut("a").unwrap();
    spec.on = vec!["stock".into()];
    let spec = spec.clone();
    harness.apply().await;
    harness.assert_idle().await;
    let resolve =
        |action| harness.subscriptions.resolve_dead_letter("shop", "a", Position::new(2), action);
    resolve(DeadLetterResolution::Retry).await.unwrap();
    assert_eq!(harness.accept(1).await, ["a order.bad/1 1"]);
    harness.assert_idle().await;
    // The replay does not redeliver the other event, so its dead letter must stay.
    let start = SeekTarget::After(Position::ZERO);
    harness.subscriptions.seek("shop", &spec, start).await.unwrap();
    let dead = harness.subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!(dead.iter().map(|letter| letter.position).collect::<Vec<_>>(), [4]);
}

#[tokio::test(start_paused = true)]
async fn replay_releases_held_key() {
    let mut harness = EventsHarness::new(HOLD_ON_DEAD_SUBSCRIPTION).await;
    for kind in ["order.1", "order.2"] {
        harness.publish(kind, "1").await;
    }
    harness.next_push().await.reply(http_status(422));
    harness.assert_idle().await;
    let spec = harness.app.subscriptions["a"].clone();
    let target = SeekTarget::After(Position::new(1));
    harness.subscriptions.seek("shop", &spec, target).await.unwrap();
    assert_eq!(harness.accept(1).await, ["a order.2/1 1"]);
    let dead = harness.subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!(dead.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn new_type_is_delivered_right_after_apply() {
    let mut harness = EventsHarness::new(HOLD_ON_DEAD_SUBSCRIPTION).await;
    for index in 1..=20 {
        let kind = format!("stock{index}");
        harness.app.subscriptions.get_mut("a").unwrap().on.push(kind.clone());
        harness.apply().await;
        harness.publish(&kind, "1").await;
        assert_eq!(harness.accept(1).await, [format!("a {kind}/1 1")]);
    }
}

#[tokio::test(start_paused = true)]
async fn new_version_retries_without_backoff() {
    let mut harness = EventsHarness::new(HOLD_ON_DEAD_SUBSCRIPTION).await;
    harness.set_instance("mail", 0, Phase::Running, true).await;
    harness.publish("order.1", "1").await;
    harness.next_push().await.reply(http_status(500));
    let failed_at = Instant::now();
    // A restart after a crash keeps the backoff, because the event may have caused the crash.
    harness.crashes = 1;
    harness.set_instance("mail", 1, Phase::Running, true).await;
    harness.assert_idle().await;
    harness.crashes = 0;
    harness.set_instance("mail", 2, Phase::Running, true).await;
    assert_eq!(harness.accept(1).await, ["a order.1/1 2"]);
    assert!(failed_at.elapsed() < Duration::from_secs(100), "its backoff is ten minutes");
}

#[tokio::test(start_paused = true)]
async fn rereads_backlog_after_key_is_released() {
    let mut harness = EventsHarness::new(HOLD_ON_DEAD_SUBSCRIPTION).await;
    for index in 1..=300 {
        harness.publish(&format!("order.{index}"), "stuck").await;
    }
    harness.next_push().await.reply(http_status(422));
    harness.publish("order.301", "fine").await;
    assert_eq!(harness.accept(1).await, ["a order.301/fine 1"]);
    harness.assert_idle().await;
    let status = harness.subscriptions.list(&harness.app).await.unwrap().remove(0);
    assert_eq!((status.position, status.lag, status.open), (0, 300, 300));
    // The backlog survives a daemon restart and a change of `key`.
    let mut harness = EventsHarness::restart(
        harness.stop().await,
        &HOLD_ON_DEAD_SUBSCRIPTION.replace("subject", "id"),
    )
    .await;
    harness.publish("order.302", "stuck").await;
    harness.assert_idle().await;
    harness
        .subscriptions
        .resolve_dead_letter("shop", "a", Position::new(1), DeadLetterResolution::Skip)
        .await
        .unwrap();
    for position in (2..=300).chain([302]) {
        let next = harness.next_push().await;
        let result = next.request.event.attribute("position").map(String::from);
        assert_eq!(result, Some(position.to_string()));
        next.reply(OK);
    }
    harness.assert_idle().await;
    let status = harness.subscriptions.list(&harness.app).await.unwrap().remove(0);
    assert_eq!((status.position, status.lag), (302, 0));
}

#[tokio::test(start_paused = true)]
async fn warns_when_update_abandons_events() {
    let mut harness = EventsHarness::new(HOLD_ON_DEAD_SUBSCRIPTION).await;
    harness.publish("stock", "1").await;
    for subject in ["1", "2"] {
        harness.publish("order.1", subject).await;
    }
    let in_flight = (harness.next_push().await, harness.next_push().await);
    let before = harness.app.clone();
    let notes =
        async |after: &App| harness.subscriptions.update_notes(Some(&before), after).await.unwrap();
    assert_eq!(notes(&before).await, [""; 0]);
    let mut renamed = before.clone();
    let mut spec = renamed.subscriptions.remove("a").unwrap();
    assert_eq!(
        notes(&renamed).await,
        ["subscription a is removed and has not delivered 2 events, the first one at position \
             2: they wait for a subscription of that name"]
    );
    spec.name = "b".into();
    renamed.subscriptions.insert("b".into(), spec);
    let [note] = &notes(&renamed).await[..] else { panic!("expected one note") };
    assert!(
        note.ends_with("if b replaces it, `synod event replay b --from 2` delivers them"),
        "{note}"
    );
    let mut from_start = before.clone();
    from_start.subscriptions.get_mut("a").unwrap().from = synod_spec::StartAt::Start;
    let [note] = &notes(&from_start).await[..] else { panic!("expected one note") };
    assert!(note.contains("`synod event replay a --from start`"), "{note}");
    in_flight.0.reply(http_status(422));
    sleep(Duration::from_secs(1)).await;
    let notes = harness.subscriptions.update_notes(Some(&before), &renamed).await.unwrap();
    assert!(
        notes[0].starts_with("subscription a is removed and leaves 1 dead letter:"),
        "{notes:?}"
    );
    drop(in_flight.1);

    harness.app = renamed;
    harness.apply().await;
    let notes = harness.subscriptions.update_notes(Some(&harness.app), &before).await.unwrap();
    assert!(
        notes[0].starts_with("subscription a existed before and resumes with 2 events"),
        "{notes:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn replay_past_unkeyed_failure_creates_dead_letter() {
    let mut harness =
        EventsHarness::new(&HOLD_ON_DEAD_SUBSCRIPTION.replace("key = 'subject'\n", "")).await;
    for kind in ["order.1", "order.2", "order.3"] {
        harness.publish(kind, "1").await;
    }
    harness.next_push().await.reply(http_status(500));
    sleep(Duration::from_secs(1)).await;
    let spec = harness.app.subscriptions["a"].clone();
    let target = SeekTarget::After(Position::new(2));
    let moved = harness.subscriptions.seek("shop", &spec, target).await.unwrap();
    assert_eq!((moved.open, moved.dead, moved.skipped), (0, 1, 1));
    assert_eq!(harness.accept(1).await, ["a order.3/1 1"]);
    // The event is kept as a dead letter and can be retried.
    let dead = harness.subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!((dead.len(), &*dead[0].reason), (1, "returned 500: it is 500"));
    let first = Position::new(1);
    harness
        .subscriptions
        .resolve_dead_letter("shop", "a", first, DeadLetterResolution::Retry)
        .await
        .unwrap();
    assert_eq!(harness.accept(1).await, ["a order.1/1 1"]);
}
