//! Lease timers.

use std::time::Duration;

use synod_base::LeaseId;
use synod_keyspace::{Command, Op, Put, Txn};
use synod_replica::{Error, LeaseStatus, MachineResponse, ReplicaInput, ReplicaOptions};

use crate::fixture::{ReplicaFixture, SYNOD, seconds, small_options};

fn put_with_lease(node: &mut ReplicaFixture, key: &str, lease: LeaseId) {
    let put = Put::new(SYNOD, key, "v").with_lease(lease);
    node.apply(Command::Txn(Txn::new(vec![Op::Put(put)]))).expect("attached");
}

fn lease_request(
    node: &mut ReplicaFixture,
    input: impl FnOnce(synod_replica::RequestToken) -> ReplicaInput,
) -> Result<LeaseStatus, Error> {
    let token = node.token();
    node.step(input(token));
    node.finish_jobs();
    match node.replies.remove(&token).expect("response exists") {
        Ok(MachineResponse::Lease(status)) => Ok(status),
        Ok(other) => panic!("unexpected response to a lease request: {other:?}"),
        Err(error) => Err(error),
    }
}

fn keep_alive(node: &mut ReplicaFixture, lease: LeaseId) -> Result<LeaseStatus, Error> {
    lease_request(node, |token| ReplicaInput::LeaseKeepAlive { token, lease })
}

fn status(node: &mut ReplicaFixture, lease: LeaseId) -> Result<LeaseStatus, Error> {
    lease_request(node, |token| ReplicaInput::LeaseStatus { token, lease })
}

#[test]
fn expiry_deletes_attached_keys() {
    let mut node = ReplicaFixture::new(small_options());
    let lease = node.grant_lease(7, 10);
    put_with_lease(&mut node, "a", lease);
    assert_eq!(node.replica.next_timeout(), Some(node.now + Duration::from_secs(10)));
    node.run_timeout();
    node.finish_jobs();
    assert_eq!(node.value("a"), None);
    assert!(matches!(status(&mut node, lease), Err(Error::Rejected(_))));
    assert_eq!(node.replica.next_timeout(), None);
}

#[test]
fn renewal_resets_timer_without_log_write() {
    let mut node = ReplicaFixture::new(small_options());
    let lease = node.grant_lease(7, 10);
    put_with_lease(&mut node, "a", lease);
    let entries = node.entries.len();
    node.now = node.now + Duration::from_secs(9);
    let renewed = keep_alive(&mut node, lease).expect("lease exists");
    assert_eq!(renewed.remaining, Duration::from_secs(10));
    node.now = node.now + Duration::from_secs(4);
    node.step(ReplicaInput::Timeout);
    node.finish_jobs();
    assert_eq!(status(&mut node, lease).expect("lease exists").remaining, Duration::from_secs(6));
    assert_eq!(node.entries.len(), entries);
    assert_eq!(node.value("a").as_deref(), Some("v"));
}

/// Guards against etcd bug E14 (etcd #14758 and #20615): a lease was renewed while its keys were
/// already being deleted.
#[test]
fn rejects_renewal_of_expiring_lease() {
    let mut node = ReplicaFixture::new(small_options());
    let lease = node.grant_lease(7, 10);
    node.run_timeout();
    assert!(matches!(keep_alive(&mut node, lease), Err(Error::Rejected(_))));
}

#[test]
fn batches_expiries_in_one_entry() {
    let mut node = ReplicaFixture::new(small_options());
    for id in 1..=50 {
        node.grant_lease(id, 10);
    }
    let before = node.entries.len();
    node.now = seconds(100);
    node.step(ReplicaInput::Timeout);
    node.finish_jobs();
    assert_eq!(node.entries.len(), before + 1);
    assert_eq!(node.replica.keyspaces().leases().count(), 0);
}

#[test]
fn expiry_ignores_request_size_limit() {
    let mut node =
        ReplicaFixture::new(ReplicaOptions { request_bytes_max: 100, ..small_options() });
    for id in 1..=20 {
        node.grant_lease(id, 10);
    }
    node.now = seconds(100);
    node.step(ReplicaInput::Timeout);
    node.finish_jobs();
    assert_eq!(node.replica.keyspaces().leases().count(), 0);
}

#[test]
fn regranted_lease_outlives_old_timer() {
    let mut node = ReplicaFixture::new(small_options());
    let lease = node.grant_lease(7, 10);
    node.apply(Command::LeaseRevoke { id: lease }).expect("revoked");
    node.now = node.now + Duration::from_secs(8);
    node.grant_lease(7, 10);
    node.now = node.now + Duration::from_secs(8);
    node.step(ReplicaInput::Timeout);
    node.finish_jobs();
    assert!(status(&mut node, lease).is_ok());
}

#[test]
fn restart_resets_lease_ttl() {
    let mut node = ReplicaFixture::new(small_options());
    let lease = node.grant_lease(7, 10);
    node.now = node.now + Duration::from_secs(9);
    let mut node = node.reopen().expect("intact");
    node.finish_jobs();
    assert_eq!(status(&mut node, lease).expect("kept").remaining, Duration::from_secs(10));
    node.run_timeout();
    node.finish_jobs();
    assert!(status(&mut node, lease).is_err());
}
