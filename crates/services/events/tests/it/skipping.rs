//! Blocked subscriptions, and skipping the event that blocks them.

use std::time::Duration;

use synod_events::{Ack, BlockCause, Blocked, Decision, Reply, SubscriptionError};
use synod_store::Position;
use tokio::time::sleep;

use crate::world::{World, answer};

const PUSH: &str = "[subscription.a]\non = '*'\nto = 'mail'\nbackoff = '10s'\n";

async fn two_events(lines: &str) -> World {
    let world = World::new(lines).await;
    world.publish("job", "1").await;
    world.publish("job", "2").await;
    world
}

async fn blocked(world: &World) -> Option<Blocked> {
    // The paused clock advances once every other task is idle.
    sleep(Duration::from_millis(1)).await;
    world.subscriptions.list(&world.app).await.unwrap().remove(0).blocked
}

async fn skip(world: &World, position: Option<u64>) -> Result<u64, SubscriptionError> {
    Ok(world.subscriptions.skip("shop", "a", position.map(Position::new)).await?.position)
}

async fn dead(world: &World) -> Vec<String> {
    let letters = world.subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap();
    letters.iter().map(|letter| format!("{} {}", letter.position, letter.reason)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_skipped_event_stays_a_dead_letter_until_it_is_retried() {
    for on_dead in ["go-on", "hold"] {
        let lines = format!("{PUSH}on_dead = '{on_dead}'\n");
        let mut world = two_events(&lines).await;
        let first = world.next().await;
        assert_eq!(blocked(&world).await, None);
        assert!(matches!(skip(&world, None).await, Err(SubscriptionError::NothingToSkip { .. })));
        first.reply(answer(500));
        assert_eq!(blocked(&world).await.unwrap().cause, BlockCause::Failing);
        assert_eq!(skip(&world, None).await.unwrap(), 1);
        assert_eq!(world.take(1).await, ["a job/2 1"]);
        assert_eq!(blocked(&world).await, None);

        let mut world = World::over(world.end().await, &lines).await;
        world.is_quiet().await;
        assert_eq!(dead(&world).await, ["1 skipped: answered 500: it is 500"]);
        world.subscriptions.decide("shop", "a", Position::new(1), Decision::Retry).await.unwrap();
        assert_eq!(world.take(1).await, ["a job/1 1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_skip_releases_a_held_key_and_keeps_its_dead_letter() {
    let mut world = two_events(&format!("{PUSH}on_dead = 'hold'\n")).await;
    world.next().await.reply(answer(422));
    assert_eq!(blocked(&world).await.unwrap().cause, BlockCause::Held);
    skip(&world, None).await.unwrap();
    assert_eq!(world.take(1).await, ["a job/2 1"]);
    assert_eq!(dead(&world).await, ["1 answered 422: it is 422"]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_crashed_its_service_can_be_skipped() {
    for is_in_flight in [false, true] {
        let mut world = two_events(PUSH).await;
        world.next().await.reply(Reply::Broken { reason: "reset".into() });
        world.next().await.reply(Reply::Absent { reason: "no instance".into() });
        let probe = if is_in_flight { Some(world.next().await) } else { None };
        let Blocked { cause, position, reason, .. } = blocked(&world).await.unwrap();
        assert_eq!((cause, position), (BlockCause::Waiting, Some(1)));
        assert_eq!(reason, "no instance; event 1: reset");
        skip(&world, None).await.unwrap();
        assert_eq!(world.take(1).await, ["a job/2 1"]);
        drop(probe);
        world.is_quiet().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_skip_by_position_affects_only_that_event() {
    let mut world = two_events(&format!("{PUSH}key = 'subject'\n")).await;
    world.next().await.reply(answer(500));
    world.next().await.reply(answer(404));
    let reason = blocked(&world).await.unwrap().reason;
    assert_eq!(reason, "event 1, attempt 1: answered 500: it is 500");
    assert_eq!(skip(&world, Some(2)).await.unwrap(), 2);
    assert!(matches!(skip(&world, Some(2)).await, Err(SubscriptionError::NothingToSkip { .. })));
    assert_eq!(world.take(1).await, ["a job/1 2"]);
    world.is_quiet().await;
    assert_eq!(dead(&world).await, ["2 skipped: answered 404: it is 404"]);
}

#[tokio::test(start_paused = true)]
async fn a_skipped_event_is_not_pulled_again() {
    for is_leased in [false, true] {
        let world = two_events("[subscription.a]\non = '*'\n").await;
        let (subscriptions, spec) = (&world.subscriptions, &world.app.subscriptions["a"]);
        let wait = Duration::from_secs(5);
        let pull = async || subscriptions.pull("shop", spec, 9, wait, None).await.unwrap();
        pull().await;
        subscriptions.ack("shop", spec, vec![(Position::new(1), Ack::Failed)], None).await.unwrap();
        sleep(wait).await;
        if is_leased {
            assert_eq!(pull().await[0].attempt, 2);
        }
        skip(&world, None).await.unwrap();
        assert_eq!(blocked(&world).await, None);
        let pulled = pull().await;
        assert_eq!((pulled.len(), pulled[0].event.id()), (1, "job/2"));
    }
}
