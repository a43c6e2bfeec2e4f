//! Notes about the events that a change leaves undelivered.

use synod_events::{CloudEvent, timer_put};
use synod_store::{Op, Txn};

use crate::harness::EventsHarness;

const PULL_SUBSCRIPTION: &str = "[subscription.jobs]\non = 'order.*'\n";

async fn notes_for_new_filter(harness: &EventsHarness, on: &str) -> Vec<String> {
    let mut updated = harness.app.clone();
    updated.subscriptions.get_mut("jobs").unwrap().on = vec![on.to_owned()];
    harness.subscriptions.update_notes(Some(&harness.app), &updated).await.unwrap()
}

#[track_caller]
fn assert_single_note(notes: &[String], part: &str) {
    assert!(matches!(notes, [note] if note.contains(part)), "{notes:?}");
}

#[tokio::test(start_paused = true)]
async fn narrower_filter_reports_excluded_events() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    for (n, kind) in
        ["order.paid", "stock", "order.sent", "order.paid", "order.sent"].iter().enumerate()
    {
        harness.publish(kind, &n.to_string()).await;
    }
    let notes = notes_for_new_filter(&harness, "order.paid").await;
    assert_single_note(&notes, "will not deliver 2 events, the first one at position 3");
    assert_eq!(notes_for_new_filter(&harness, "*").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn reports_delayed_events_without_consumer() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let keyspace = harness.keyspace().await;
    let timers = ["order.paid", "order.sent", "stock"].map(|kind| {
        Op::Put(timer_put(keyspace, u64::MAX, &CloudEvent::new(kind, "/test", kind).unwrap()))
    });
    harness.store.txn(Txn::new(timers.into())).await.unwrap();
    assert_single_note(
        &notes_for_new_filter(&harness, "order.paid").await,
        "1 delayed event of type order.*",
    );
    let pending = harness.subscriptions.pending_notes(keyspace, Some(&harness.app)).await.unwrap();
    assert_eq!(pending, ["3 delayed events"]);
}

#[tokio::test(start_paused = true)]
async fn rename_while_down_reports_backlog() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    harness.publish("order.paid", "1").await;
    let mut renamed = harness.app.clone();
    let mut spec = renamed.subscriptions.remove("jobs").unwrap();
    spec.name = "work".into();
    renamed.subscriptions.insert("work".into(), spec);
    let notes = harness.subscriptions.update_notes(None, &renamed).await.unwrap();
    assert_single_note(
        &notes,
        "subscription jobs may still have to deliver the event at position 1",
    );
    assert_single_note(&notes, "sends duplicates");
}

#[tokio::test(start_paused = true)]
async fn reports_backlog_of_former_subscription() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    harness.publish("order.paid", "1").await;
    let mut updated = harness.app.clone();
    updated.subscriptions.clear();
    let notes = harness.subscriptions.pending_notes(harness.keyspace().await, Some(&updated)).await;
    assert_single_note(&notes.unwrap(), "the former subscription jobs may still have to deliver");
}
