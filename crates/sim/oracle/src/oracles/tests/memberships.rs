//! Tests the memberships that snapshots carry and that members use after a snapshot.

use synod_base::{Bytes, Encode, LogIndex, MemberId, decode_all, encode_to_vec};
use synod_raft::{Membership, MessageBody, SnapshotMeta};

use super::harness::{
    CheckResult, FakeFrame, FakeLog, OracleHarness, failed_oracle, log_position, voters,
};
use crate::cluster::RaftSummary;

/// Returns a joint membership in which member 4 replaces member 3.
fn joint() -> Membership {
    let list = |members: &[u64]| -> Vec<MemberId> {
        members.iter().map(|member| MemberId::new(*member)).collect()
    };
    let mut bytes = encode_to_vec(&list(&[1, 2, 4]));
    list(&[1, 2, 3]).encode(&mut bytes);
    list(&[]).encode(&mut bytes);
    decode_all(&bytes).expect("a membership")
}

/// Starts three members led by member 1, and commits the joint membership as entry 2.
fn joint_cluster() -> (OracleHarness, FakeLog) {
    let mut harness = OracleHarness::new();
    let empty = FakeLog::new(&[]);
    for member in 1..=3 {
        harness.start(member, empty.follower(0, 0), &empty).expect("a fresh member");
        harness.persist(member, &[FakeFrame::HardState(1, Some(1))]);
    }
    let log = FakeLog::new(&[1, 1]).with_membership_at(2, joint());
    for member in [1, 2] {
        harness.persist(
            member,
            &[FakeFrame::Entry(log_position(1, 1)), FakeFrame::Entry(log_position(2, 1))],
        );
    }
    harness.step(1, log.leader(1, 0), &log).expect("a change of the membership");
    harness.step(1, log.leader(1, 2), &log).expect("it is committed");
    (harness, log)
}

fn send_snapshot(index: u64, membership: Membership) -> CheckResult {
    let (mut harness, _) = joint_cluster();
    let snapshot =
        SnapshotMeta { position: log_position(index, 1), membership, len: 1, checksum: 0 };
    let bytes = Bytes::from(&[0][..]);
    harness.send(1, 3, 1, MessageBody::SnapshotChunk { snapshot, offset: 0, digest: 0, bytes })
}

/// Restarts `member` from a snapshot of both entries.
fn restore(member: u64, membership: Membership) -> CheckResult {
    let (mut harness, log) = joint_cluster();
    let state = RaftSummary {
        first_retained: LogIndex::new(3),
        snapshot: log_position(2, 1),
        vote: (member == 3).then(|| MemberId::new(1)),
        ..log.follower(1, 2)
    };
    harness.crash(member, false);
    harness.start(member, state, &log.with_membership(membership))
}

#[test]
fn snapshot_carries_membership_of_last_entry() {
    send_snapshot(1, voters(&[1, 2, 3])).expect("the change came later");
    send_snapshot(2, joint()).expect("both halves");
    for (index, wrong) in [
        (1, joint()),
        (2, joint().without_outgoing()),
        (2, voters(&[1, 2, 3])),
        (2, Membership::default()),
    ] {
        assert_eq!(failed_oracle(send_snapshot(index, wrong)), "membership-in-force");
    }
}

#[test]
fn restored_member_uses_joint_membership() {
    for member in [3, 4] {
        restore(member, joint()).expect("the snapshot's membership");
        for wrong in [joint().without_outgoing(), voters(&[1, 2, 3])] {
            assert_eq!(failed_oracle(restore(member, wrong)), "membership-in-force");
        }
    }
}

#[test]
fn new_member_starts_without_membership() {
    let (mut harness, _) = joint_cluster();
    let empty = FakeLog::new(&[]).with_membership(Membership::default());
    harness.start(4, empty.follower(0, 0), &empty).expect("a new member has no membership");
    // An initial voter must know the initial membership.
    let restart = |membership: Membership| -> CheckResult {
        let (mut harness, _) = joint_cluster();
        harness.crash(3, false);
        let state = RaftSummary { vote: Some(MemberId::new(1)), ..empty.follower(1, 0) };
        harness.start(3, state, &empty.clone().with_membership(membership))
    };
    restart(voters(&[1, 2, 3])).expect("the initial membership");
    for wrong in [voters(&[1, 2]), Membership::default()] {
        assert_eq!(failed_oracle(restart(wrong)), "membership-in-force");
    }
}
