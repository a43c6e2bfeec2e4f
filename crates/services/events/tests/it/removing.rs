//! What becomes of events that `[events]` removes before they are delivered.

use std::time::Duration;

use synod_events::{Decision, Goal, RemovedEvents};
use synod_keyspace::{Command, RequestOrigin};
use synod_store::{Consistency, KeyRange, Position, RangeRequest};
use tokio::time::sleep;

use crate::world::{TAKEN, World, answer};

const KEYED: &str =
    "[subscription.a]\non = ['order.*']\nto = 'mail:/events'\nkey = 'subject'\ngive_up = '10m'\n";

/// Removes the events before a position.
pub(crate) async fn drop_before(world: &World, below: u64) {
    let (keyspace, below) = (world.keyspace().await, Position::new(below));
    let gone = Command::DropRecords { keyspace, from: Position::ZERO, below, bytes: 0 };
    world.store.apply_once(RequestOrigin::default(), gone).await.unwrap();
}

/// How many events there are copies of.
async fn copies(world: &World) -> usize {
    let request = RangeRequest::new(world.keyspace().await, KeyRange::prefix("copies/"));
    world.store.range(request, Consistency::Linearizable).await.unwrap().kvs.len()
}

/// Which events the subscription missed.
async fn removed(world: &World) -> Option<RemovedEvents> {
    world.subscriptions.list(&world.app).await.unwrap().remove(0).removed
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_is_delivered_though_its_event_is_kept_no_longer() {
    let mut world = World::new(KEYED).await;
    for subject in ["1", "2", "3"] {
        world.publish("order.placed", subject).await;
    }
    for reply in [answer(422), answer(422), TAKEN] {
        world.next().await.reply(reply);
    }
    world.is_quiet().await;
    drop_before(&world, 3).await;
    let retry = async |world: &World, position| {
        let position = Position::new(position);
        world.subscriptions.decide("shop", "a", position, Decision::Retry).await.unwrap();
    };
    retry(&world, 2).await;
    retry(&world, 1).await;
    // The next daemon goes on with it.
    let [first, unanswered] = [world.next().await, world.next().await];
    assert_eq!([first.name(), unanswered.name()], ["a order.placed/1 1", "a order.placed/2 1"]);
    first.reply(answer(422));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(copies(&world).await, 1);
    let mut world = World::over(world.end().await, KEYED).await;
    let second = world.next().await;
    assert_eq!(second.parcel.event.attribute("position").as_deref(), Some("2"));
    assert_eq!(second.parcel.event.subject(), Some("2"));
    second.reply(TAKEN);
    world.is_quiet().await;
    let dead = world.subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!((dead.len(), dead[0].position, copies(&world).await), (1, 1, 0));
    retry(&world, 1).await;
    assert_eq!(world.take(1).await, ["a order.placed/1 1"]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_is_tried_outlives_its_record() {
    let lines = format!("{KEYED}[events]\nkeep_count = 1\n");
    let mut world = World::new(&lines).await;
    for subject in ["failing", "slow", "good"] {
        world.publish("order.placed", subject).await;
    }
    world.next().await.reply(answer(500));
    let unanswered = world.next().await;
    world.take(1).await;
    sleep(Duration::from_millis(500)).await;
    assert_eq!(copies(&world).await, 1, "the daemon may be killed, too");
    drop_before(&world, 3).await;
    let mut world = World::over(world.end().await, &lines).await;
    let mut told = world.take(2).await;
    told.sort();
    assert_eq!(told, ["a order.placed/failing 1", "a order.placed/slow 1"]);
    drop(unanswered);
    world.is_quiet().await;
    assert_eq!((copies(&world).await, removed(&world).await), (0, None));
}

#[tokio::test(start_paused = true)]
async fn a_subscription_says_what_was_removed_before_it_was_delivered() {
    for taken in [0, 1] {
        let mut world = World::new(KEYED).await;
        for _ in 0..taken {
            world.publish("order.placed", "0").await;
            world.take(1).await;
        }
        let world = World::over(world.end().await, "").await;
        for subject in ["1", "2", "3"] {
            world.publish("order.placed", subject).await;
        }
        drop_before(&world, taken + 3).await;
        let mut world = World::over(world.end().await, KEYED).await;
        assert_eq!(world.take(1).await, ["a order.placed/3 1"]);
        for _ in 0..2 {
            world.is_quiet().await;
            let removed = removed(&world).await.expect("it is said");
            assert_eq!((removed.first, removed.last), (taken + 1, taken + 2));
            world = World::over(world.end().await, KEYED).await;
        }
        let spec = world.app.subscriptions["a"].clone();
        let start = Goal::After(Position::ZERO);
        world.subscriptions.go_to("shop", &spec, start).await.unwrap();
        assert_eq!(world.take(1).await, ["a order.placed/3 1"]);
        world.is_quiet().await;
        assert_eq!(removed(&world).await, None, "whoever moves it gets what is there");
    }
}

#[tokio::test(start_paused = true)]
async fn events_that_are_kept_no_longer_are_passed_over() {
    let world = World::new("").await;
    for subject in ["1", "2", "3"] {
        world.publish("order.placed", subject).await;
    }
    drop_before(&world, 3).await;
    let mut world = World::over(world.end().await, &format!("{KEYED}from = 'start'\n")).await;
    assert_eq!(world.take(1).await, ["a order.placed/3 1"]);
    world.is_quiet().await;
    assert_eq!(removed(&world).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_subscription_that_reads_nothing_reports_removed_events() {
    let world = World::new("[subscription.a]\non = '*'\nkey = 'id'\nside_by_side = 1\n").await;
    // No worker pulls the first event, so the others are not read.
    for subject in ["1", "2", "3", "4"] {
        world.publish("job", subject).await;
        sleep(Duration::from_secs(1)).await;
    }
    drop_before(&world, 4).await;
    assert_eq!(removed(&world).await.map(|lost| (lost.first, lost.last)), Some((2, 3)));
}

#[tokio::test(start_paused = true)]
async fn events_removed_behind_a_failing_one_are_reported_after_a_restart() {
    let lines = "[subscription.a]\non = 'job'\nto = 'mail:/events'\n[events]\nkeep_count = 1\n";
    let mut world = World::new(lines).await;
    for subject in ["1", "2", "3", "4"] {
        world.publish("job", subject).await;
    }
    world.next().await.reply(answer(500));
    sleep(Duration::from_millis(500)).await;
    drop_before(&world, 4).await;
    let mut world = World::over(world.end().await, lines).await;
    assert_eq!(world.take(2).await, ["a job/1 1", "a job/4 1"]);
    world.is_quiet().await;
    assert_eq!(removed(&world).await.map(|removed| (removed.first, removed.last)), Some((2, 3)));
}
