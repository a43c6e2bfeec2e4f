//! Blocked subscriptions, and skipping the event that blocks them.

use std::time::Duration;

use synod_events::{
    Ack, BlockCause, BlockedStatus, DeadLetterResolution, PushResult, SubscriptionError,
};
use synod_store::Position;
use tokio::time::sleep;

use crate::harness::{EventsHarness, http_status};

const PUSH_SUBSCRIPTION: &str = "[subscription.a]\non = '*'\nto = 'mail'\nbackoff = '10s'\n";

async fn start_with_two_events(manifest: &str) -> EventsHarness {
    let harness = EventsHarness::new(manifest).await;
    harness.publish("job", "1").await;
    harness.publish("job", "2").await;
    harness
}

async fn blocked_status(harness: &EventsHarness) -> Option<BlockedStatus> {
    // Let the dispatcher catch up: the paused clock advances only once every other task is idle.
    sleep(Duration::from_millis(1)).await;
    harness.subscriptions.list(&harness.app).await.unwrap().remove(0).blocked
}

async fn skip(harness: &EventsHarness, position: Option<u64>) -> Result<u64, SubscriptionError> {
    Ok(harness.subscriptions.skip("shop", "a", position.map(Position::new)).await?.position)
}

async fn dead_letters(harness: &EventsHarness) -> Vec<String> {
    let letters = harness.subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap();
    letters.iter().map(|letter| format!("{} {}", letter.position, letter.reason)).collect()
}

#[tokio::test(start_paused = true)]
async fn skipped_event_becomes_retryable_dead_letter() {
    for on_dead in ["go-on", "hold"] {
        let manifest = format!("{PUSH_SUBSCRIPTION}on_dead = '{on_dead}'\n");
        let mut harness = start_with_two_events(&manifest).await;
        let first = harness.next_push().await;
        assert_eq!(blocked_status(&harness).await, None);
        assert!(matches!(skip(&harness, None).await, Err(SubscriptionError::NothingToSkip { .. })));
        first.reply(http_status(500));
        assert_eq!(blocked_status(&harness).await.unwrap().cause, BlockCause::Failing);
        assert_eq!(skip(&harness, None).await.unwrap(), 1);
        assert_eq!(harness.accept(1).await, ["a job/2 1"]);
        assert_eq!(blocked_status(&harness).await, None);

        let mut harness = EventsHarness::restart(harness.stop().await, &manifest).await;
        harness.assert_idle().await;
        assert_eq!(dead_letters(&harness).await, ["1 skipped: returned 500: it is 500"]);
        harness
            .subscriptions
            .resolve_dead_letter("shop", "a", Position::new(1), DeadLetterResolution::Retry)
            .await
            .unwrap();
        assert_eq!(harness.accept(1).await, ["a job/1 1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn skip_releases_held_key_and_keeps_dead_letter() {
    let mut harness =
        start_with_two_events(&format!("{PUSH_SUBSCRIPTION}on_dead = 'hold'\n")).await;
    harness.next_push().await.reply(http_status(422));
    assert_eq!(blocked_status(&harness).await.unwrap().cause, BlockCause::Held);
    skip(&harness, None).await.unwrap();
    assert_eq!(harness.accept(1).await, ["a job/2 1"]);
    assert_eq!(dead_letters(&harness).await, ["1 returned 422: it is 422"]);
}

#[tokio::test(start_paused = true)]
async fn skips_event_that_crashed_service() {
    for is_in_flight in [false, true] {
        let mut harness = start_with_two_events(PUSH_SUBSCRIPTION).await;
        harness.next_push().await.reply(PushResult::ConnectionFailed { reason: "reset".into() });
        harness.next_push().await.reply(PushResult::Unavailable { reason: "no instance".into() });
        let probe = if is_in_flight { Some(harness.next_push().await) } else { None };
        let BlockedStatus { cause, position, reason, .. } = blocked_status(&harness).await.unwrap();
        assert_eq!((cause, position), (BlockCause::Waiting, Some(1)));
        assert_eq!(reason, "no instance; event 1: reset");
        skip(&harness, None).await.unwrap();
        assert_eq!(harness.accept(1).await, ["a job/2 1"]);
        drop(probe);
        harness.assert_idle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn skip_by_position_affects_only_that_event() {
    let mut harness = start_with_two_events(&format!("{PUSH_SUBSCRIPTION}key = 'subject'\n")).await;
    harness.next_push().await.reply(http_status(500));
    harness.next_push().await.reply(http_status(404));
    let reason = blocked_status(&harness).await.unwrap().reason;
    assert_eq!(reason, "event 1, attempt 1: returned 500: it is 500");
    assert_eq!(skip(&harness, Some(2)).await.unwrap(), 2);
    assert!(matches!(skip(&harness, Some(2)).await, Err(SubscriptionError::NothingToSkip { .. })));
    assert_eq!(harness.accept(1).await, ["a job/1 2"]);
    harness.assert_idle().await;
    assert_eq!(dead_letters(&harness).await, ["2 skipped: returned 404: it is 404"]);
}

#[tokio::test(start_paused = true)]
async fn skipped_event_is_not_pulled_again() {
    for is_leased in [false, true] {
        let harness = start_with_two_events("[subscription.a]\non = '*'\n").await;
        let (subscriptions, spec) = (&harness.subscriptions, &harness.app.subscriptions["a"]);
        let wait = Duration::from_secs(5);
        let pull = async || subscriptions.pull("shop", spec, 9, wait, None).await.unwrap();
        pull().await;
        subscriptions.ack("shop", spec, vec![(Position::new(1), Ack::Failed)], None).await.unwrap();
        sleep(wait).await;
        if is_leased {
            assert_eq!(pull().await[0].attempt, 2);
        }
        skip(&harness, None).await.unwrap();
        assert_eq!(blocked_status(&harness).await, None);
        let pulled = pull().await;
        assert_eq!((pulled.len(), pulled[0].event.id()), (1, "job/2"));
    }
}
