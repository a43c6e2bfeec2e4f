//! Events that come later, again and again, or as an answer.

use std::time::Duration;

use synod_events::{Event, Keyspaces, RESTORE_MARKER, answer_to, not_before_ms, timer};
use synod_store::{Append, Op, Position, Put, Txn};
use tokio::time::Instant;

use crate::world::{TAKEN, World};

const ALL: &str = "[subscription.a]\non = '*'\nto = 'mail:/events'\nkey = 'subject'\n";

async fn publish_later(world: &World, id: &str, not_before: &str) {
    let event = Event::new(id, "/test", "reminder").unwrap().with("subject", "7").unwrap();
    let event = event.with("notbefore", not_before).unwrap();
    let due_ms = not_before_ms(&event).unwrap().unwrap();
    let keyspace = Keyspaces::new(world.store.clone()).of("shop").await.unwrap();
    world.store.txn(Txn::new(vec![Op::Put(timer(keyspace, due_ms, &event))])).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_delayed_event_comes_in_its_time_and_holds_up_no_other() {
    let mut world = World::new(ALL).await;
    let began = Instant::now();
    publish_later(&world, "second", "2023-11-15T01:13:20+01:00").await;
    publish_later(&world, "first", "2023-11-14T23:13:20Z").await;
    world.publish("order.placed", "7").await;
    assert_eq!(world.take(2).await, ["a order.placed/7 1", "a first 1"]);
    assert_eq!(began.elapsed().as_secs(), 3600);
    // Nobody is there when the next one is due.
    let rest = world.end().await;
    tokio::time::sleep(Duration::from_secs(9000)).await;
    let mut world = World::over(rest, ALL).await;
    assert_eq!(world.take(1).await, ["a second 1"]);
    world.is_quiet().await;
}

#[tokio::test(start_paused = true)]
async fn each_time_of_a_schedule_has_one_event_by_its_rule() {
    let schedule = |overlap: &str| {
        let listener = ALL.replace("'*'", "'due'");
        format!(
            "{listener}[schedule.hourly]\ncron = '@hourly'\nevent = 'due'\noverlap = '{overlap}'\n"
        )
    };
    for (overlap, expect) in
        [("skip", &["02", "05"][..]), ("all", &["00", "01", "02", "03", "04", "05"])]
    {
        let mut world = World::new(&schedule(overlap)).await;
        let first = world.next().await;
        assert_eq!(first.name(), "a 2023-11-14T23:00:00Z 1");
        // The next times come while it is not finished. The extra second avoids a tie with the second one.
        tokio::time::sleep(Duration::from_secs(2 * 3600 + 1)).await;
        first.reply(TAKEN);
        let mut told = Vec::new();
        while told.last().is_none_or(|last| last != "02") {
            let next = world.next().await;
            told.push(next.parcel.event.id()[11..13].to_owned());
            next.reply(TAKEN);
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let rest = world.end().await;
        tokio::time::sleep(Duration::from_secs(3 * 3600)).await;
        let mut world = World::over(rest, &schedule(overlap)).await;
        while told.last().is_none_or(|last| last != "05") {
            let next = world.next().await;
            told.push(next.parcel.event.id()[11..13].to_owned());
            next.reply(TAKEN);
        }
        assert_eq!(told, expect, "{overlap}");
        world.is_quiet().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_goes_on_after_a_clock_that_was_far_ahead_is_set_right() {
    let schedule = format!("{ALL}[schedule.hourly]\ncron = '@hourly'\nevent = 'due'\n");
    let mut world = World::new(&schedule).await;
    assert_eq!(world.take(1).await, ["a 2023-11-14T23:00:00Z 1"]);
    for (hours, expect) in [(100, "2023-11-19T02:00:00Z"), (1, "2023-11-15T00:00:00Z")] {
        let mut rest = world.end().await;
        rest.set_clock(Duration::from_secs(hours * 3600));
        world = World::over(rest, &schedule).await;
        assert_eq!(world.take(1).await, [format!("a {expect} 1")]);
    }
}

#[tokio::test(start_paused = true)]
async fn somebody_who_asks_gets_the_event_that_answers() {
    let world = World::new("").await;
    let keyspace = Keyspaces::new(world.store.clone()).of("shop").await.unwrap();
    let question = world.publish("price.asked", "7").await;
    let ask =
        || answer_to(&*world.store, keyspace, Position::new(question), Duration::from_secs(9));
    assert!(ask().await.unwrap().is_none());
    let answer = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.publish("price.told", "8").await;
        let event = Event::new("answer", "/test", "price.told").unwrap();
        let event = event.with("answers", question.to_string()).unwrap();
        let append = Append::new(keyspace, event.stream(), vec![event.to_record()]);
        world.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    };
    let (found, ()) = tokio::join!(ask(), answer);
    assert_eq!(found.unwrap().unwrap().position.get(), question + 2);
}

#[tokio::test(start_paused = true)]
async fn events_that_came_due_before_a_restore_are_marked() {
    let lines = format!("{ALL}[schedule.hourly]\ncron = '@hourly'\nevent = 'due'\n");
    let world = World::new(&lines).await;
    publish_later(&world, "before", "2023-11-14T23:00:00Z").await;
    publish_later(&world, "after", "2023-11-15T00:00:00Z").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (store, marker) =
        (world.store.clone(), Put::new(world.keyspace().await, RESTORE_MARKER, "0"));
    let rest = world.end().await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    store.txn(Txn::new(vec![Op::Put(marker)])).await.unwrap();
    let mut world = World::over(rest, &lines).await;
    for is_restored in [true, true, false, false] {
        let delivery = world.next().await;
        assert_eq!(delivery.parcel.event.is_restored(), is_restored, "{}", delivery.name());
        delivery.reply(TAKEN);
    }
}
