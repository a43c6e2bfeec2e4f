//! Leader election. `synod-jobs` has further tests with a real control loop.

use std::future::pending;
use std::time::Duration;

use synod_controller::{FencedStore, LoopCandidate, RoundError};
use synod_store::{Error, Op, Put, SYNOD, Store, Txn};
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

#[tokio::test(start_paused = true)]
async fn replaced_holder_of_a_scope_cannot_write() {
    let store = FaultyStore::in_memory();
    let [first, second] = ["first", "second"].map(|holder| LoopCandidate {
        store: store.clone(),
        name: "apps",
        holder: holder.into(),
        lease_ttl: TTL,
    });
    let put = || Txn::new(vec![Op::Put(Put::new(SYNOD, "key", "value"))]);
    let old = FencedStore(first.acquire("shop").await);
    second.acquire("other").await;
    tokio::select! {
        () = first.hold(&old.0) => panic!("the renewed epoch was lost"),
        _ = second.acquire("shop") => panic!("the epoch has two holders"),
        () = sleep(TTL * 10) => {}
    }
    assert_eq!(old.txn(put()).await.unwrap().changed.len(), 1);

    let released_at = Instant::now();
    first.release(&old.0).await;
    let new = FencedStore(second.acquire("shop").await);
    first.hold(&old.0).await;
    assert!(released_at.elapsed() < TTL / 10);
    assert!(matches!(old.txn(put()).await, Err(Error::Denied { .. })));
    assert!(new.txn(put()).await.unwrap().succeeded);
}
