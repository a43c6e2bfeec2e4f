//! Events that are fetched by whoever wants them.

use std::time::Duration;

use synod_events::{Ack, Decision, Pulled, SubscriptionError};
use synod_placement::Phase;
use synod_spec::Listener;
use synod_store::Position;
use tokio::time::{Instant, sleep};

use crate::checkpoints::publish_many;
use crate::world::World;

const SHARED: &str = "[subscription.jobs]\non = 'job'\nkey = 'id'\nfrom = 'start'\ntimeout = '30s'\nbackoff = '1s'\n";

fn names(pulled: &[Pulled]) -> Vec<String> {
    pulled.iter().map(|one| format!("{} {}", one.event.id(), one.attempt)).collect()
}

#[tokio::test(start_paused = true)]
async fn several_share_the_events_and_each_is_done_once() {
    let world = World::new(SHARED).await;
    let spec = world.app.subscriptions["jobs"].clone();
    let pull = |count, wait| {
        world.subscriptions.pull("shop", &spec, count, Duration::from_secs(wait), None)
    };
    assert!(pull(5, 1).await.unwrap().is_empty());
    let waiting = pull(5, 100);
    let (first, _) = tokio::join!(waiting, world.publish("job", "1"));
    assert_eq!(names(&first.unwrap()), ["job/1 1"]);
    for subject in ["2", "3"] {
        world.publish("job", subject).await;
    }
    assert_eq!(names(&pull(1, 9).await.unwrap()), ["job/2 1"]);
    assert_eq!(names(&pull(5, 9).await.unwrap()), ["job/3 1"]);

    let ack = |position, ack| {
        world.subscriptions.ack("shop", &spec, vec![(Position::new(position), ack)], None)
    };
    assert_eq!(ack(1, Ack::Taken).await.unwrap(), []);
    assert_eq!(ack(2, Ack::Failed).await.unwrap(), []);
    assert_eq!(ack(1, Ack::Taken).await.unwrap(), [Position::new(1)], "it is done already");
    assert_eq!(names(&pull(5, 9).await.unwrap()), ["job/2 2"]);
    assert_eq!(ack(2, Ack::Refused).await.unwrap(), []);
    // Nobody acknowledged the third one.
    assert_eq!(names(&pull(5, 60).await.unwrap()), ["job/3 2"]);
    let dead = world.subscriptions.dead("shop", "jobs", Position::ZERO, 9).await.unwrap();
    assert_eq!((dead.len(), dead[0].position), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn what_somebody_is_at_work_on_stays_theirs() {
    let world = World::new(SHARED).await;
    let spec = world.app.subscriptions["jobs"].clone();
    let pull = |wait| world.subscriptions.pull("shop", &spec, 5, Duration::from_secs(wait), None);
    let ack = |position, ack| {
        world.subscriptions.ack("shop", &spec, vec![(Position::new(position), ack)], None)
    };
    for subject in ["1", "2"] {
        world.publish("job", subject).await;
        assert_eq!(names(&pull(9).await.unwrap()), [format!("job/{subject} 1")]);
    }
    assert_eq!(ack(1, Ack::Refused).await.unwrap(), []);
    // Another event is tried again, and only that.
    let first = Position::new(1);
    world.subscriptions.decide("shop", "jobs", first, Decision::Retry).await.unwrap();
    assert_eq!(names(&pull(9).await.unwrap()), ["job/1 1"]);
    assert!(pull(9).await.unwrap().is_empty());
    assert_eq!(ack(2, Ack::Taken).await.unwrap(), []);
    // This one comes too late, and nobody else has the event yet.
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert_eq!(ack(1, Ack::Taken).await.unwrap(), []);
    assert!(pull(60).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn what_an_instance_had_that_ended_is_offered_at_once() {
    let lines = SHARED.replace("30s", "9h").replace("1s", "2s");
    let mut world = World::new(&lines).await;
    world.stand("mail", 0, Phase::Running, true).await;
    // It is known, and no other news come before it ends.
    sleep(Duration::from_secs(9)).await;
    world.publish("job", "1").await;
    let spec = world.app.subscriptions["jobs"].clone();
    for is_another_daemon in [false, true] {
        let hour = Duration::from_secs(3600);
        let pull = |by| world.subscriptions.pull("shop", &spec, 5, hour, by);
        assert_eq!(pull(Some("mail-0-1")).await.unwrap().len(), 1);
        assert!(pull(Some("mail-0-1")).await.unwrap().is_empty());
        let status = world.subscriptions.list(&world.app).await.unwrap().remove(0);
        let [at_work] = &status.at_work[..] else { panic!("{status:?}") };
        assert_eq!((at_work.position, &at_work.by[..]), (1, &["mail-0-1".to_owned()][..]));
        assert_eq!(at_work.until_ms - at_work.since_ms, 9 * 3_600_000);
        if is_another_daemon {
            world = World::over(world.end().await, &lines).await;
        }
        let pull = |by| world.subscriptions.pull("shop", &spec, 5, hour, by);
        assert!(pull(None).await.unwrap().is_empty(), "it is there");
        let ended = Instant::now();
        world.stand("mail", 0, Phase::Exited, false).await;
        assert_eq!(pull(None).await.unwrap().len(), 1);
        assert!(ended.elapsed() < Duration::from_secs(60));
        let failed = vec![(Position::new(1), Ack::Failed)];
        assert_eq!(world.subscriptions.ack("shop", &spec, failed, None).await.unwrap(), []);
        world.stand("mail", 0, Phase::Running, true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_worker_does_not_end_the_work_of_another() {
    let world = World::new(SHARED).await;
    let spec = world.app.subscriptions["jobs"].clone();
    let pull = |by| world.subscriptions.pull("shop", &spec, 1, Duration::from_secs(60), Some(by));
    let ack =
        |ack, by| world.subscriptions.ack("shop", &spec, vec![(Position::new(1), ack)], Some(by));
    world.publish("job", "1").await;
    assert_eq!(names(&pull("first").await.unwrap()), ["job/1 1"]);
    assert_eq!(names(&pull("second").await.unwrap()), ["job/1 2"], "the first one was too slow");
    assert_eq!(ack(Ack::Failed, "first").await.unwrap(), [Position::new(1)]);
    assert_eq!(ack(Ack::Refused, "first").await.unwrap(), [Position::new(1)]);
    assert_eq!(ack(Ack::Taken, "second").await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn what_was_pulled_is_not_sent_while_somebody_has_it() {
    let mut world = World::new(SHARED).await;
    let spec = world.app.subscriptions["jobs"].clone();
    for subject in ["1", "2", "3"] {
        world.publish("job", subject).await;
    }
    let pulled = world.subscriptions.pull("shop", &spec, 2, Duration::from_secs(9), None).await;
    assert_eq!(names(&pulled.unwrap()), ["job/1 1", "job/2 1"]);
    let pulled = Instant::now();
    let to = Listener { service: "mail".into(), port: "http".into(), path: "/".into() };
    world.app.subscriptions.get_mut("jobs").unwrap().to = Some(to);
    world.apply().await;
    assert_eq!(world.take(1).await, ["jobs job/3 1"]);
    let spec = world.app.subscriptions["jobs"].clone();
    let taken = vec![(Position::new(1), Ack::Taken)];
    assert_eq!(world.subscriptions.ack("shop", &spec, taken.clone(), None).await.unwrap(), []);
    assert_eq!(world.take(1).await, ["jobs job/2 2"], "nobody acknowledged it");
    assert!(pulled.elapsed() >= Duration::from_secs(30));
    world.is_quiet().await;
    let error = world.subscriptions.ack("shop", &spec, taken, None).await.unwrap_err();
    assert!(matches!(error, SubscriptionError::NotPulled { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn events_that_are_sent_are_not_pulled() {
    let world = World::new("[subscription.a]\non = 'x'\nto = 'mail:/events'\n").await;
    let spec = &world.app.subscriptions["a"];
    let error = world.subscriptions.pull("shop", spec, 1, Duration::ZERO, None).await;
    let error = error.unwrap_err();
    assert!(error.to_string().contains("are sent to mail:http/events"), "{error}");
    let mut pulled = spec.clone();
    pulled.to = None;
    let error = world.subscriptions.pull("other", &pulled, 1, Duration::ZERO, None).await;
    let error = error.unwrap_err();
    assert!(matches!(error, SubscriptionError::NotServed { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_pull_is_limited_in_bytes_and_the_rest_stays_available() {
    let world = World::new(SHARED).await;
    let spec = &world.app.subscriptions["jobs"];
    publish_many(&world, 0..3, 1500 << 10).await;
    sleep(Duration::from_secs(1)).await;
    for expect in [&["0 1", "1 1"][..], &["2 1"]] {
        let pulled = world.subscriptions.pull("shop", spec, 1000, Duration::ZERO, None).await;
        assert_eq!(names(&pulled.unwrap()), expect);
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_jump_ends_no_lease() {
    let world = World::new(SHARED).await;
    let spec = world.app.subscriptions["jobs"].clone();
    let pull = || world.subscriptions.pull("shop", &spec, 1, Duration::from_secs(20), None);
    world.publish("job", "1").await;
    assert_eq!(names(&pull().await.unwrap()), ["job/1 1"]);
    world.ahead_ms.store(3_600_000, std::sync::atomic::Ordering::Relaxed);
    assert!(pull().await.unwrap().is_empty());
    assert_eq!(names(&pull().await.unwrap()), ["job/1 2"]);
}
