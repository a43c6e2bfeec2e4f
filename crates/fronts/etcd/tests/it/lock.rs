//! Tests of the Lock service.

use std::time::Duration;

use synod_etcd_proto::v3lockpb::lock_client::LockClient;
use synod_etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use synod_testkit::{FaultyStore, WriteGate, WritePhase};
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::test_server::{
    EtcdTestServer, GrpcTestConnection, TIMEOUT, assert_rejected, bytes, origin, text,
};

type LockTask = JoinHandle<Result<LockResponse, Status>>;

/// Requests the lock `name` in a new task.
fn lock(server: &EtcdTestServer, lease: i64) -> LockTask {
    let mut client = server.lock();
    let request = LockRequest { name: bytes("name"), lease };
    tokio::spawn(async move { client.lock(request).await.map(tonic::Response::into_inner) })
}

async fn acquired_key(lock: LockTask) -> String {
    text(&lock.await.unwrap().unwrap().key)
}

async fn unlock(server: &EtcdTestServer, key: &str) {
    server.lock().unlock(UnlockRequest { key: bytes(key) }).await.unwrap();
}

#[tokio::test]
async fn grants_lock_in_arrival_order() {
    let server = EtcdTestServer::new().await;
    for lease in [0xa, 0x3, 0x7] {
        server.grant(lease).await;
    }
    let first = lock(&server, 0xa).await.unwrap().unwrap();
    assert_eq!(text(&first.key), "name/a");
    assert_eq!(first.header.unwrap().revision, 2, "the revision is the fencing token");
    assert_eq!(acquired_key(lock(&server, 0xa)).await, "name/a", "the holder may lock again");
    let second = lock(&server, 0x3);
    // Each waiter watches its predecessor's key and its own.
    server.wait_for_watchers(2).await;
    let third = lock(&server, 0x7);
    server.wait_for_watchers(4).await;
    unlock(&server, "name/a").await;
    assert_eq!(acquired_key(second).await, "name/3");
    assert!(!third.is_finished());
    unlock(&server, "name/3").await;
    assert_eq!(acquired_key(third).await, "name/7");
}

/// Regression test for etcd #11456 (E15 in `docs/internals/etcd-bugs.md`): the lock was granted to
/// a client whose key was deleted, and to the next client as well.
#[tokio::test]
async fn revoked_waiter_does_not_get_lock() {
    let server = EtcdTestServer::new().await;
    for lease in 1..=3 {
        server.grant(lease).await;
    }
    assert_eq!(acquired_key(lock(&server, 1)).await, "name/1");
    let second = lock(&server, 2);
    server.wait_for_watchers(2).await;
    let third = lock(&server, 3);
    server.wait_for_watchers(4).await;
    server.revoke(2).await;
    assert_rejected(second.await.unwrap(), Code::Unknown, "mutex: session is expired");
    server.wait_for_watchers(2).await;
    assert!(!third.is_finished(), "the first client still holds the lock");
    server.revoke(1).await;
    assert_eq!(acquired_key(third).await, "name/3");
    let none = lock(&server, 9).await.unwrap();
    assert_rejected(none, Code::NotFound, "etcdserver: requested lease not found");
}

#[tokio::test]
async fn cancelled_waiter_leaves_queue() {
    let server = EtcdTestServer::new().await;
    server.grant(1).await;
    server.grant(2).await;
    assert_eq!(acquired_key(lock(&server, 1)).await, "name/1");
    let second = lock(&server, 2);
    server.wait_for_watchers(2).await;
    assert_eq!(server.get("name/2").await.as_deref(), Some(""));
    second.abort();
    server.wait_for_watchers(0).await;
    let removed = async { while server.get("name/2").await.is_some() {} };
    tokio::time::timeout(TIMEOUT, removed).await.expect("the waiter's key is deleted");
    assert!(server.get("name/1").await.is_some());
}

/// A client retries before the member notices that its first connection is lost.
#[tokio::test]
async fn retry_keeps_position_after_first_call_is_cancelled() {
    let server = EtcdTestServer::new().await;
    server.grant(1).await;
    server.grant(2).await;
    assert_eq!(acquired_key(lock(&server, 1)).await, "name/1");
    let first_call = lock(&server, 2);
    server.wait_for_watchers(2).await;
    let retry = lock(&server, 2);
    server.wait_for_watchers(4).await;
    first_call.abort();
    server.wait_for_watchers(2).await;
    unlock(&server, "name/1").await;
    assert_eq!(acquired_key(retry).await, "name/2");
    assert!(server.get("name/2").await.is_some(), "the retry holds the lock");
}

#[tokio::test]
async fn timed_out_waiter_leaves_queue() {
    let server = EtcdTestServer::new().await;
    server.grant(1).await;
    server.grant(2).await;
    assert_eq!(acquired_key(lock(&server, 1)).await, "name/1");
    let mut request = tonic::Request::new(LockRequest { name: bytes("name"), lease: 2 });
    request.set_timeout(Duration::from_millis(50));
    let result = tokio::time::timeout(TIMEOUT, server.lock().lock(request)).await;
    let result = result.expect("the server enforces the deadline");
    assert_rejected(result, Code::DeadlineExceeded, "context deadline exceeded");
    let removed = async { while server.get("name/2").await.is_some() {} };
    tokio::time::timeout(TIMEOUT, removed).await.expect("the waiter's key is deleted");
}

#[tokio::test]
async fn cancelling_during_join_leaves_no_key() {
    let server = EtcdTestServer::new().await;
    server.grant(1).await;
    let gate = WriteGate::default();
    let front = server.new_front(|store| FaultyStore::gated(store, WritePhase::After, &gate)).await;
    let mut client = LockClient::with_origin(GrpcTestConnection::open(&front).await, origin());
    let request = LockRequest { name: bytes("name"), lease: 1 };
    let call = tokio::spawn(async move { client.lock(request).await });
    gate.wait_for_writes(1).await;
    assert!(server.get("name/1").await.is_some(), "the entry was written");
    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());
    gate.open();
    let removed = async { while server.get("name/1").await.is_some() {} };
    tokio::time::timeout(TIMEOUT, removed)
        .await
        .expect("the key is deleted before the lease expires");
}

#[tokio::test]
async fn grants_lease_if_none_is_given() {
    let server = EtcdTestServer::new().await;
    let key = acquired_key(lock(&server, 0)).await;
    let lease = i64::from_str_radix(key.strip_prefix("name/").unwrap(), 16).unwrap();
    server.revoke(lease).await;
    assert_eq!(server.get(&key).await, None);
}
