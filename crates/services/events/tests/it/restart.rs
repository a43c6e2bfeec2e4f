//! Leases across daemon restarts.

use std::time::Duration;

use synod_events::{Ack, PulledEvent, PushResult};
use synod_placement::Phase;
use synod_store::Position;
use tokio::time::{Instant, sleep};

use crate::harness::{EventsHarness, OK};

const PULL_SUBSCRIPTION: &str =
    "[subscription.jobs]\non = 'job'\nkey = 'id'\nfrom = 'start'\ntimeout = '10m'\n";
const PUSH_SUBSCRIPTION: &str =
    "[subscription.a]\non = 'job'\nto = 'mail:/events'\ntimeout = '10m'\n";

#[tokio::test(start_paused = true)]
async fn pull_lease_survives_restart() {
    let mut harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let spec = harness.app.subscriptions["jobs"].clone();
    for subject in ["1", "2"] {
        harness.publish("job", subject).await;
    }
    let minutes = |count: u64| Duration::from_secs(60 * count);
    let pull = async |harness: &EventsHarness, wait| {
        let events: Result<Vec<PulledEvent>, _> =
            harness.subscriptions.pull("shop", &spec, 5, wait, None).await;
        let events = events.unwrap();
        events.iter().map(|item| item.event.id().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(pull(&harness, minutes(1)).await, ["job/1", "job/2"]);
    let pulled_at = Instant::now();
    for _ in 0..2 {
        harness = EventsHarness::restart(harness.stop().await, PULL_SUBSCRIPTION).await;
    }
    assert_eq!(pull(&harness, minutes(1)).await, [""; 0]);
    let accepted = vec![(Position::new(1), Ack::Accepted)];
    assert_eq!(harness.subscriptions.ack("shop", &spec, accepted, None).await.unwrap(), []);
    assert_eq!(pull(&harness, minutes(60)).await, ["job/2"], "the event was never acknowledged");
    assert!(pulled_at.elapsed() >= minutes(10));
}

#[tokio::test(start_paused = true)]
async fn resends_after_lease_expires_or_instance_exits() {
    for is_replaced in [false, true] {
        let mut harness = EventsHarness::new(PUSH_SUBSCRIPTION).await;
        harness.set_instance("mail", 0, Phase::Running, true).await;
        sleep(Duration::from_secs(1)).await;
        harness.publish("job", "1").await;
        let (in_flight, sent_at) = (harness.next_push().await, Instant::now());
        let mut harness = EventsHarness::restart(harness.stop().await, PUSH_SUBSCRIPTION).await;
        harness.assert_idle().await;
        let status = &harness.subscriptions.list(&harness.app).await.unwrap()[0];
        assert!(
            status.wait_reason.as_ref().unwrap().contains("may still be in flight"),
            "{status:?}"
        );
        if is_replaced {
            harness.set_instance("mail", 0, Phase::Exited, false).await;
            harness.set_instance("mail", 1, Phase::Running, true).await;
        }
        let retry = harness.next_push().await;
        assert_eq!(retry.label(), "a job/1 1");
        assert_eq!(sent_at.elapsed() >= Duration::from_secs(600), !is_replaced);
        retry.reply(OK);
        drop(in_flight);
        harness.assert_idle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn setting_clock_back_does_not_extend_leases() {
    let hours = |count: u64| Duration::from_secs(3600 * count);
    for manifest in [PULL_SUBSCRIPTION, PUSH_SUBSCRIPTION] {
        let mut harness = EventsHarness::new(manifest).await;
        sleep(hours(100)).await;
        harness.set_instance("mail", 0, Phase::Running, true).await;
        harness.publish("job", "1").await;
        let spec = harness.app.subscriptions.first_entry().unwrap().get().clone();
        let mut pulled = harness.subscriptions.pull("shop", &spec, 1, hours(1), None).await;
        let in_flight = if pulled.is_err() { Some(harness.next_push().await) } else { None };
        let mut state = harness.stop().await;
        state.set_clock(hours(1));
        let mut harness = EventsHarness::restart(state, manifest).await;
        let started = Instant::now();
        if in_flight.is_some() {
            harness.accept(1).await;
        } else {
            pulled = harness.subscriptions.pull("shop", &spec, 1, hours(50), None).await;
            assert_eq!(pulled.unwrap().len(), 1);
        }
        assert!(started.elapsed() <= Duration::from_secs(601), "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn sends_nothing_during_shutdown() {
    let mut harness =
        EventsHarness::new(&PUSH_SUBSCRIPTION.replace("timeout", "key = 'id'\ntimeout")).await;
    for subject in ["1", "2", "3"] {
        harness.publish("job", subject).await;
    }
    for _ in 0..3 {
        harness
            .next_push()
            .await
            .reply(PushResult::Unavailable { reason: "no instance is ready".into() });
    }
    let probe = harness.next_push().await;
    harness.start_shutdown().await;
    probe.reply(OK);
    harness.assert_idle().await;
}
