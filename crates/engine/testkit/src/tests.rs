//! Checks that the test stores behave like real ones.

use std::sync::Arc;
use std::time::Duration;

use synod_store::{
    Consistency, Error, KeyRange, Op, Put, RangeRequest, SYNOD, Store, Txn, WatchRequest,
};

use crate::{FaultyStore, MemoryStore, conformance};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_store_conforms() {
    conformance::run(|| async { Arc::new(MemoryStore::new()) as Arc<dyn Store> }).await;
}

#[tokio::test]
async fn expires_lease_on_demand() {
    let store = MemoryStore::new();
    let lease = store.lease_grant(None, Duration::from_secs(600)).await.expect("granted").id;
    let put = Op::Put(Put::new(SYNOD, "key", "value").with_lease(lease));
    store.txn(Txn::new(vec![put])).await.expect("put");
    assert!(store.expire(lease));
    assert!(!store.expire(lease), "the lease has already expired");
    let all = RangeRequest::new(SYNOD, KeyRange::all());
    let left = store.range(all, Consistency::Linearizable).await.expect("read");
    assert_eq!(left.count, 0);
}

#[tokio::test]
async fn watch_ends_when_store_is_dropped() {
    let store = MemoryStore::new();
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let mut watch = store.watch(request).await.expect("watched");
    drop(store);
    assert!(matches!(watch.next().await, Err(Error::Stopped { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faulty_store_without_faults_conforms() {
    conformance::run(|| async { FaultyStore::in_memory() as Arc<dyn Store> }).await;
}
