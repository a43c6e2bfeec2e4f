//! A watcher reports every change exactly once, despite store faults and cancellation.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use proptest::prelude::*;
use synod_controller::{RangeUpdate, RangeWatcher, list};
use synod_store::{
    Bytes, DeleteRange, Error, EventKind, KeyRange, Op, Put, Revision, SYNOD, Store, Txn,
};
use synod_testkit::{FaultyStore, unreachable_error};
use tokio::time::timeout;

async fn put(store: &FaultyStore, key: &str, value: &str) -> Revision {
    change(store, Op::Put(Put::new(SYNOD, key, value))).await.expect("a put is a change")
}

async fn delete(store: &FaultyStore, key: &str) -> Option<Revision> {
    change(store, Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)))).await
}

async fn change(store: &FaultyStore, op: Op) -> Option<Revision> {
    let response = store.txn(Txn::new(vec![op])).await.unwrap();
    response.changed.first().map(|(_, revision)| *revision)
}

/// A watcher, the state built from its updates, and the writes that it must report.
struct CheckedMirror {
    store: Arc<FaultyStore>,
    ranges: Vec<KeyRange>,
    watcher: RangeWatcher,
    entries: BTreeMap<Bytes, Bytes>,
    revision: Revision,
    /// The revisions that changed something in the ranges.
    written_revisions: BTreeSet<Revision>,
}

impl CheckedMirror {
    fn new(prefixes: &[&str]) -> Self {
        let store = FaultyStore::in_memory();
        store.yield_in_reads();
        let ranges: Vec<_> = prefixes.iter().map(|prefix| KeyRange::prefix(*prefix)).collect();
        let watcher = RangeWatcher::new(store.clone(), SYNOD, ranges.clone());
        let (entries, revision, written) = Default::default();
        Self { store, ranges, watcher, entries, revision, written_revisions: written }
    }

    async fn put(&mut self, key: &str, value: &str) -> Revision {
        let revision = put(&self.store, key, value).await;
        self.record_write(key, revision)
    }

    fn record_write(&mut self, key: &str, revision: Revision) -> Revision {
        if self.ranges.iter().any(|range| range.contains(key.as_bytes())) {
            self.written_revisions.insert(revision);
        }
        revision
    }

    async fn next(&mut self) -> RangeUpdate {
        // The paused clock advances only while all tasks are idle.
        let update = timeout(Duration::from_secs(3600), self.watcher.next())
            .await
            .expect("timed out waiting for an update");
        self.apply(&update);
        update
    }

    fn apply(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            self.entries.clear();
        } else {
            let reported: Vec<_> = update.changes().map(|(_, kv)| kv.mod_revision).collect();
            let expected = self.written_revisions.range(self.revision.next()..=update.revision());
            assert!(
                reported.iter().eq(expected),
                "{reported:?} of {:?} since {}",
                self.written_revisions,
                self.revision
            );
        }
        for (kind, kv) in update.changes() {
            match kind {
                EventKind::Delete => self.entries.remove(&kv.key),
                EventKind::Put => self.entries.insert(kv.key.clone(), kv.value.clone()),
            };
        }
        self.revision = update.revision();
    }

    /// Waits for all outstanding updates, then compares the mirror with the store.
    async fn catch_up(&mut self) {
        while self.written_revisions.last().is_some_and(|last| self.revision < *last) {
            self.next().await;
        }
        let listing = loop {
            // Some injected read failures may remain.
            if let Ok(listing) = list(&*self.store, SYNOD, &self.ranges).await {
                break listing;
            }
        };
        let listing = listing.kvs.iter().map(|kv| (kv.key.clone(), kv.value.clone()));
        assert_eq!(self.entries, listing.collect());
    }
}

#[tokio::test(start_paused = true)]
async fn starts_with_snapshot_and_coalesces_bursts() {
    let mut mirror = CheckedMirror::new(&["a/"]);
    mirror.put("a/1", "x").await;
    mirror.put("b/1", "x").await;
    assert!(mirror.next().await.is_snapshot());
    mirror.put("a/2", "x").await;
    assert!(!mirror.next().await.is_snapshot());
    mirror.put("a/2", "y").await;
    settle().await;
    let last = mirror.put("a/1", "y").await;
    settle().await;
    let update = mirror.next().await;
    assert_eq!(
        (update.is_snapshot(), update.changes().count(), update.revision()),
        (false, 2, last)
    );
    mirror.catch_up().await;
}

#[tokio::test(start_paused = true)]
async fn resyncs_after_compaction() {
    let mut mirror = CheckedMirror::new(&["a/"]);
    mirror.next().await;
    // Nothing here yields to the watch, so all of it is compacted away unseen.
    for value in ["x", "y", "z"] {
        mirror.put("a/1", value).await;
    }
    mirror.store.compact(SYNOD, mirror.written_revisions.last().copied().unwrap()).await.unwrap();
    assert!(mirror.next().await.is_snapshot());
    mirror.catch_up().await;
    mirror.put("a/1", "end").await;
    assert!(!mirror.next().await.is_snapshot(), "the watch resumes");
}

