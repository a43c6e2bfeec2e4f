//! A follower misses nothing and is told nothing twice, whatever happens to the store and to it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use proptest::prelude::*;
use synod_controller::{Follow, News, list};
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

/// A follower, what it has told, and what there was to be told.
struct Copy {
    store: Arc<FaultyStore>,
    ranges: Vec<KeyRange>,
    follow: Follow,
    entries: BTreeMap<Bytes, Bytes>,
    revision: Revision,
    /// The revisions that changed something in the ranges.
    written: BTreeSet<Revision>,
}

impl Copy {
    fn new(prefixes: &[&str]) -> Self {
        let store = FaultyStore::in_memory();
        store.yield_in_reads();
        let ranges: Vec<_> = prefixes.iter().map(|prefix| KeyRange::prefix(*prefix)).collect();
        let follow = Follow::new(store.clone(), SYNOD, ranges.clone());
        let (entries, revision, written) = Default::default();
        Self { store, ranges, follow, entries, revision, written }
    }

    async fn put(&mut self, key: &str, value: &str) -> Revision {
        let revision = put(&self.store, key, value).await;
        self.note(key, revision)
    }

    fn note(&mut self, key: &str, revision: Revision) -> Revision {
        if self.ranges.iter().any(|range| range.contains(key.as_bytes())) {
            self.written.insert(revision);
        }
        revision
    }

    async fn next(&mut self) -> News {
        // On a clock that runs only while everyone waits.
        let news = timeout(Duration::from_secs(3600), self.follow.next()).await.expect("news");
        self.take(&news);
        news
    }

    fn take(&mut self, news: &News) {
        if news.is_all() {
            self.entries.clear();
        } else {
            let told: Vec<_> = news.changes().map(|(_, kv)| kv.mod_revision).collect();
            let due = self.written.range(self.revision.next()..=news.revision());
            assert!(told.iter().eq(due), "{told:?} of {:?} since {}", self.written, self.revision);
        }
        for (kind, kv) in news.changes() {
            match kind {
                EventKind::Delete => self.entries.remove(&kv.key),
                EventKind::Put => self.entries.insert(kv.key.clone(), kv.value.clone()),
            };
        }
        self.revision = news.revision();
    }

    /// Goes on until all is told, and compares it with what there is.
    async fn catch_up(&mut self) {
        while self.written.last().is_some_and(|last| self.revision < *last) {
            self.next().await;
        }
        let found = loop {
            // Some reads may still be to fail.
            if let Ok(found) = list(&*self.store, SYNOD, &self.ranges).await {
                break found;
            }
        };
        let found = found.kvs.iter().map(|kv| (kv.key.clone(), kv.value.clone()));
        assert_eq!(self.entries, found.collect());
    }
}

#[tokio::test(start_paused = true)]
async fn everything_comes_first_and_then_a_burst_as_one() {
    let mut copy = Copy::new(&["a/"]);
    copy.put("a/1", "x").await;
    copy.put("b/1", "x").await;
    assert!(copy.next().await.is_all());
    copy.put("a/2", "x").await;
    assert!(!copy.next().await.is_all());
    copy.put("a/2", "y").await;
    arrive().await;
    let last = copy.put("a/1", "y").await;
    arrive().await;
    let news = copy.next().await;
    assert_eq!((news.is_all(), news.changes().count(), news.revision()), (false, 2, last));
    copy.catch_up().await;
}

