//! Setting the wall clock changes no deadline or sleep.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;
use synod_sagas::Decision;
use tokio::time::{Instant, sleep};

use crate::world::World;

const JUMPS_MS: [i64; 2] = [-3_600_000, 3_600_000];
const SAGAS: &str = "
[saga.slow]
deadline = '10m'
steps = [
  { name = 'pay', call = 'payment:/charges', undo = 'payment:/refunds' },
  { name = 'pack', sleep = '5m' },
  { name = 'label', call = 'shipping:/labels' },
  { name = 'boss', approval = 'Ship it?' },
]
[saga.approved]
steps = [{ name = 'boss', approval = 'Ship it?' }, { name = 'pack', sleep = '5m' }]
";

/// Checks that the sleep and the deadline of `slow.1` end on time.
async fn check_durations(mut world: World, started: Instant) {
    world.serve(&["/labels"]).await;
    assert_eq!(started.elapsed().as_secs(), 300);
    world.serve(&["/refunds"]).await;
    assert_eq!(started.elapsed().as_secs(), 600);
    let view = world.end("slow.1").await;
    let took_ms = view["ended_ms"].as_u64().unwrap() - view["begun_ms"].as_u64().unwrap();
    assert_eq!(took_ms / 1000, 600);
}

async fn start(world: &mut World) -> Instant {
    let started = Instant::now();
    world.begin("slow", "1", json!(null)).await.unwrap();
    world.serve(&["/charges"]).await;
    sleep(Duration::from_secs(100)).await;
    started
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_starts_after_a_jump_has_its_full_deadline() {
    for jump_ms in JUMPS_MS {
        let mut world = World::new(SAGAS).await;
        world.is_quiet().await;
        world.jump_ms.store(jump_ms, Ordering::Relaxed);
        let started = start(&mut world).await;
        check_durations(world, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_saga_keeps_its_sleep_and_deadline() {
    for jump_ms in JUMPS_MS {
        let mut world = World::new(SAGAS).await;
        let started = start(&mut world).await;
        world.jump_ms.store(jump_ms, Ordering::Relaxed);
        check_durations(world, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_jump_while_no_daemon_runs_changes_nothing() {
    for jump_ms in JUMPS_MS {
        let mut world = World::new(SAGAS).await;
        let started = start(&mut world).await;
        let rest = world.crash().await;
        rest.jump_ms.store(jump_ms, Ordering::Relaxed);
        check_durations(World::over(rest, SAGAS).await, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reboot_after_a_jump_changes_nothing() {
    for jump_ms in JUMPS_MS {
        let mut world = World::new(SAGAS).await;
        let started = start(&mut world).await;
        world.jump_ms.store(jump_ms, Ordering::Relaxed);
        sleep(Duration::from_secs(100)).await;
        let mut rest = world.crash().await;
        rest.boot += 1;
        check_durations(World::over(rest, SAGAS).await, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_decision_right_after_a_jump_is_in_time() {
    for jump_ms in JUMPS_MS {
        let mut world = World::new(SAGAS).await;
        let id = world.begin("approved", "1", json!(null)).await.unwrap();
        world.is_quiet().await;
        world.jump_ms.store(jump_ms, Ordering::Relaxed);
        let approved = Instant::now();
        world.decide(&id, Decision::Approve { step: None, answer: None }).await.unwrap();
        assert_eq!(world.end(&id).await["state"], "done");
        assert_eq!(approved.elapsed().as_secs(), 300);
    }
}
