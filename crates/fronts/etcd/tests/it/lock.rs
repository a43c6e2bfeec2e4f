//! Locks that the server takes.

use std::time::Duration;

use synod_etcd_proto::v3lockpb::lock_client::LockClient;
use synod_etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use synod_testkit::{FaultyStore, WriteGate, WritePhase};
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::world::{Connection, SOON, World, assert_refused, bytes, origin, text};

type Lock = JoinHandle<Result<LockResponse, Status>>;

/// Asks for the lock `name`.
fn lock(world: &World, lease: i64) -> Lock {
    let mut client = world.lock();
    let request = LockRequest { name: bytes("name"), lease };
    tokio::spawn(async move { client.lock(request).await.map(tonic::Response::into_inner) })
}

async fn key(lock: Lock) -> String {
    text(&lock.await.unwrap().unwrap().key)
}

async fn unlock(world: &World, key: &str) {
    world.lock().unlock(UnlockRequest { key: bytes(key) }).await.unwrap();
}

#[tokio::test]
async fn a_lock_passes_on_in_the_order_of_arrival() {
    let world = World::new().await;
    for lease in [0xa, 0x3, 0x7] {
        world.grant(lease).await;
    }
    let first = lock(&world, 0xa).await.unwrap().unwrap();
    assert_eq!(text(&first.key), "name/a");
    assert_eq!(first.header.unwrap().revision, 2, "whose revision fences off who had it before");
    assert_eq!(key(lock(&world, 0xa)).await, "name/a", "who has it may ask again");
    let second = lock(&world, 0x3);
    // Each watches the one before and itself.
    world.watchers_are(2).await;
    let third = lock(&world, 0x7);
    world.watchers_are(4).await;
    unlock(&world, "name/a").await;
    assert_eq!(key(second).await, "name/3");
    assert!(!third.is_finished());
    unlock(&world, "name/3").await;
    assert_eq!(key(third).await, "name/7");
}

/// E15, etcd #11456: the lock went to someone whose key was gone, and to the next one as well.
#[tokio::test]
async fn a_lock_is_not_granted_to_a_lease_that_ended_while_it_waited() {
    let world = World::new().await;
    for lease in 1..=3 {
        world.grant(lease).await;
    }
    assert_eq!(key(lock(&world, 1)).await, "name/1");
    let second = lock(&world, 2);
    world.watchers_are(2).await;
    let third = lock(&world, 3);
    world.watchers_are(4).await;
    world.revoke(2).await;
    assert_refused(second.await.unwrap(), Code::Unknown, "mutex: session is expired");
    world.watchers_are(2).await;
    assert!(!third.is_finished(), "the first still has it");
    world.revoke(1).await;
    assert_eq!(key(third).await, "name/3");
    let none = lock(&world, 9).await.unwrap();
    assert_refused(none, Code::NotFound, "etcdserver: requested lease not found");
}

#[tokio::test]
async fn who_stops_waiting_leaves_the_queue() {
    let world = World::new().await;
    world.grant(1).await;
    world.grant(2).await;
    assert_eq!(key(lock(&world, 1)).await, "name/1");
    let second = lock(&world, 2);
    world.watchers_are(2).await;
    assert_eq!(world.get("name/2").await.as_deref(), Some(""));
    second.abort();
    world.watchers_are(0).await;
    let left = async { while world.get("name/2").await.is_some() {} };
    tokio::time::timeout(SOON, left).await.expect("its key goes at once");
    assert!(world.get("name/1").await.is_some());
}

/// A client that has lost its connection asks again before the member knows that it has.
#[tokio::test]
async fn who_asks_again_has_the_place_whatever_becomes_of_the_first_call() {
    let world = World::new().await;
    world.grant(1).await;
    world.grant(2).await;
    assert_eq!(key(lock(&world, 1)).await, "name/1");
    let lost = lock(&world, 2);
    world.watchers_are(2).await;
    let again = lock(&world, 2);
    world.watchers_are(4).await;
    lost.abort();
    world.watchers_are(2).await;
    unlock(&world, "name/1").await;
    assert_eq!(key(again).await, "name/2");
    assert!(world.get("name/2").await.is_some(), "it has the lock");
}

#[tokio::test]
async fn a_lock_that_is_not_free_in_time_is_given_up() {
    let world = World::new().await;
    world.grant(1).await;
    world.grant(2).await;
    assert_eq!(key(lock(&world, 1)).await, "name/1");
    let mut request = tonic::Request::new(LockRequest { name: bytes("name"), lease: 2 });
    request.set_timeout(Duration::from_millis(50));
    let late = tokio::time::timeout(SOON, world.lock().lock(request)).await;
    let late = late.expect("it ends by itself");
    assert_refused(late, Code::DeadlineExceeded, "context deadline exceeded");
    let left = async { while world.get("name/2").await.is_some() {} };
    tokio::time::timeout(SOON, left).await.expect("its key goes at once");
}

#[tokio::test]
async fn who_goes_before_the_place_is_told_leaves_no_key() {
    let world = World::new().await;
    world.grant(1).await;
    let gate = WriteGate::default();
    let front = world.front(|store| FaultyStore::gated(store, WritePhase::After, &gate)).await;
    let mut client = LockClient::with_origin(Connection::open(&front).await, origin());
    let request = LockRequest { name: bytes("name"), lease: 1 };
    let call = tokio::spawn(async move { client.lock(request).await });
    gate.arrived(1).await;
    assert!(world.get("name/1").await.is_some(), "the place is taken");
    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());
    gate.open();
    let left = async { while world.get("name/1").await.is_some() {} };
    tokio::time::timeout(SOON, left).await.expect("nobody else has to wait for the lease's end");
}

#[tokio::test]
async fn a_lock_without_a_lease_gets_one() {
    let world = World::new().await;
    let key = key(lock(&world, 0)).await;
    let lease = i64::from_str_radix(key.strip_prefix("name/").unwrap(), 16).unwrap();
    world.revoke(lease).await;
    assert_eq!(world.get(&key).await, None);
}
