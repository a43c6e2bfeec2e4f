//! A lock that is free has nobody waiting for it.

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

use crate::call::Shared;
use crate::explore;

async fn take(shared: &Shared, lease: LeaseId) -> QueueEntry<'_, Shared> {
    let mut place = QueueEntry::join(shared, b"name", Some(lease), Bytes::default()).await.unwrap();
    place.wait().await.unwrap();
    place
}

async fn free(shared: &Shared, place: QueueEntry<'_, Shared>) {
    release(shared, place.key.clone(), place.created).await.unwrap();
}

async fn grant(shared: &Shared, id: u64) -> LeaseId {
    let granted = shared.store.lease_grant(Some(LeaseId::new(id)), Duration::from_secs(60));
    granted.await.unwrap().id
}

#[test]
fn a_lock_goes_to_all_who_want_it_and_never_to_two() {
    explore(1000, || {
        block_on(async {
            let shared = Shared::start().await.unwrap();
            let holders = Arc::new(AtomicUsize::new(0));
            let clients = (1..=3).map(|id| {
                let (shared, holders) = (shared.clone(), Arc::clone(&holders));
                spawn(async move {
                    let lease = grant(&shared, id).await;
                    let place = take(&shared, lease).await;
                    assert_eq!(holders.fetch_add(1, Ordering::Relaxed), 0);
                    yield_now().await;
                    holders.fetch_sub(1, Ordering::Relaxed);
                    free(&shared, place).await;
                })
            });
            for client in clients.collect::<Vec<_>>() {
                client.await.unwrap();
            }
        });
    });
}

/// Lets a future take some steps, and drops it if it is not done by then.
async fn abandon<F: Future>(future: F) -> Option<F::Output> {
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
fn a_call_that_is_dropped_anywhere_keeps_nobody_waiting() {
    explore(3000, || {
        block_on(async {
            let shared = Shared::start().await.unwrap();
            let (first, second) = (grant(&shared, 1).await, grant(&shared, 2).await);
            let other = shared.clone();
            let other = spawn(async move {
                if let Some(place) = abandon(take(&other, first)).await {
                    free(&other, place).await;
                }
            });
            let place = take(&shared, second).await;
            free(&shared, place).await;
            other.await.unwrap();
        });
    });
}

/// The client of the first call has left, and asks again elsewhere before anybody there knows.
#[test]
fn a_lease_that_asks_again_has_the_lock_whenever_the_first_call_ends() {
    explore(3000, || {
        block_on(async {
            let shared = Shared::start().await.unwrap();
            let (one, other) = (grant(&shared, 1).await, grant(&shared, 2).await);
            let held = take(&shared, one).await;
            let (begun, has_begun) = oneshot::channel();
            let left = shared.clone();
            let left = spawn(async move {
                let place = QueueEntry::join(&left, b"name", Some(other), Bytes::default()).await;
                begun.send(()).unwrap();
                abandon(place.unwrap().wait()).await;
            });
            has_begun.await.unwrap();
            let again = shared.clone();
            let again = spawn(async move { take(&again, other).await.key.clone() });
            free(&shared, held).await;
            let key = again.await.unwrap();
            left.await.unwrap();
            for _ in 0..20 {
                yield_now().await;
            }
            let found = shared
                .range(RangeRequest::new(SYNOD, KeyRange::Key(key)), Consistency::Linearizable)
                .await;
            assert_eq!(found.unwrap().kvs.len(), 1, "it has the lock");
        });
    });
}
