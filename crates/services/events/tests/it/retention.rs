//! Events that retention (`[events]`) removes before they are delivered.

use std::time::Duration;

use synod_events::{DeadLetterResolution, RemovedEvents, SeekTarget};
use synod_keyspace::{Command, RequestOrigin};
use synod_store::{Consistency, KeyRange, Position, RangeRequest};
use tokio::time::sleep;

use crate::harness::{EventsHarness, OK, http_status};

const KEYED_SUBSCRIPTION: &str =
    "[subscription.a]\non = ['order.*']\nto = 'mail:/events'\nkey = 'subject'\ngive_up = '10m'\n";

/// Removes the events before a position.
pub(crate) async fn drop_before(harness: &EventsHarness, below: u64) {
    let (keyspace, below) = (harness.keyspace().await, Position::new(below));
    let command = Command::DropRecords { keyspace, from: Position::ZERO, below, bytes: 0 };
    harness.store.apply_once(RequestOrigin::default(), command).await.unwrap();
}

async fn count_copies(harness: &EventsHarness) -> usize {
    let request = RangeRequest::new(harness.keyspace().await, KeyRange::prefix("copies/"));
    harness.store.range(request, Consistency::Linearizable).await.unwrap().kvs.len()
}

/// Returns the events that the subscription missed.
async fn removed_events(harness: &EventsHarness) -> Option<RemovedEvents> {
    harness.subscriptions.list(&harness.app).await.unwrap().remove(0).removed
}

#[tokio::test(start_paused = true)]
async fn retries_dead_letter_after_event_is_removed() {
    let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
    for subject in ["1", "2", "3"] {
        harness.publish("order.placed", subject).await;
    }
    for reply in [http_status(422), http_status(422), OK] {
        harness.next_push().await.reply(reply);
    }
    harness.assert_idle().await;
    drop_before(&harness, 3).await;
    let retry = async |harness: &EventsHarness, position| {
        let position = Position::new(position);
        harness
            .subscriptions
            .resolve_dead_letter("shop", "a", position, DeadLetterResolution::Retry)
            .await
            .unwrap();
    };
    retry(&harness, 2).await;
    retry(&harness, 1).await;
    // The second event stays in flight, and the next daemon redelivers it.
    let [first, in_flight] = [harness.next_push().await, harness.next_push().await];
    assert_eq!([first.label(), in_flight.label()], ["a order.placed/1 1", "a order.placed/2 1"]);
    first.reply(http_status(422));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(count_copies(&harness).await, 1);
    let mut harness = EventsHarness::restart(harness.stop().await, KEYED_SUBSCRIPTION).await;
    let second = harness.next_push().await;
    assert_eq!(second.request.event.attribute("position").as_deref(), Some("2"));
    assert_eq!(second.request.event.subject(), Some("2"));
    second.reply(OK);
    harness.assert_idle().await;
    let dead = harness.subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!((dead.len(), dead[0].position, count_copies(&harness).await), (1, 1, 0));
    retry(&harness, 1).await;
    assert_eq!(harness.accept(1).await, ["a order.placed/1 1"]);
}

#[tokio::test(start_paused = true)]
async fn copies_failing_and_in_flight_events() {
    let manifest = format!("{KEYED_SUBSCRIPTION}[events]\nkeep_count = 1\n");
    let mut harness = EventsHarness::new(&manifest).await;
    for subject in ["failing", "slow", "good"] {
        harness.publish("order.placed", subject).await;
    }
    harness.next_push().await.reply(http_status(500));
    let in_flight = harness.next_push().await;
    harness.accept(1).await;
    sleep(Duration::from_millis(500)).await;
    assert_eq!(
        count_copies(&harness).await,
        1,
        "a failing event is copied before shutdown, in case of a crash"
    );
    drop_before(&harness, 3).await;
    let mut harness = EventsHarness::restart(harness.stop().await, &manifest).await;
    let mut delivered = harness.accept(2).await;
    delivered.sort();
    assert_eq!(delivered, ["a order.placed/failing 1", "a order.placed/slow 1"]);
    drop(in_flight);
    harness.assert_idle().await;
    assert_eq!((count_copies(&harness).await, removed_events(&harness).await), (0, None));
}

