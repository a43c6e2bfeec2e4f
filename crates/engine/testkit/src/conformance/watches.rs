//! Watches deliver whole revisions in order, or fail. They never skip events silently.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_keyspace::Error as KeyspaceError;
use synod_store::{Error, EventKind, KeyRange, Revision, SYNOD, WatchRequest};
use tokio::task::JoinSet;

use super::fixture::{
    StoreFixture, delete, expect_rejected, format_event, put, revision_plus, text,
};

pub(super) async fn watch_defaults_to_new_events(fixture: StoreFixture) {
    let before = fixture.put("old", "1").await;
    let mut events = fixture.watch(KeyRange::all(), None).await;
    assert_eq!(events.start(), revision_plus(before, 1));
    let revision = fixture.put("new", "2").await;
    assert_eq!(events.take(1).await, [format!("{revision} new=2")]);
}

pub(super) async fn watch_replays_history_then_follows(fixture: StoreFixture) {
    let first = fixture.put("a", "1").await;
    let mut expected = vec![format!("{first} a=1")];
    expected.push(format!("{} b=2", fixture.put("b", "2").await));
    expected.push(format!("{} a=3", fixture.put("a", "3").await));
    expected.push(format!("{} a deleted", fixture.delete("a").await));
    let mut whole = fixture.watch(KeyRange::all(), Some(first)).await;
    assert_eq!(whole.start(), first);
    let mut middle = fixture.watch(KeyRange::all(), Some(revision_plus(first, 1))).await;
    expected.push(format!("{} c=4", fixture.put("c", "4").await));
    expected.push(format!("{} b deleted", fixture.delete("b").await));
    assert_eq!(whole.take(expected.len()).await, expected);
    assert_eq!(middle.take(expected.len() - 1).await, expected[1..]);
}

pub(super) async fn watch_waits_for_future_revision(fixture: StoreFixture) {
    let newest = fixture.put("key", "0").await;
    let from = revision_plus(newest, 3);
    let mut events = fixture.watch(KeyRange::all(), Some(from)).await;
    assert_eq!(events.start(), from);
    let mut expected = Vec::new();
    for n in 1..6 {
        let revision = fixture.put("key", &n.to_string()).await;
        if revision >= from {
            expected.push(format!("{revision} key={n}"));
        }
    }
    assert_eq!(events.take(expected.len()).await, expected);
}

pub(super) async fn watch_filters_by_range(fixture: StoreFixture) {
    let first = fixture.put("x", "0").await;
    let mut one = fixture.watch(KeyRange::key("a/1"), Some(first)).await;
    let mut prefix = fixture.watch(KeyRange::prefix("a/"), Some(first)).await;
    let mut expected = Vec::new();
    for key in ["a", "a/1", "b", "a/2", "a0", "a/1"] {
        expected.push((key, format!("{} {key}=v", fixture.put(key, "v").await)));
    }
    let revision = fixture.write(vec![delete(KeyRange::all())]).await;
    expected.extend(["a/1", "a/2"].map(|key| (key, format!("{revision} {key} deleted"))));
    let matching = |filter: fn(&str) -> bool| -> Vec<_> {
        let lines = expected.iter().filter(|(key, _)| filter(key));
        lines.map(|(_, line)| line.clone()).collect()
    };
    let (ones, prefixed) = (matching(|key| key == "a/1"), matching(|key| key.starts_with("a/")));
    assert_eq!(one.take(ones.len()).await, ones);
    assert_eq!(prefix.take(prefixed.len()).await, prefixed);
}

pub(super) async fn events_include_previous_version(fixture: StoreFixture) {
    let mut events = fixture.watch(KeyRange::key("key"), None).await;
    let created = fixture.put("key", "1").await;
    let changed = fixture.put("key", "2").await;
    let deleted = fixture.delete("key").await;
    let event = events.next().await;
    assert_eq!((event.kind(), event.prev.as_ref()), (EventKind::Put, None));
    assert_eq!(event.kv.create_revision, created);
    let index = event.index;
    let event = events.next().await;
    let prev = event.prev.as_ref().expect("there was a version before");
    assert_eq!((text(&prev.value).as_str(), prev.mod_revision), ("1", created));
    assert_eq!((event.kv.version, event.kv.mod_revision), (2, changed));
    assert!(event.index > index, "the index of entries increases");
    let event = events.next().await;
    let prev = event.prev.as_ref().expect("there was a version before");
    assert_eq!((event.kind(), text(&prev.value).as_str()), (EventKind::Delete, "2"));
    assert_eq!((event.kv.mod_revision, event.kv.version), (deleted, 0));
}

