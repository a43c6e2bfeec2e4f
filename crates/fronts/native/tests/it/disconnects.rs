//! Tests that broken connections cause no duplicate writes and no missed events.

use std::sync::Arc;

use synod_store::{KeyRange, Op, Put, RangeRequest, SYNOD, Store, Txn, WatchRequest};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::flaky_proxy::FlakyProxy;
use crate::server::{NativeTestServer, connect, serve};

fn put(key: &str, value: usize) -> Txn {
    Txn::new(vec![Op::Put(Put::new(SYNOD, key, value.to_string()))])
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_apply_once_across_disconnects() {
    const WRITERS: usize = 8;
    const WRITES: usize = 100;
    let server = NativeTestServer::start().await;
    let proxy = FlakyProxy::start(server.address, 6_000, 1, &server.tasks).await;
    let store = connect([proxy.address]).await;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let store = store.clone();
        writers.spawn(async move {
            for n in 0..WRITES {
                store.txn(put(&format!("key-{writer}"), n)).await.expect("a known outcome");
            }
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer.unwrap();
    }
    assert!(proxy.disconnects() > 10, "{} disconnects", proxy.disconnects());
    let all = RangeRequest::new(SYNOD, KeyRange::prefix("key-"));
    let kvs = server.member.store().range(all, Default::default()).await.unwrap().kvs;
    // A version counts how often its key was put.
    let versions: Vec<_> = kvs.iter().map(|kv| kv.version as usize).collect();
    assert_eq!(versions, [WRITES; WRITERS]);
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_has_no_gaps_or_duplicates_across_disconnects() {
    const WRITES: usize = 400;
    let server = NativeTestServer::start().await;
    let second_front = serve(&server.member, &server.tasks).await;
    let first_proxy = FlakyProxy::start(server.address, 4_000, 2, &server.tasks).await;
    let second_proxy = FlakyProxy::start(second_front, 4_000, 3, &server.tasks).await;
    let store = connect([first_proxy.address, second_proxy.address]).await;
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::key("key"), from: None };
    let mut watch = store.watch(request).await.unwrap();
    // Drop the client handle, to check that the watch alone keeps the connection alive.
    drop(store);
    let local_store = server.member.store();
    // Limit the writer's lead: the backlog must fit into the bytes between two disconnects.
    let write_permits = Arc::new(Semaphore::new(8));
    let permits = Arc::clone(&write_permits);
    let writer = tokio::spawn(async move {
        for n in 0..WRITES {
            permits.acquire().await.unwrap().forget();
            local_store.txn(put("key", n)).await.unwrap();
        }
    });
    let mut received = Vec::new();
    while received.len() < WRITES {
        let batch = watch.next().await.unwrap();
        write_permits.add_permits(batch.events.len());
        received.extend(batch.events.iter().map(|event| event.kv.value.to_text_lossy()));
    }
    writer.await.unwrap();
    let expected: Vec<_> = (0..WRITES).map(|n| n.to_string()).collect();
    assert_eq!(received, expected);
    assert!(
        first_proxy.disconnects() > 3 && second_proxy.disconnects() > 3,
        "{} and {} disconnects",
        first_proxy.disconnects(),
        second_proxy.disconnects()
    );
}
