//! What becomes of events when a subscription or its service changes, or somebody decides.

use std::time::Duration;

use synod_events::{Decision, Goal};
use synod_placement::Phase;
use synod_spec::App;
use synod_store::Position;
use tokio::time::{Instant, sleep};

use crate::world::{TAKEN, World, answer};

const HELD: &str = "[subscription.a]\non = 'order.*'\nto = 'mail:/events'\nkey = 'subject'\n\
    on_dead = 'hold'\nbackoff = '10m'\n";

#[tokio::test(start_paused = true)]
async fn nothing_waits_for_a_slow_event_but_its_own_key() {
    let mut world = World::new(HELD).await;
    for (kind, subject) in [("order.1", "slow"), ("order.2", "bad"), ("order.3", "bad")] {
        world.publish(kind, subject).await;
    }
    let slow = world.next().await;
    world.next().await.reply(answer(422));
    world.is_quiet().await;
    let second = Position::new(2);
    world.subscriptions.decide("shop", "a", second, Decision::Skip).await.unwrap();
    assert_eq!(world.take(1).await, ["a order.3/bad 1"]);
    // Where events are sent, and how many at once, holds from the next one on.
    let spec = world.app.subscriptions.get_mut("a").unwrap();
    spec.to.as_mut().unwrap().path = "/mails".into();
    spec.concurrency = 2;
    world.apply().await;
    world.is_quiet().await;
    world.publish("order.4", "new").await;
    let next = world.next().await;
    assert_eq!(next.name(), "a order.4/new 1");
    assert_eq!(next.parcel.subscription.to.as_ref().unwrap().path, "/mails");
    next.reply(TAKEN);
    // For other events it begins anew, and says for what it waits.
    world.app.subscriptions.get_mut("a").unwrap().on = vec!["stock".into()];
    world.apply().await;
    world.is_quiet().await;
    world.publish("stock", "new").await;
    world.is_quiet().await;
    let status = &world.subscriptions.list(&world.app).await.unwrap()[0];
    assert!(status.waits.as_ref().unwrap().contains("once event 1 is answered"), "{status:?}");
    slow.reply(TAKEN);
    assert_eq!(world.take(1).await, ["a stock/new 1"]);
}

#[tokio::test(start_paused = true)]
async fn what_was_begun_is_finished_though_its_type_is_wanted_no_more() {
    let mut world = World::new(HELD).await;
    for subject in ["1", "2"] {
        world.publish("order", subject).await;
        world.publish("order.bad", subject).await;
        world.next().await.reply(answer(422));
        world.is_quiet().await;
    }
    let spec = world.app.subscriptions.get_mut("a").unwrap();
    spec.on = vec!["stock".into()];
    let spec = spec.clone();
    world.apply().await;
    world.is_quiet().await;
    let decide = |decision| world.subscriptions.decide("shop", "a", Position::new(2), decision);
    decide(Decision::Retry).await.unwrap();
    assert_eq!(world.take(1).await, ["a order.bad/1 1"]);
    world.is_quiet().await;
    // Its event does not come again, so the letter is all that is left of the other one.
    let start = Goal::After(Position::ZERO);
    world.subscriptions.go_to("shop", &spec, start).await.unwrap();
    let dead = world.subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!(dead.iter().map(|letter| letter.position).collect::<Vec<_>>(), [4]);
}

