//! Tests graceful shutdown.

use std::time::Duration;

use synod_store::{Error, KeyRange, SYNOD, Store, WatchRequest};

use crate::support::{open, put};

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_finishes_accepted_writes_and_rejects_new_ones() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    let store = member.store();
    let stopped = member.stopped();
    let writes: Vec<_> = (0..100)
        .map(|n| {
            let store = store.clone();
            tokio::spawn(async move { put(&store, &format!("key-{n}"), "value").await })
        })
        .collect();
    member.shutdown().await;
    let mut accepted = 0;
    for write in writes {
        match write.await.unwrap() {
            Ok(_) => accepted += 1,
            Err(Error::Stopped { .. }) => {}
            Err(other) => panic!("unexpected error: {other}"),
        }
    }
    assert!(matches!(put(&store, "late", "value").await, Err(Error::Stopped { .. })));
    assert_eq!(tokio::time::timeout(TIMEOUT, stopped).await.unwrap(), "it was shut down");

    let member = open(directory.path());
    let keys = member
        .store()
        .range(
            synod_store::RangeRequest::new(SYNOD, KeyRange::all()),
            synod_store::Consistency::Linearizable,
        )
        .await
        .unwrap();
    assert_eq!(keys.count, accepted);
}

#[tokio::test]
async fn shutdown_ends_watches() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let mut watch = member.store().watch(request).await.unwrap();
    put(&member.store(), "key", "value").await.unwrap();
    assert_eq!(watch.next().await.unwrap().events.len(), 1);
    member.shutdown().await;
    let end = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap();
    assert!(matches!(end, Err(Error::Stopped { .. })), "{end:?}");
}

#[tokio::test]
async fn drop_unlocks_directory() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    let store = member.store();
    put(&store, "key", "value").await.unwrap();
    drop(member);
    open(directory.path());
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_watcher_misses_no_events() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    let store = member.store();
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::prefix("key"), from: None };
    let mut watch = store.watch(request).await.unwrap();
    for n in 0..200 {
        put(&store, &format!("key-{n}"), "value").await.unwrap();
    }
    let mut seen = Vec::new();
    while seen.len() < 200 {
        let batch = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        seen.extend(batch.events.iter().map(|event| event.kv.mod_revision.get()));
    }
    let start = watch.start().get();
    assert_eq!(seen, (start..start + 200).collect::<Vec<_>>());
}
