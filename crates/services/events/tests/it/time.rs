//! Delayed events, schedules and replies.

use std::time::Duration;

use synod_events::{
    AppKeyspaces, CloudEvent, RESTORE_MARKER, not_before_ms, timer_put, wait_for_reply,
};
use synod_store::{Append, Op, Position, Put, Txn};
use tokio::time::Instant;

use crate::harness::{EventsHarness, OK};

const WILDCARD_SUBSCRIPTION: &str =
    "[subscription.a]\non = '*'\nto = 'mail:/events'\nkey = 'subject'\n";

async fn publish_later(harness: &EventsHarness, id: &str, not_before: &str) {
    let event = CloudEvent::new(id, "/test", "reminder").unwrap().with("subject", "7").unwrap();
    let event = event.with("notbefore", not_before).unwrap();
    let due_ms = not_before_ms(&event).unwrap().unwrap();
    let keyspace = AppKeyspaces::new(harness.store.clone()).get_or_create("shop").await.unwrap();
    harness.store.txn(Txn::new(vec![Op::Put(timer_put(keyspace, due_ms, &event))])).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn delayed_event_fires_on_time_without_blocking_others() {
    let mut harness = EventsHarness::new(WILDCARD_SUBSCRIPTION).await;
    let started = Instant::now();
    publish_later(&harness, "second", "2023-11-15T01:13:20+01:00").await;
    publish_later(&harness, "first", "2023-11-14T23:13:20Z").await;
    harness.publish("order.placed", "7").await;
    assert_eq!(harness.accept(2).await, ["a order.placed/7 1", "a first 1"]);
    assert_eq!(started.elapsed().as_secs(), 3600);
    // The daemon is down when the second event comes due.
    let state = harness.stop().await;
    tokio::time::sleep(Duration::from_secs(9000)).await;
    let mut harness = EventsHarness::restart(state, WILDCARD_SUBSCRIPTION).await;
    assert_eq!(harness.accept(1).await, ["a second 1"]);
    harness.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn schedule_follows_overlap_policy() {
    let schedule = |overlap: &str| {
        let listener = WILDCARD_SUBSCRIPTION.replace("'*'", "'due'");
        format!(
            "{listener}[schedule.hourly]\ncron = '@hourly'\nevent = 'due'\noverlap = '{overlap}'\n"
        )
    };
    for (overlap, expected) in
        [("skip", &["02", "05"][..]), ("all", &["00", "01", "02", "03", "04", "05"])]
    {
        let mut harness = EventsHarness::new(&schedule(overlap)).await;
        let first = harness.next_push().await;
        assert_eq!(first.label(), "a 2023-11-14T23:00:00Z 1");
        // The schedule comes due twice more while the first event is unfinished. The extra second
        // avoids a race with the second time.
        tokio::time::sleep(Duration::from_secs(2 * 3600 + 1)).await;
        first.reply(OK);
        let mut delivered = Vec::new();
        while delivered.last().is_none_or(|last| last != "02") {
            let next = harness.next_push().await;
            delivered.push(next.request.event.id()[11..13].to_owned());
            next.reply(OK);
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let state = harness.stop().await;
        tokio::time::sleep(Duration::from_secs(3 * 3600)).await;
        let mut harness = EventsHarness::restart(state, &schedule(overlap)).await;
        while delivered.last().is_none_or(|last| last != "05") {
            let next = harness.next_push().await;
            delivered.push(next.request.event.id()[11..13].to_owned());
            next.reply(OK);
        }
        assert_eq!(delivered, expected, "{overlap}");
        harness.assert_idle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn schedule_resumes_after_clock_is_corrected() {
    let schedule =
        format!("{WILDCARD_SUBSCRIPTION}[schedule.hourly]\ncron = '@hourly'\nevent = 'due'\n");
    let mut harness = EventsHarness::new(&schedule).await;
    assert_eq!(harness.accept(1).await, ["a 2023-11-14T23:00:00Z 1"]);
    for (hours, expected) in [(100, "2023-11-19T02:00:00Z"), (1, "2023-11-15T00:00:00Z")] {
        let mut state = harness.stop().await;
        state.set_clock(Duration::from_secs(hours * 3600));
        harness = EventsHarness::restart(state, &schedule).await;
        assert_eq!(harness.accept(1).await, [format!("a {expected} 1")]);
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_reply_event() {
    let harness = EventsHarness::new("").await;
    let keyspace = AppKeyspaces::new(harness.store.clone()).get_or_create("shop").await.unwrap();
    let request = harness.publish("price.asked", "7").await;
    let wait = || {
        wait_for_reply(&*harness.store, keyspace, Position::new(request), Duration::from_secs(9))
    };
    assert!(wait().await.unwrap().is_none());
    let publish_reply = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        harness.publish("price.told", "8").await;
        let event = CloudEvent::new("answer", "/test", "price.told").unwrap();
        let event = event.with("answers", request.to_string()).unwrap();
        let append = Append::new(keyspace, event.stream(), vec![event.to_record()]);
        harness.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    };
    let (reply, ()) = tokio::join!(wait(), publish_reply);
    assert_eq!(reply.unwrap().unwrap().position.get(), request + 2);
}

#[tokio::test(start_paused = true)]
async fn marks_events_due_before_restore() {
    let manifest =
        format!("{WILDCARD_SUBSCRIPTION}[schedule.hourly]\ncron = '@hourly'\nevent = 'due'\n");
    let harness = EventsHarness::new(&manifest).await;
    publish_later(&harness, "before", "2023-11-14T23:00:00Z").await;
    publish_later(&harness, "after", "2023-11-15T00:00:00Z").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (store, marker) =
        (harness.store.clone(), Put::new(harness.keyspace().await, RESTORE_MARKER, "0"));
    let state = harness.stop().await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    store.txn(Txn::new(vec![Op::Put(marker)])).await.unwrap();
    let mut harness = EventsHarness::restart(state, &manifest).await;
    for is_restored in [true, true, false, false] {
        let delivery = harness.next_push().await;
        assert_eq!(delivery.request.event.is_restored(), is_restored, "{}", delivery.label());
        delivery.reply(OK);
    }
}