#[tokio::test(start_paused = true)]
async fn a_replay_gets_past_an_event_that_was_refused() {
    let mut world = World::new(HELD).await;
    for kind in ["order.1", "order.2"] {
        world.publish(kind, "1").await;
    }
    world.next().await.reply(answer(422));
    world.is_quiet().await;
    let spec = world.app.subscriptions["a"].clone();
    let behind = Goal::After(Position::new(1));
    world.subscriptions.go_to("shop", &spec, behind).await.unwrap();
    assert_eq!(world.take(1).await, ["a order.2/1 1"]);
    let dead = world.subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!(dead.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn what_is_published_after_a_change_reaches_those_who_want_it_now() {
    let mut world = World::new(HELD).await;
    for nth in 1..=20 {
        let kind = format!("stock{nth}");
        world.app.subscriptions.get_mut("a").unwrap().on.push(kind.clone());
        world.apply().await;
        world.publish(&kind, "1").await;
        assert_eq!(world.take(1).await, [format!("a {kind}/1 1")]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_version_gets_at_once_what_the_old_one_failed_at() {
    let mut world = World::new(HELD).await;
    world.stand("mail", 0, Phase::Running, true).await;
    world.publish("order.1", "1").await;
    world.next().await.reply(answer(500));
    let failed = Instant::now();
    // One that follows a crash does not: the event may be what ended the service.
    world.crashes = 1;
    world.stand("mail", 1, Phase::Running, true).await;
    world.is_quiet().await;
    world.crashes = 0;
    world.stand("mail", 2, Phase::Running, true).await;
    assert_eq!(world.take(1).await, ["a order.1/1 2"]);
    assert!(failed.elapsed() < Duration::from_secs(100), "its backoff is ten minutes");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_held_is_read_again_when_it_is_its_turn() {
    let mut world = World::new(HELD).await;
    for nth in 1..=300 {
        world.publish(&format!("order.{nth}"), "stuck").await;
    }
    world.next().await.reply(answer(422));
    world.publish("order.301", "fine").await;
    assert_eq!(world.take(1).await, ["a order.301/fine 1"]);
    world.is_quiet().await;
    let status = world.subscriptions.list(&world.app).await.unwrap().remove(0);
    assert_eq!((status.position, status.lag, status.open), (0, 300, 300));
    // The next daemon knows, too, and so does a manifest with another key.
    let mut world = World::over(world.end().await, &HELD.replace("subject", "id")).await;
    world.publish("order.302", "stuck").await;
    world.is_quiet().await;
    world.subscriptions.decide("shop", "a", Position::new(1), Decision::Skip).await.unwrap();
    for position in (2..=300).chain([302]) {
        let next = world.next().await;
        let found = next.parcel.event.attribute("position").map(String::from);
        assert_eq!(found, Some(position.to_string()));
        next.reply(TAKEN);
    }
    world.is_quiet().await;
    let status = world.subscriptions.list(&world.app).await.unwrap().remove(0);
    assert_eq!((status.position, status.lag), (302, 0));
}

#[tokio::test(start_paused = true)]
async fn a_manifest_that_leaves_events_behind_is_told_so() {
    let mut world = World::new(HELD).await;
    world.publish("stock", "1").await;
    for subject in ["1", "2"] {
        world.publish("order.1", subject).await;
    }
    let unanswered = (world.next().await, world.next().await);
    let before = world.app.clone();
    let notes = async |now: &App| world.subscriptions.notes(Some(&before), now).await.unwrap();
    assert_eq!(notes(&before).await, [""; 0]);
    let mut renamed = before.clone();
    let mut spec = renamed.subscriptions.remove("a").unwrap();
    assert_eq!(
        notes(&renamed).await,
        [
            "subscription a ends and has not delivered 2 events, the first one at position 2: they wait for a \
          subscription of that name"
        ]
    );
    spec.name = "b".into();
    renamed.subscriptions.insert("b".into(), spec);
    let [note] = &notes(&renamed).await[..] else { panic!("there is one") };
    assert!(
        note.ends_with("if b takes its place, `synod event replay b --from 2` delivers them"),
        "{note}"
    );
    let mut from_start = before.clone();
    from_start.subscriptions.get_mut("a").unwrap().from = synod_spec::StartAt::Start;
    let [note] = &notes(&from_start).await[..] else { panic!("there is one") };
    assert!(note.contains("`synod event replay a --from start`"), "{note}");
    unanswered.0.reply(answer(422));
    sleep(Duration::from_secs(1)).await;
    let notes = world.subscriptions.notes(Some(&before), &renamed).await.unwrap();
    assert!(notes[0].starts_with("subscription a ends and leaves 1 dead letter:"), "{notes:?}");
    drop(unanswered.1);

    world.app = renamed;
    world.apply().await;
    let notes = world.subscriptions.notes(Some(&world.app), &before).await.unwrap();
    assert!(
        notes[0].starts_with("subscription a was there before, and goes on with 2 events"),
        "{notes:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_replay_gets_past_an_event_that_all_others_wait_for() {
    let mut world = World::new(&HELD.replace("key = 'subject'\n", "")).await;
    for kind in ["order.1", "order.2", "order.3"] {
        world.publish(kind, "1").await;
    }
    world.next().await.reply(answer(500));
    sleep(Duration::from_secs(1)).await;
    let spec = world.app.subscriptions["a"].clone();
    let behind = Goal::After(Position::new(2));
    let moved = world.subscriptions.go_to("shop", &spec, behind).await.unwrap();
    assert_eq!((moved.open, moved.dead, moved.passed), (0, 1, 1));
    assert_eq!(world.take(1).await, ["a order.3/1 1"]);
    // It is kept, and somebody may have it tried again.
    let dead = world.subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap();
    assert_eq!((dead.len(), &*dead[0].reason), (1, "answered 500: it is 500"));
    let first = Position::new(1);
    world.subscriptions.decide("shop", "a", first, Decision::Retry).await.unwrap();
    assert_eq!(world.take(1).await, ["a order.1/1 1"]);
}