#[tokio::test(start_paused = true)]
async fn whoever_was_overtaken_by_compaction_gets_everything_again() {
    let mut copy = Copy::new(&["a/"]);
    copy.next().await;
    // Nothing here yields to the watch, so all of it is compacted away unseen.
    for value in ["x", "y", "z"] {
        copy.put("a/1", value).await;
    }
    copy.store.compact(SYNOD, copy.written.last().copied().unwrap()).await.unwrap();
    assert!(copy.next().await.is_all());
    copy.catch_up().await;
    copy.put("a/1", "end").await;
    assert!(!copy.next().await.is_all(), "and it watches again");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_away_is_outlasted_or_told() {
    let mut copy = Copy::new(&["a/"]);
    copy.store.fail_reads(&unreachable_error(), 1);
    copy.follow.try_next().await.unwrap_err();
    assert!(copy.next().await.is_all());
    copy.store.fail_reads(&unreachable_error(), 20);
    copy.put("a/1", "x").await;
    // Whoever waits for it does so for other things, too, and begins anew after each.
    let moment = Duration::from_millis(5);
    let mut waits = 0;
    while timeout(moment, copy.next()).await.is_err() {
        waits += 1;
        assert!(waits < 3000, "the pauses go on meanwhile");
    }
    assert!(waits > 1000, "{waits}: the pauses grow");
    copy.catch_up().await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_stopped_is_told_or_waited_for() {
    let mut copy = Copy::new(&["a/"]);
    copy.next().await;
    copy.store.fail_reads(&Error::Stopped { reason: "it was time".into() }, 2);
    let told = copy.follow.try_next().await;
    assert!(matches!(told, Err(Error::Stopped { .. })), "{told:?}");
    timeout(Duration::from_secs(60), copy.next()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn whoever_knows_a_revision_gets_what_changed_since_or_everything() {
    let store = FaultyStore::in_memory();
    store.yield_in_reads();
    let known = put(&store, "a/1", "x").await;
    let since = || Follow::since(store.clone(), SYNOD, KeyRange::prefix("a/"), known);
    let newest = put(&store, "a/2", "x").await;
    let news = since().next().await;
    assert_eq!((news.is_all(), news.changes().count()), (false, 1));
    store.compact(SYNOD, newest.next()).await.unwrap_err();
    let newest = put(&store, "a/3", "x").await;
    store.compact(SYNOD, newest).await.unwrap();
    let news = since().next().await;
    assert_eq!((news.is_all(), news.changes().count()), (true, 3));
}

/// Something that happens to the store, or to the follower.
#[derive(Clone, Copy, Debug)]
enum Step {
    Away(usize),
    /// It is polled so many times, and then given up.
    Cancel(usize),
    Catch,
    Compact,
    Delete(usize),
    Put(usize),
}

const KEYS: [&str; 5] = ["a/1", "a/2", "b/1", "c/1", "c/2"];

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => (0..3_usize).prop_map(Step::Away),
        4 => (1..6_usize).prop_map(Step::Cancel),
        1 => Just(Step::Catch),
        1 => Just(Step::Compact),
        2 => (0..KEYS.len()).prop_map(Step::Delete),
        5 => (0..KEYS.len()).prop_map(Step::Put),
    ]
}

async fn follow_through(prefixes: &[&str], steps: &[Step]) {
    let mut copy = Copy::new(prefixes);
    let mut newest = Revision::ZERO;
    for (at, step) in steps.iter().enumerate() {
        match *step {
            Step::Away(reads) => copy.store.fail_reads(&unreachable_error(), reads),
            Step::Cancel(polls) => {
                if let Some(news) = poll_times(polls, copy.follow.next()).await {
                    copy.take(&news);
                }
            }
            Step::Catch => copy.catch_up().await,
            // Refused when that much is compacted already, which changes nothing.
            Step::Compact => drop(copy.store.compact(SYNOD, newest).await),
            Step::Delete(key) => {
                if let Some(revision) = delete(&copy.store, KEYS[key]).await {
                    newest = copy.note(KEYS[key], revision);
                }
            }
            Step::Put(key) => newest = copy.put(KEYS[key], &at.to_string()).await,
        }
    }
    copy.catch_up().await;
}

/// Lets what was written get to the follower.
async fn arrive() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Polls a future so many times, lets others run in between, and drops it.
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
    fn nothing_is_lost_and_nothing_told_twice(steps in prop::collection::vec(step(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            follow_through(&["a/"], &steps).await;
            follow_through(&["a/", "c/"], &steps).await;
        });
    }
}