#[tokio::test(start_paused = true)]
async fn reports_events_removed_before_delivery() {
    for accepted in [0, 1] {
        let mut harness = EventsHarness::new(KEYED_SUBSCRIPTION).await;
        for _ in 0..accepted {
            harness.publish("order.placed", "0").await;
            harness.accept(1).await;
        }
        let harness = EventsHarness::restart(harness.stop().await, "").await;
        for subject in ["1", "2", "3"] {
            harness.publish("order.placed", subject).await;
        }
        drop_before(&harness, accepted + 3).await;
        let mut harness = EventsHarness::restart(harness.stop().await, KEYED_SUBSCRIPTION).await;
        assert_eq!(harness.accept(1).await, ["a order.placed/3 1"]);
        for _ in 0..2 {
            harness.assert_idle().await;
            let removed = removed_events(&harness).await.expect("the loss is reported");
            assert_eq!((removed.first, removed.last), (accepted + 1, accepted + 2));
            harness = EventsHarness::restart(harness.stop().await, KEYED_SUBSCRIPTION).await;
        }
        let spec = harness.app.subscriptions["a"].clone();
        let start = SeekTarget::After(Position::ZERO);
        harness.subscriptions.seek("shop", &spec, start).await.unwrap();
        assert_eq!(harness.accept(1).await, ["a order.placed/3 1"]);
        harness.assert_idle().await;
        assert_eq!(removed_events(&harness).await, None, "a seek clears the report");
    }
}

#[tokio::test(start_paused = true)]
async fn new_subscription_starts_at_oldest_retained_event() {
    let harness = EventsHarness::new("").await;
    for subject in ["1", "2", "3"] {
        harness.publish("order.placed", subject).await;
    }
    drop_before(&harness, 3).await;
    let mut harness = EventsHarness::restart(
        harness.stop().await,
        &format!("{KEYED_SUBSCRIPTION}from = 'start'\n"),
    )
    .await;
    assert_eq!(harness.accept(1).await, ["a order.placed/3 1"]);
    harness.assert_idle().await;
    assert_eq!(removed_events(&harness).await, None);
}

#[tokio::test(start_paused = true)]
async fn stalled_subscription_reports_removed_events() {
    let harness =
        EventsHarness::new("[subscription.a]\non = '*'\nkey = 'id'\nside_by_side = 1\n").await;
    // No worker pulls the first event, so the others are not read.
    for subject in ["1", "2", "3", "4"] {
        harness.publish("job", subject).await;
        sleep(Duration::from_secs(1)).await;
    }
    drop_before(&harness, 4).await;
    assert_eq!(removed_events(&harness).await.map(|lost| (lost.first, lost.last)), Some((2, 3)));
}

#[tokio::test(start_paused = true)]
async fn reports_removed_backlog_after_restart() {
    let manifest = "[subscription.a]\non = 'job'\nto = 'mail:/events'\n[events]\nkeep_count = 1\n";
    let mut harness = EventsHarness::new(manifest).await;
    for subject in ["1", "2", "3", "4"] {
        harness.publish("job", subject).await;
    }
    harness.next_push().await.reply(http_status(500));
    sleep(Duration::from_millis(500)).await;
    drop_before(&harness, 4).await;
    let mut harness = EventsHarness::restart(harness.stop().await, manifest).await;
    assert_eq!(harness.accept(2).await, ["a job/1 1", "a job/4 1"]);
    harness.assert_idle().await;
    assert_eq!(
        removed_events(&harness).await.map(|removed| (removed.first, removed.last)),
        Some((2, 3))
    );
}
