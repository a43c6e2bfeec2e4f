//! Push delivery: ordering, retries, dead letters and replay.

use std::sync::atomic::Ordering;
use std::time::Duration;

use synod_events::{
    CloudEvent, DeadLetterResolution, PushResult, SeekResult, SeekTarget, SubscriptionError,
};
use synod_store::{Append, Op, Position, Txn};
use tokio::time::sleep;

use crate::harness::{EventsHarness, OK, http_status};

const KEYED_SUBSCRIPTION: &str =
    "[subscription.a]\non = ['order.*']\nto = 'mail:/events'\nkey = 'subject'\ngive_up = '10m'\n";

#[tokio::test(start_paused = true)]
async fn delivers_in_order_per_key() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    for (kind, subject) in
        [("order.placed", "1"), ("order.placed", "2"), ("stock.low", "1"), ("order.paid", "1")]
    {
        harness.publish(kind, subject).await;
    }
    let (first, second) = (harness.next_push().await, harness.next_push().await);
    assert_eq!(
        (first.label(), second.label()),
        ("a order.placed/1 1".into(), "a order.placed/2 1".into())
    );
    assert_eq!(first.request.event.attribute("position").as_deref(), Some("1"));
    second.reply(OK);
    // A failed event is retried before the next event of its key.
    first.reply(http_status(500));
    assert_eq!(harness.accept(2).await, ["a order.placed/1 2", "a order.paid/1 1"]);
    harness.assert_idle().await;
    let status = &harness.subscriptions.list(&harness.app).await.unwrap()[0];
    assert_eq!((status.position, status.lag, status.open), (4, 0, 0));
    assert_eq!(status.failure.as_ref().unwrap().reason, "returned 500: it is 500");
}

#[tokio::test(start_paused = true)]
async fn honors_from_and_resumes_after_restart() {
    let early = EventsHarness::new("").await;
    early.publish("x", "early").await;
    let both = "[subscription.all]\non = '*'\nto = 'mail'\nfrom = 'start'\n\
                [subscription.new]\non = '*'\nto = 'mail'\n";
    let mut harness = EventsHarness::restart(early.stop().await, both).await;
    assert_eq!(harness.accept(1).await, ["all x/early 1"]);
    harness.publish("x", "late").await;
    let mut delivered = harness.accept(2).await;
    delivered.sort();
    assert_eq!(delivered, ["all x/late 1", "new x/late 1"]);
    let mut harness = EventsHarness::restart(harness.stop().await, both).await;
    harness.assert_idle().await;
    harness.publish("x", "later").await;
    harness.accept(2).await;
}

#[tokio::test(start_paused = true)]
async fn waits_indefinitely_for_unavailable_service() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    harness.publish("order.placed", "1").await;
    let unavailable = || PushResult::Unavailable { reason: "no instance is ready".into() };
    let started = tokio::time::Instant::now();
    while started.elapsed() < Duration::from_secs(3600) {
        let delivery = harness.next_push().await;
        assert_eq!(delivery.label(), "a order.placed/1 1", "a probe does not count as an attempt");
        delivery.reply(unavailable());
    }
    harness.publish("order.placed", "2").await;
    assert_eq!(harness.accept(2).await, ["a order.placed/1 1", "a order.placed/2 1"]);
}