pub(super) async fn batches_never_split_revision(fixture: StoreFixture) {
    const KEYS: usize = 100;
    let first = fixture.revision().await;
    let mut live = fixture.watch(KeyRange::all(), None).await;
    let mut written = Vec::new();
    for n in 0..10 {
        let ops = (0..KEYS).map(|key| put(&format!("key-{key:03}"), &n.to_string())).collect();
        written.push(fixture.write(ops).await);
    }
    let mut replay = fixture.watch(KeyRange::all(), Some(first)).await;
    for events in [&mut live, &mut replay] {
        let mut seen = Vec::new();
        while seen.len() < written.len() {
            let batch = events.next_batch().await;
            for revision in batch.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
                assert_eq!(revision.len(), KEYS, "all events of a revision come together");
                seen.push(revision[0].kv.mod_revision);
            }
        }
        assert_eq!(seen, written);
    }
}

pub(super) async fn watch_is_complete_under_concurrent_writes(fixture: StoreFixture) {
    const WRITERS: usize = 4;
    const PUTS: usize = 100;
    let first = revision_plus(fixture.revision().await, 1);
    let mut early = fixture.watch(KeyRange::all(), None).await;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let fixture = fixture.clone();
        writers.spawn(async move {
            let mut acknowledged = Vec::new();
            for n in 0..PUTS {
                let key = format!("key-{}", (writer + n) % 3);
                let value = format!("{writer}.{n}");
                let revision = fixture.put(&key, &value).await;
                acknowledged.push((revision, format!("{revision} {key}={value}")));
            }
            acknowledged
        });
    }
    // This watch starts during the writes, and must replay the earlier ones.
    let mut middle = fixture.watch(KeyRange::all(), Some(first)).await;
    let mut acknowledged = Vec::new();
    while let Some(writer) = writers.join_next().await {
        acknowledged.extend(writer.expect("a writer does not panic"));
    }
    acknowledged.sort();
    assert!(acknowledged.is_sorted_by(|(a, _), (b, _)| a < b), "one revision per transaction");
    let expected: Vec<_> = acknowledged.into_iter().map(|(_, line)| line).collect();
    let mut late = fixture.watch(KeyRange::all(), Some(first)).await;
    for events in [&mut early, &mut middle, &mut late] {
        assert_eq!(events.take(expected.len()).await, expected);
    }
}

pub(super) async fn watch_rejects_compacted_start(fixture: StoreFixture) {
    let first = fixture.put("key", "1").await;
    let second = fixture.put("key", "2").await;
    let third = fixture.put("key", "3").await;
    fixture.store.compact(SYNOD, second).await.expect("the revision is there");
    let watch = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: Some(first) };
    // An implementation may fail at once or with the first batch, but it must fail.
    let rejected = match fixture.store.watch(watch).await {
        Ok(mut watch) => expect_rejected(watch.next().await),
        Err(error) => expect_rejected::<()>(Err(error)),
    };
    assert_eq!(rejected, KeyspaceError::Compacted { requested: first, compacted: second });
    let mut events = fixture.watch(KeyRange::all(), Some(third)).await;
    assert_eq!(events.take(1).await, [format!("{third} key=3")]);
    let empty = WatchRequest { keyspace: SYNOD, range: KeyRange::key(""), from: None };
    assert_eq!(
        expect_rejected(fixture.store.watch(empty).await.map(|_| ())),
        KeyspaceError::EmptyKey
    );
}

pub(super) async fn compaction_never_skips_events_silently(fixture: StoreFixture) {
    const PUTS: usize = 2000;
    const WRITERS: usize = 4;
    let first = revision_plus(fixture.revision().await, 1);
    // This watch is not read during the writes, so that compaction overtakes it if its buffer is
    // small.
    let mut events = fixture.watch(KeyRange::all(), None).await;
    let next = Arc::new(AtomicUsize::new(0));
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        let (fixture, next) = (fixture.clone(), next.clone());
        writers.spawn(async move {
            while next.fetch_add(1, Ordering::Relaxed) < PUTS {
                fixture.put("key", "value").await;
            }
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer.expect("a writer does not panic");
    }
    let last = fixture.revision().await;
    fixture.store.compact(SYNOD, last).await.expect("the revision is there");
    let mut seen = Revision::new(first.get() - 1);
    let mut count = 0;
    let ended = loop {
        match events.try_next().await {
            Ok(event) => {
                assert!(event.kv.mod_revision > seen, "out of order: {}", format_event(&event));
                assert_eq!(event.kv.version, count + 1, "skipped up to {}", format_event(&event));
                (seen, count) = (event.kv.mod_revision, count + 1);
                if seen == last {
                    break None;
                }
            }
            Err(error) => break Some(error),
        }
    };
    match ended {
        None => assert_eq!(count as usize, PUTS),
        Some(Error::Rejected(KeyspaceError::Compacted { compacted, .. })) => {
            assert_eq!(compacted, last);
        }
        Some(other) => panic!("expected Compacted, got {other:?}"),
    }
}
