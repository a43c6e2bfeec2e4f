//! Tests that no waiter stays blocked on a free lock.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use shuttle::future::{block_on, spawn, yield_now};
use shuttle::rand::{RngCore, thread_rng};
use synod_coordination::{QueueEntry, release};
use synod_store::{Bytes, Consistency, KeyRange, LeaseId, RangeRequest, SYNOD};
use tokio::sync::oneshot;

use crate::call::CallContext;
use crate::explore;

async fn lock(ctx: &CallContext, lease: LeaseId) -> QueueEntry<'_, CallContext> {
    let mut entry = QueueEntry::join(ctx, b"name", Some(lease), Bytes::default()).await.unwrap();
    entry.wait().await.unwrap();
    entry
}

async fn unlock(ctx: &CallContext, entry: QueueEntry<'_, CallContext>) {
    release(ctx, entry.key.clone(), entry.create_revision).await.unwrap();
}

async fn grant(ctx: &CallContext, id: u64) -> LeaseId {
    let granted = ctx.store.lease_grant(Some(LeaseId::new(id)), Duration::from_secs(60));
    granted.await.unwrap().id
}

#[test]
fn lock_is_exclusive_and_reaches_all_waiters() {
    explore(1000, || {
        block_on(async {
            let ctx = CallContext::start().await.unwrap();
            let holders = Arc::new(AtomicUsize::new(0));
            let clients = (1..=3).map(|id| {
                let (ctx, holders) = (ctx.clone(), Arc::clone(&holders));
                spawn(async move {
                    let lease = grant(&ctx, id).await;
                    let entry = lock(&ctx, lease).await;
                    assert_eq!(holders.fetch_add(1, Ordering::Relaxed), 0);
                    yield_now().await;
                    holders.fetch_sub(1, Ordering::Relaxed);
                    unlock(&ctx, entry).await;
                })
            });
            for client in clients.collect::<Vec<_>>() {
                client.await.unwrap();
            }
        });
    });
}

/// Polls a future a random number of times, and drops it if it is still pending.
async fn cancel_randomly<F: Future>(future: F) -> Option<F::Output> {
    let mut steps = thread_rng().next_u64() % 12;
    let mut future = pin!(future);
    poll_fn(|context| {
        let done = future.as_mut().poll(context).map(Some);
        steps = steps.saturating_sub(1);
        if steps == 0 && done.is_pending() { Poll::Ready(None) } else { done }
    })
    .await
}

#[test]
fn cancelled_call_does_not_block_waiters() {
    explore(3000, || {
        block_on(async {
            let ctx = CallContext::start().await.unwrap();
            let (first, second) = (grant(&ctx, 1).await, grant(&ctx, 2).await);
            let other = ctx.clone();
            let other = spawn(async move {
                if let Some(entry) = cancel_randomly(lock(&other, first)).await {
                    unlock(&other, entry).await;
                }
            });
            let entry = lock(&ctx, second).await;
            unlock(&ctx, entry).await;
            other.await.unwrap();
        });
    });
}

/// A client disconnects, and retries on another member before its first call is cancelled.
#[test]
fn retry_keeps_lock_after_first_call_is_cancelled() {
    explore(3000, || {
        block_on(async {
            let ctx = CallContext::start().await.unwrap();
            let (holder_lease, waiter_lease) = (grant(&ctx, 1).await, grant(&ctx, 2).await);
            let held = lock(&ctx, holder_lease).await;
            let (joined_tx, joined_rx) = oneshot::channel();
            let abandoned = ctx.clone();
            let abandoned = spawn(async move {
                let entry =
                    QueueEntry::join(&abandoned, b"name", Some(waiter_lease), Bytes::default())
                        .await;
                joined_tx.send(()).unwrap();
                cancel_randomly(entry.unwrap().wait()).await;
            });
            joined_rx.await.unwrap();
            let retry = ctx.clone();
            let retry = spawn(async move { lock(&retry, waiter_lease).await.key.clone() });
            unlock(&ctx, held).await;
            let key = retry.await.unwrap();
            abandoned.await.unwrap();
            for _ in 0..20 {
                yield_now().await;
            }
            let found = ctx
                .range(RangeRequest::new(SYNOD, KeyRange::Key(key)), Consistency::Linearizable)
                .await;
            assert_eq!(found.unwrap().kvs.len(), 1, "the retry holds the lock");
        });
    });
}
