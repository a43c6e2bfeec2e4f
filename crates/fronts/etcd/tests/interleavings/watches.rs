//! Whoever waits for a change hears of it, whatever the hub does meanwhile.

use shuttle::future::{block_on, spawn};
use synod_store::{Bytes, Consistency, DeleteRange, KeyRange, Op, Put, RangeRequest, SYNOD, Txn};

use crate::call::Shared;
use crate::watchers::Waiting;
use crate::{Error, explore};

async fn put(shared: &Shared, key: &'static str) {
    let put = Op::Put(Put::new(SYNOD, key, Bytes::default()));
    shared.txn(Txn::new(vec![put])).await.unwrap();
}

async fn delete(shared: &Shared, key: &'static str) {
    let delete = Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)));
    shared.txn(Txn::new(vec![delete])).await.unwrap();
}

/// Waits as the queue of a lock does: reads, and then has the hub tell of what comes after that.
async fn wait_until_gone(shared: &Shared, key: &'static str) {
    let read = RangeRequest::new(SYNOD, KeyRange::key(key));
    loop {
        let found = shared.range(read.clone(), Consistency::Linearizable).await.unwrap();
        if found.kvs.is_empty() {
            return;
        }
        let waiting = Waiting::new(&shared.hub);
        waiting.or_for_deletion(KeyRange::key(key), found.revision).end().await.unwrap();
    }
}

#[test]
fn a_deletion_is_heard_of_by_who_read_the_key_before() {
    explore(3000, || {
        block_on(async {
            let shared = Shared::start().await.unwrap();
            put(&shared, "a").await;
            put(&shared, "b").await;
            let deletions = shared.clone();
            let deletions = spawn(async move {
                delete(&deletions, "a").await;
                put(&deletions, "other").await;
                delete(&deletions, "b").await;
            });
            let other = shared.clone();
            let other = spawn(async move { wait_until_gone(&other, "b").await });
            wait_until_gone(&shared, "a").await;
            other.await.unwrap();
            deletions.await.unwrap();
        });
    });
}

#[test]
fn whoever_waits_is_told_of_the_end() {
    explore(1000, || {
        block_on(async {
            let shared = Shared::start().await.unwrap();
            let writer = shared.clone();
            let writer = spawn(async move { put(&writer, "a").await });
            let tasks = shared.tasks.clone();
            let end = spawn(async move { tasks.cancel() });
            for _ in 0..2 {
                let waiting = Waiting::new(&shared.hub);
                let waiting =
                    waiting.or_for_deletion(KeyRange::key("a"), shared.standing.revision());
                assert_eq!(waiting.end().await, Err(Error::Stopped));
            }
            end.await.unwrap();
            writer.await.unwrap();
        });
    });
}
