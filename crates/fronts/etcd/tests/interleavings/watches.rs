//! Tests that a waiter sees every change, whatever state the hub is in.

use shuttle::future::{block_on, spawn};
use synod_store::{Bytes, Consistency, DeleteRange, KeyRange, Op, Put, RangeRequest, SYNOD, Txn};

use crate::call::CallContext;
use crate::watchers::ChangeWaiter;
use crate::{Error, explore};

async fn put(ctx: &CallContext, key: &'static str) {
    let put = Op::Put(Put::new(SYNOD, key, Bytes::default()));
    ctx.txn(Txn::new(vec![put])).await.unwrap();
}

async fn delete(ctx: &CallContext, key: &'static str) {
    let delete = Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)));
    ctx.txn(Txn::new(vec![delete])).await.unwrap();
}

/// Waits like a lock queue: reads the key, then watches for a later deletion.
async fn wait_until_gone(ctx: &CallContext, key: &'static str) {
    let read = RangeRequest::new(SYNOD, KeyRange::key(key));
    loop {
        let found = ctx.range(read.clone(), Consistency::Linearizable).await.unwrap();
        if found.kvs.is_empty() {
            return;
        }
        let waiter = ChangeWaiter::new(&ctx.hub);
        waiter.or_deletion(KeyRange::key(key), found.revision).wait().await.unwrap();
    }
}

#[test]
fn waiter_sees_deletion_after_read() {
    explore(3000, || {
        block_on(async {
            let ctx = CallContext::start().await.unwrap();
            put(&ctx, "a").await;
            put(&ctx, "b").await;
            let deletions = ctx.clone();
            let deletions = spawn(async move {
                delete(&deletions, "a").await;
                put(&deletions, "other").await;
                delete(&deletions, "b").await;
            });
            let other = ctx.clone();
            let other = spawn(async move { wait_until_gone(&other, "b").await });
            wait_until_gone(&ctx, "a").await;
            other.await.unwrap();
            deletions.await.unwrap();
        });
    });
}

#[test]
fn waiters_fail_on_shutdown() {
    explore(1000, || {
        block_on(async {
            let ctx = CallContext::start().await.unwrap();
            let writer = ctx.clone();
            let writer = spawn(async move { put(&writer, "a").await });
            let tasks = ctx.tasks.clone();
            let shutdown = spawn(async move { tasks.cancel() });
            for _ in 0..2 {
                let waiter = ChangeWaiter::new(&ctx.hub);
                let waiter = waiter.or_deletion(KeyRange::key("a"), ctx.status_cache.revision());
                assert_eq!(waiter.wait().await, Err(Error::Stopped));
            }
            shutdown.await.unwrap();
            writer.await.unwrap();
        });
    });
}