#[tokio::test(start_paused = true)]
async fn holds_rejected_event_until_resolved() {
    let mut harness = EventsHarness::new(&format!("{KEYED_SUBSCRIPTION}on_dead = 'hold'\n")).await;
    harness.publish("order.placed", "1").await;
    harness.publish("order.paid", "1").await;
    harness.next_push().await.reply(http_status(422));
    harness.assert_idle().await;
    let subscriptions = harness.subscriptions.clone();
    let dead = || subscriptions.dead_letters("shop", "a", Position::ZERO, 10);
    let letter = dead().await.unwrap().remove(0);
    assert_eq!((letter.position, letter.reason.as_str()), (1, "returned 422: it is 422"));
    assert!(letter.event.get().contains(r#""type":"order.placed""#), "{}", letter.event);
    let status = &subscriptions.list(&harness.app).await.unwrap()[0];
    assert_eq!((status.held.as_slice(), status.dead), (&[1][..], 1));

    let resolve = |action| subscriptions.resolve_dead_letter("shop", "a", Position::new(1), action);
    resolve(DeadLetterResolution::Retry).await.unwrap();
    let retry = harness.next_push().await;
    assert_eq!(retry.label(), "a order.placed/1 2");
    retry.reply(http_status(410));
    harness.assert_idle().await;
    resolve(DeadLetterResolution::Skip).await.unwrap();
    assert_eq!(harness.accept(1).await, ["a order.paid/1 1"]);
    assert!(dead().await.unwrap().is_empty());
    let error = resolve(DeadLetterResolution::Skip).await.unwrap_err();
    assert!(matches!(error, SubscriptionError::NoDeadLetter { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn seeks_by_position_and_time() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    for subject in ["1", "2", "3"] {
        harness.publish("order.placed", subject).await;
    }
    harness.accept(3).await;
    harness.assert_idle().await;
    let subscriptions = harness.subscriptions.clone();
    let spec = harness.app.subscriptions["a"].clone();
    let seek = async |target| Ok(subscriptions.seek("shop", &spec, target).await?.position);
    assert_eq!(seek(SeekTarget::After(Position::new(1))).await.unwrap(), 1);
    assert_eq!(harness.accept(2).await, ["a order.placed/2 1", "a order.placed/3 1"]);
    harness.assert_idle().await;
    assert_eq!(seek(SeekTarget::Time(0)).await.unwrap(), 0);
    harness.accept(3).await;
    assert_eq!(seek(SeekTarget::Time(u64::MAX)).await.unwrap(), 3);
    assert_eq!(seek(SeekTarget::End).await.unwrap(), 3);
    // A future position is rejected, because a typo would otherwise skip pending events.
    let error = seek(SeekTarget::After(Position::new(4))).await.unwrap_err();
    assert!(matches!(error, SubscriptionError::FuturePosition { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn replay_keeps_undelivered_events() {
    let mut harness =
        EventsHarness::new(&KEYED_SUBSCRIPTION.replace("give_up", "backoff = '10s'\ngive_up"))
            .await;
    for subject in ["bad", "refused", "good"] {
        harness.publish("order.placed", subject).await;
    }
    for reply in [http_status(500), http_status(422), OK] {
        harness.next_push().await.reply(reply);
    }
    let (subscriptions, spec) =
        (harness.subscriptions.clone(), harness.app.subscriptions["a"].clone());
    let seek = async |target| {
        // Wait until the last outcome is checkpointed.
        sleep(Duration::from_secs(1)).await;
        let SeekResult { position, open, skipped, .. } =
            subscriptions.seek("shop", &spec, target).await.unwrap();
        let dead = subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap().len();
        (position, open, skipped, dead)
    };
    assert_eq!(seek(SeekTarget::After(Position::new(2))).await, (2, 1, 0, 1));
    let [first, second] = [harness.next_push().await, harness.next_push().await];
    assert_eq!([first.label(), second.label()], ["a order.placed/bad 1", "a order.placed/good 1"]);
    first.reply(http_status(500));
    second.reply(OK);
    // Replaying an event deletes its dead letter.
    assert_eq!(seek(SeekTarget::After(Position::new(1))).await, (1, 1, 0, 0));
    for _ in 0..3 {
        harness.next_push().await.reply(http_status(500));
    }
    assert_eq!(seek(SeekTarget::End).await, (3, 0, 3, 0));
    harness.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn dead_letter_preserves_event_verbatim() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    let data = format!(
        r#"{{"wei":123456789012345678901234,"deep":{}{}}}"#,
        "[".repeat(200),
        "]".repeat(200)
    );
    let event = CloudEvent::new("1", "/test", "order.placed").unwrap();
    let event = event.with_data("application/json", data.as_bytes()).unwrap();
    let append = Append::new(harness.keyspace().await, event.stream(), vec![event.to_record()]);
    harness.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    harness.next_push().await.reply(http_status(422));
    harness.assert_idle().await;
    let dead = harness.subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap();
    assert!(dead[0].event.get().contains(&data), "{}", dead[0].event);
}

#[tokio::test(start_paused = true)]
async fn readded_subscription_waits_for_in_flight_event() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    harness.publish("order.placed", "1").await;
    let sent = harness.next_push().await;
    let spec = harness.app.subscriptions.remove("a").unwrap();
    harness.apply().await;
    harness.assert_idle().await;
    harness.app.subscriptions.insert("a".into(), spec);
    harness.apply().await;
    harness.assert_idle().await;
    sent.reply(OK);
    harness.assert_idle().await;
    harness.publish("order.placed", "2").await;
    assert_eq!(harness.accept(1).await, ["a order.placed/2 1"]);
}

#[tokio::test(start_paused = true)]
async fn new_filter_applies_after_in_flight_event() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    harness.publish("order.placed", "1").await;
    let sent = harness.next_push().await;
    harness.app.subscriptions.get_mut("a").unwrap().on = vec!["stock.*".into()];
    harness.apply().await;
    harness.assert_idle().await;
    harness.publish("order.placed", "2").await;
    harness.publish("stock.low", "2").await;
    harness.assert_idle().await;
    sent.reply(OK);
    assert_eq!(harness.accept(1).await, ["a stock.low/2 1"]);
    harness.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn clock_jump_does_not_count_towards_give_up() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    harness.publish("order.placed", "1").await;
    harness.next_push().await.reply(http_status(500));
    let second = harness.next_push().await;
    harness.clock_ahead_ms.store(3_600_000, Ordering::Relaxed);
    second.reply(http_status(500));
    assert_eq!(harness.accept(1).await, ["a order.placed/1 3"]);
}
