//! Tests of leases.

use std::time::Duration;

use synod_base::{LeaseId, Revision};
use synod_keyspace::{
    Command, CommandOutcome, Error, KeyRange, LeaseChange, LeaseExpiry, OnExpiry, Op, Put,
    RangeRequest, Txn,
};

use crate::group::{SYNOD, TestGroup, leased_put};

#[test]
fn grant_validates_ttl_and_generates_ids() {
    let mut group = TestGroup::new();
    let grant = |id: u64, ttl: Duration| Command::LeaseGrant { id: LeaseId::new(id), ttl };
    let five = Duration::from_secs(5);
    for ttl in [Duration::ZERO, Duration::from_millis(999), Duration::from_secs(9_000_000_001)] {
        assert_eq!(group.apply(grant(1, ttl)), Err(Error::LeaseTtlOutOfRange));
    }
    group.apply(grant(1, five)).expect("granted");
    assert_eq!(group.apply(grant(1, five)), Err(Error::LeaseExists(LeaseId::new(1))));
    group.apply(grant(0, five)).expect("granted");
    group.apply(grant(0, five)).expect("granted");
    let ids: Vec<_> = group.state.leases().map(|lease| lease.id.get()).collect();
    assert_eq!(ids.len(), 3);
    assert!(ids.iter().all(|id| (1..1 << 63).contains(id)));
}

#[test]
fn expiry_deletes_or_detaches_keys() {
    let mut group = TestGroup::new();
    let generation = group.grant_lease(7);
    let ops =
        vec![leased_put("gone", 7, OnExpiry::Delete), leased_put("stays", 7, OnExpiry::Detach)];
    group.txn(Txn::new(ops)).expect("accepted");
    let attached = group.state.lease_keys(LeaseId::new(7)).expect("exists");
    let attached: Vec<_> =
        attached.iter().map(|entry| (entry.key.to_text_lossy(), entry.on_expiry)).collect();
    let expected = [("gone".into(), OnExpiry::Delete), ("stays".into(), OnExpiry::Detach)];
    assert_eq!(attached, expected);

    // The expiry of an earlier lease with the same id has no effect (etcd bug E14, #15247).
    let stale = LeaseExpiry { lease: LeaseId::new(7), generation: generation - 1 };
    let missing = LeaseExpiry { lease: LeaseId::new(8), generation };
    let applied = group.apply(Command::LeaseExpire { expired: vec![stale, missing] });
    let applied = applied.expect("accepted");
    assert_eq!(applied.outcome, CommandOutcome::LeaseExpired(vec![]));
    assert_eq!(applied.changed, []);

    let due = LeaseExpiry { lease: LeaseId::new(7), generation };
    let applied = group.apply(Command::LeaseExpire { expired: vec![due] }).expect("accepted");
    assert_eq!(applied.outcome, CommandOutcome::LeaseExpired(vec![LeaseId::new(7)]));
    assert_eq!(applied.changed, [(SYNOD, Revision::new(3))]);
    assert_eq!(group.watch(3).expect("readable"), ["3-gone=<v", "3+stays=v<v"]);
    assert_eq!(group.state.lease(LeaseId::new(7)), None);
    let request = RangeRequest::new(SYNOD, KeyRange::key("stays"));
    assert_eq!(group.state.range(&request).expect("readable").kvs[0].lease, None);
}

#[test]
fn put_updates_lease_attachment() {
    let mut group = TestGroup::new();
    group.grant_lease(1);
    group.grant_lease(2);
    let keys = |group: &TestGroup, lease: u64| {
        group.state.lease_keys(LeaseId::new(lease)).expect("exists").len()
    };
    group.txn(Txn::new(vec![leased_put("k", 1, OnExpiry::Delete)])).expect("accepted");
    group.txn(Txn::new(vec![leased_put("k", 2, OnExpiry::Delete)])).expect("accepted");
    assert_eq!((keys(&group, 1), keys(&group, 2)), (0, 1));
    let mut keep = Put::new(SYNOD, "k", "w");
    keep.lease = LeaseChange::Keep;
    group.txn(Txn::new(vec![Op::Put(keep)])).expect("accepted");
    assert_eq!(keys(&group, 2), 1);
    group.apply(Command::LeaseRevoke { id: LeaseId::new(1) }).expect("revoked");
    assert_eq!(group.value("k").as_deref(), Some("w"), "the key moved to another lease");
    group.put("k", "x");
    assert_eq!(keys(&group, 2), 0);
    group.txn(Txn::new(vec![leased_put("k", 2, OnExpiry::Delete)])).expect("accepted");
    group.delete(KeyRange::key("k"));
    assert_eq!(keys(&group, 2), 0);
    let missing = LeaseId::new(9);
    let error = group.apply(Command::LeaseRevoke { id: missing });
    assert_eq!(error, Err(Error::LeaseNotFound(missing)));
}
