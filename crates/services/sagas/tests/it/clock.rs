//! Setting the wall clock changes no deadline or sleep.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;
use synod_sagas::DecisionRequest;
use tokio::time::{Instant, sleep};

use crate::test_app::SagaTestApp;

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
async fn check_durations(mut app: SagaTestApp, started: Instant) {
    app.serve(&["/labels"]).await;
    assert_eq!(started.elapsed().as_secs(), 300);
    app.serve(&["/refunds"]).await;
    assert_eq!(started.elapsed().as_secs(), 600);
    let view = app.wait_for_end("slow.1").await;
    let took_ms = view["ended_ms"].as_u64().unwrap() - view["begun_ms"].as_u64().unwrap();
    assert_eq!(took_ms / 1000, 600);
}

async fn start(app: &mut SagaTestApp) -> Instant {
    let started = Instant::now();
    app.start("slow", "1", json!(null)).await.unwrap();
    app.serve(&["/charges"]).await;
    sleep(Duration::from_secs(100)).await;
    started
}

#[tokio::test(start_paused = true)]
async fn saga_started_after_jump_has_full_deadline() {
    for jump_ms in JUMPS_MS {
        let mut app = SagaTestApp::new(SAGAS).await;
        app.assert_idle().await;
        app.jump_ms.store(jump_ms, Ordering::Relaxed);
        let started = start(&mut app).await;
        check_durations(app, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn jump_preserves_sleep_and_deadline() {
    for jump_ms in JUMPS_MS {
        let mut app = SagaTestApp::new(SAGAS).await;
        let started = start(&mut app).await;
        app.jump_ms.store(jump_ms, Ordering::Relaxed);
        check_durations(app, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn jump_during_downtime_preserves_durations() {
    for jump_ms in JUMPS_MS {
        let mut app = SagaTestApp::new(SAGAS).await;
        let started = start(&mut app).await;
        let stopped = app.crash().await;
        stopped.jump_ms.store(jump_ms, Ordering::Relaxed);
        check_durations(SagaTestApp::restart(stopped, SAGAS).await, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_after_jump_preserves_durations() {
    for jump_ms in JUMPS_MS {
        let mut app = SagaTestApp::new(SAGAS).await;
        let started = start(&mut app).await;
        app.jump_ms.store(jump_ms, Ordering::Relaxed);
        sleep(Duration::from_secs(100)).await;
        let mut stopped = app.crash().await;
        stopped.boot += 1;
        check_durations(SagaTestApp::restart(stopped, SAGAS).await, started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn decision_after_jump_preserves_durations() {
    for jump_ms in JUMPS_MS {
        let mut app = SagaTestApp::new(SAGAS).await;
        let id = app.start("approved", "1", json!(null)).await.unwrap();
        app.assert_idle().await;
        app.jump_ms.store(jump_ms, Ordering::Relaxed);
        let approved = Instant::now();
        app.decide(&id, DecisionRequest::Approve { step: None, response: None }).await.unwrap();
        assert_eq!(app.wait_for_end(&id).await["state"], "done");
        assert_eq!(approved.elapsed().as_secs(), 300);
    }
}
