//! Pull delivery: leases and acknowledgements.

use std::time::Duration;

use synod_events::{Ack, DeadLetterResolution, PulledEvent, SubscriptionError};
use synod_placement::Phase;
use synod_spec::Listener;
use synod_store::Position;
use tokio::time::{Instant, sleep};

use crate::checkpoints::publish_many;
use crate::harness::EventsHarness;

const PULL_SUBSCRIPTION: &str = "[subscription.jobs]\non = 'job'\nkey = 'id'\nfrom = 'start'\ntimeout = '30s'\nbackoff = '1s'\n";

fn labels(pulled: &[PulledEvent]) -> Vec<String> {
    pulled.iter().map(|item| format!("{} {}", item.event.id(), item.attempt)).collect()
}

#[tokio::test(start_paused = true)]
async fn workers_share_events() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let spec = harness.app.subscriptions["jobs"].clone();
    let pull = |count, wait| {
        harness.subscriptions.pull("shop", &spec, count, Duration::from_secs(wait), None)
    };
    assert!(pull(5, 1).await.unwrap().is_empty());
    let waiting = pull(5, 100);
    let (first, _) = tokio::join!(waiting, harness.publish("job", "1"));
    assert_eq!(labels(&first.unwrap()), ["job/1 1"]);
    for subject in ["2", "3"] {
        harness.publish("job", subject).await;
    }
    assert_eq!(labels(&pull(1, 9).await.unwrap()), ["job/2 1"]);
    assert_eq!(labels(&pull(5, 9).await.unwrap()), ["job/3 1"]);

    let ack = |position, ack| {
        harness.subscriptions.ack("shop", &spec, vec![(Position::new(position), ack)], None)
    };
    assert_eq!(ack(1, Ack::Accepted).await.unwrap(), []);
    assert_eq!(ack(2, Ack::Failed).await.unwrap(), []);
    assert_eq!(ack(1, Ack::Accepted).await.unwrap(), [Position::new(1)], "already acknowledged");
    assert_eq!(labels(&pull(5, 9).await.unwrap()), ["job/2 2"]);
    assert_eq!(ack(2, Ack::Rejected).await.unwrap(), []);
    // The third event was never acknowledged.
    assert_eq!(labels(&pull(5, 60).await.unwrap()), ["job/3 2"]);
    let dead = harness.subscriptions.dead_letters("shop", "jobs", Position::ZERO, 9).await.unwrap();
    assert_eq!((dead.len(), dead[0].position), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn lease_survives_retry_of_other_event() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let spec = harness.app.subscriptions["jobs"].clone();
    let pull = |wait| harness.subscriptions.pull("shop", &spec, 5, Duration::from_secs(wait), None);
    let ack = |position, ack| {
        harness.subscriptions.ack("shop", &spec, vec![(Position::new(position), ack)], None)
    };
    for subject in ["1", "2"] {
        harness.publish("job", subject).await;
        assert_eq!(labels(&pull(9).await.unwrap()), [format!("job/{subject} 1")]);
    }
    assert_eq!(ack(1, Ack::Rejected).await.unwrap(), []);
    // Only the retried event is offered again.
    let first = Position::new(1);
    harness
        .subscriptions
        .resolve_dead_letter("shop", "jobs", first, DeadLetterResolution::Retry)
        .await
        .unwrap();
    assert_eq!(labels(&pull(9).await.unwrap()), ["job/1 1"]);
    assert!(pull(9).await.unwrap().is_empty());
    assert_eq!(ack(2, Ack::Accepted).await.unwrap(), []);
    // A late acknowledgement counts as long as no other worker has pulled the event.
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert_eq!(ack(1, Ack::Accepted).await.unwrap(), []);
    assert!(pull(60).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn reoffers_event_when_holder_exits() {
    let manifest = PULL_SUBSCRIPTION.replace("30s", "9h").replace("1s", "2s");
    let mut harness = EventsHarness::new(&manifest).await;
    harness.set_instance("mail", 0, Phase::Running, true).await;
    // Let the dispatcher see the instance. No other update arrives before it exits.
    sleep(Duration::from_secs(9)).await;
    harness.publish("job", "1").await;
    let spec = harness.app.subscriptions["jobs"].clone();
    for restart_daemon in [false, true] {
        let hour = Duration::from_secs(3600);
        let pull = |instance| harness.subscriptions.pull("shop", &spec, 5, hour, instance);
        assert_eq!(pull(Some("mail-0-1")).await.unwrap().len(), 1);
        assert!(pull(Some("mail-0-1")).await.unwrap().is_empty());
        let status = harness.subscriptions.list(&harness.app).await.unwrap().remove(0);
        let [in_flight] = &status.in_flight[..] else { panic!("{status:?}") };
        assert_eq!((in_flight.position, &in_flight.by[..]), (1, &["mail-0-1".to_owned()][..]));
        assert_eq!(in_flight.until_ms - in_flight.since_ms, 9 * 3_600_000);
        if restart_daemon {
            harness = EventsHarness::restart(harness.stop().await, &manifest).await;
        }
        let pull = |instance| harness.subscriptions.pull("shop", &spec, 5, hour, instance);
        assert!(pull(None).await.unwrap().is_empty(), "the holder is still running");
        let exited = Instant::now();
        harness.set_instance("mail", 0, Phase::Exited, false).await;
        assert_eq!(pull(None).await.unwrap().len(), 1);
        assert!(exited.elapsed() < Duration::from_secs(60));
        let failed = vec![(Position::new(1), Ack::Failed)];
        assert_eq!(harness.subscriptions.ack("shop", &spec, failed, None).await.unwrap(), []);
        harness.set_instance("mail", 0, Phase::Running, true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn stale_worker_cannot_fail_another_lease() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let spec = harness.app.subscriptions["jobs"].clone();
    let pull = |instance| {
        harness.subscriptions.pull("shop", &spec, 1, Duration::from_secs(60), Some(instance))
    };
    let ack = |ack, instance| {
        harness.subscriptions.ack("shop", &spec, vec![(Position::new(1), ack)], Some(instance))
    };
    harness.publish("job", "1").await;
    assert_eq!(labels(&pull("first").await.unwrap()), ["job/1 1"]);
    assert_eq!(labels(&pull("second").await.unwrap()), ["job/1 2"], "the first lease expired");
    assert_eq!(ack(Ack::Failed, "first").await.unwrap(), [Position::new(1)]);
    assert_eq!(ack(Ack::Rejected, "first").await.unwrap(), [Position::new(1)]);
    assert_eq!(ack(Ack::Accepted, "second").await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn does_not_push_leased_event() {
    let mut harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let spec = harness.app.subscriptions["jobs"].clone();
    for subject in ["1", "2", "3"] {
        harness.publish("job", subject).await;
    }
    let pulled = harness.subscriptions.pull("shop", &spec, 2, Duration::from_secs(9), None).await;
    assert_eq!(labels(&pulled.unwrap()), ["job/1 1", "job/2 1"]);
    let pulled = Instant::now();
    let to = Listener { service: "mail".into(), port: "http".into(), path: "/".into() };
    harness.app.subscriptions.get_mut("jobs").unwrap().to = Some(to);
    harness.apply().await;
    assert_eq!(harness.accept(1).await, ["jobs job/3 1"]);
    let spec = harness.app.subscriptions["jobs"].clone();
    let accepted = vec![(Position::new(1), Ack::Accepted)];
    assert_eq!(harness.subscriptions.ack("shop", &spec, accepted.clone(), None).await.unwrap(), []);
    assert_eq!(harness.accept(1).await, ["jobs job/2 2"], "the event was never acknowledged");
    assert!(pulled.elapsed() >= Duration::from_secs(30));
    harness.assert_idle().await;
    let error = harness.subscriptions.ack("shop", &spec, accepted, None).await.unwrap_err();
    assert!(matches!(error, SubscriptionError::NotPullSubscription { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn rejects_pull_on_push_subscription_or_unknown_app() {
    let harness = EventsHarness::new("[subscription.a]\non = 'x'\nto = 'mail:/events'\n").await;
    let spec = &harness.app.subscriptions["a"];
    let error = harness.subscriptions.pull("shop", spec, 1, Duration::ZERO, None).await;
    let error = error.unwrap_err();
    assert!(error.to_string().contains("are sent to mail:http/events"), "{error}");
    let mut pulled = spec.clone();
    pulled.to = None;
    let error = harness.subscriptions.pull("other", &pulled, 1, Duration::ZERO, None).await;
    let error = error.unwrap_err();
    assert!(matches!(error, SubscriptionError::NotServed { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn limits_pull_size_and_keeps_the_rest() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let spec = &harness.app.subscriptions["jobs"];
    publish_many(&harness, 0..3, 1500 << 10).await;
    sleep(Duration::from_secs(1)).await;
    for expected in [&["0 1", "1 1"][..], &["2 1"]] {
        let pulled = harness.subscriptions.pull("shop", spec, 1000, Duration::ZERO, None).await;
        assert_eq!(labels(&pulled.unwrap()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn clock_jump_does_not_expire_leases() {
    let harness = EventsHarness::new(PULL_SUBSCRIPTION).await;
    let spec = harness.app.subscriptions["jobs"].clone();
    let pull = || harness.subscriptions.pull("shop", &spec, 1, Duration::from_secs(20), None);
    harness.publish("job", "1").await;
    assert_eq!(labels(&pull().await.unwrap()), ["job/1 1"]);
    harness.clock_ahead_ms.store(3_600_000, std::sync::atomic::Ordering::Relaxed);
    assert!(pull().await.unwrap().is_empty());
    assert_eq!(labels(&pull().await.unwrap()), ["job/1 2"]);
}
