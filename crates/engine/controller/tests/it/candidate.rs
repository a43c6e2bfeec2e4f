//! Leader election. `synod-jobs` has further tests with a real control loop.

use std::future::pending;
use std::time::Duration;

use synod_controller::{LoopCandidate, RoundError};
use synod_store::{Op, Put, SYNOD};
use synod_testkit::{FaultyStore, unreachable_error};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(5);

#[tokio::test(start_paused = true)]
async fn failing_loop_keeps_epoch_until_cancelled() {
    let store = FaultyStore::in_memory();
    store.yield_in_reads();
    let candidate = |holder: &str| {
        let (store, holder) = (store.clone(), holder.to_owned());
        LoopCandidate { store, name: "test", holder, lease_ttl: TTL }
    };
    let (rounds, mut started) = mpsc::unbounded_channel();
    let start = Instant::now();
    let first = candidate("first").run(sleep(TTL * 10), move |_| {
        // The receiver may have been dropped.
        let _ = rounds.send(());
        async { RoundError::Store(unreachable_error()) }
    });
    tokio::spawn(first);
    started.recv().await;
    let (sender, mut results) = mpsc::unbounded_channel();
    let second = candidate("second").run(pending(), move |epoch| {
        let sender = sender.clone();
        async move {
            let put = Op::Put(Put::new(SYNOD, "done", "by the second"));
            sender.send(epoch.write(Vec::new(), vec![put]).await.is_ok()).unwrap();
            pending().await
        }
    });
    let second = tokio::spawn(second);
    assert_eq!(results.recv().await, Some(true));
    assert!((TTL * 10..TTL * 11).contains(&start.elapsed()), "{:?}", start.elapsed());
    second.abort();
}