#[tokio::test(start_paused = true)]
async fn reports_or_retries_store_outage() {
    let mut mirror = CheckedMirror::new(&["a/"]);
    mirror.store.fail_reads(&unreachable_error(), 1);
    mirror.watcher.try_next().await.unwrap_err();
    assert!(mirror.next().await.is_snapshot());
    mirror.store.fail_reads(&unreachable_error(), 20);
    mirror.put("a/1", "x").await;
    // Cancel and restart the future repeatedly, as a `select!` loop does.
    let poll_timeout = Duration::from_millis(5);
    let mut timeouts = 0;
    while timeout(poll_timeout, mirror.next()).await.is_err() {
        timeouts += 1;
        assert!(timeouts < 3000, "cancellation must not restart the delay");
    }
    assert!(timeouts > 1000, "{timeouts}: the delay must grow");
    mirror.catch_up().await;
}

#[tokio::test(start_paused = true)]
async fn stopped_store_fails_try_next_and_blocks_next() {
    let mut mirror = CheckedMirror::new(&["a/"]);
    mirror.next().await;
    mirror.store.fail_reads(&Error::Stopped { reason: "it was time".into() }, 2);
    let reported = mirror.watcher.try_next().await;
    assert!(matches!(reported, Err(Error::Stopped { .. })), "{reported:?}");
    timeout(Duration::from_secs(60), mirror.next()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn resumes_from_revision_unless_compacted() {
    let store = FaultyStore::in_memory();
    store.yield_in_reads();
    let known = put(&store, "a/1", "x").await;
    let since = || RangeWatcher::since(store.clone(), SYNOD, KeyRange::prefix("a/"), known);
    let newest = put(&store, "a/2", "x").await;
    let update = since().next().await;
    assert_eq!((update.is_snapshot(), update.changes().count()), (false, 1));
    store.compact(SYNOD, newest.next()).await.unwrap_err();
    let newest = put(&store, "a/3", "x").await;
    store.compact(SYNOD, newest).await.unwrap();
    let update = since().next().await;
    assert_eq!((update.is_snapshot(), update.changes().count()), (true, 3));
}

/// A random action on the store or the watcher.
#[derive(Clone, Copy, Debug)]
enum WatchAction {
    FailReads(usize),
    /// Polls `next` this many times and then drops it.
    Cancel(usize),
    CatchUp,
    Compact,
    Delete(usize),
    Put(usize),
}

const KEYS: [&str; 5] = ["a/1", "a/2", "b/1", "c/1", "c/2"];

fn any_action() -> impl Strategy<Value = WatchAction> {
    prop_oneof![
        1 => (0..3_usize).prop_map(WatchAction::FailReads),
        4 => (1..6_usize).prop_map(WatchAction::Cancel),
        1 => Just(WatchAction::CatchUp),
        1 => Just(WatchAction::Compact),
        2 => (0..KEYS.len()).prop_map(WatchAction::Delete),
        5 => (0..KEYS.len()).prop_map(WatchAction::Put),
    ]
}

async fn run_actions(prefixes: &[&str], steps: &[WatchAction]) {
    let mut mirror = CheckedMirror::new(prefixes);
    let mut newest = Revision::ZERO;
    for (index, step) in steps.iter().enumerate() {
        match *step {
            WatchAction::FailReads(reads) => mirror.store.fail_reads(&unreachable_error(), reads),
            WatchAction::Cancel(polls) => {
                if let Some(update) = poll_times(polls, mirror.watcher.next()).await {
                    mirror.apply(&update);
                }
            }
            WatchAction::CatchUp => mirror.catch_up().await,
            // This fails harmlessly if the revision is already compacted.
            WatchAction::Compact => drop(mirror.store.compact(SYNOD, newest).await),
            WatchAction::Delete(key) => {
                if let Some(revision) = delete(&mirror.store, KEYS[key]).await {
                    newest = mirror.record_write(KEYS[key], revision);
                }
            }
            WatchAction::Put(key) => newest = mirror.put(KEYS[key], &index.to_string()).await,
        }
    }
    mirror.catch_up().await;
}

/// Lets pending writes reach the watcher.
async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Polls a future up to `polls` times, yielding in between, and then drops it.
async fn poll_times<T>(polls: usize, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    for _ in 0..polls {
        if let Poll::Ready(output) = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await {
            return Some(output);
        }
        tokio::task::yield_now().await;
    }
    None
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..Default::default() })]

    #[test]
    fn reports_each_change_exactly_once(steps in prop::collection::vec(any_action(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            run_actions(&["a/"], &steps).await;
            run_actions(&["a/", "c/"], &steps).await;
        });
    }
}
