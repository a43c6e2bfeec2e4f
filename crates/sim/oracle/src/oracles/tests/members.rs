//! Tests the oracles for member state and messages.

use synod_base::{Digest, Encode, LogIndex, LogPosition, MemberId, Term, decode_all};
use synod_raft::{Membership, MessageBody};

use super::harness::{
    CheckResult, FakeFrame, FakeLog, OracleHarness, failed_oracle, log_position, matched, voters,
};
use crate::cluster::RaftSummary;

/// Starts three members with empty logs in term 1.
fn three_members() -> OracleHarness {
    let mut harness = OracleHarness::new();
    let log = FakeLog::new(&[]);
    for member in 1..=3 {
        harness.start(member, log.follower(0, 0), &log).expect("a fresh member");
        harness.persist(member, &[FakeFrame::HardState(1, Some(1))]);
    }
    harness
}

/// Makes `count` entries of term 1 durable on these members.
fn persist_entries(harness: &mut OracleHarness, members: &[u64], count: u64) {
    let frames: Vec<FakeFrame> =
        (1..=count).map(|index| FakeFrame::Entry(log_position(index, 1))).collect();
    for member in members {
        harness.persist(*member, &frames);
    }
}

fn vote(member: u64) -> Option<MemberId> {
    Some(MemberId::new(member))
}

#[test]
fn accepts_valid_leader_change() {
    let mut harness = three_members();
    let log = FakeLog::new(&[1, 1]);
    harness.step(1, log.leader(1, 0), &log).expect("a leader");
    persist_entries(&mut harness, &[1, 2], 2);
    harness.send(2, 1, 1, matched(2)).expect("an acknowledgement");
    harness.step(1, log.leader(1, 2), &log).expect("a commit");
    persist_entries(&mut harness, &[3], 2);
    harness.step(3, log.follower(1, 2), &log).expect("a follower learns the commit");
    harness.crash(1, false);
    let state = RaftSummary { vote: vote(1), ..log.follower(1, 0) };
    harness.start(1, state, &log).expect("a restart");
    let longer = FakeLog::new(&[1, 1, 2]);
    harness.step(2, longer.leader(2, 0), &longer).expect("the next leader");
}

#[test]
fn detects_two_leaders_in_one_term() {
    let mut harness = three_members();
    let log = FakeLog::new(&[]);
    harness.step(1, log.leader(1, 0), &log).expect("a leader");
    assert_eq!(failed_oracle(harness.step(2, log.leader(1, 0), &log)), "election-safety");
}

#[test]
fn detects_leader_missing_committed_entry() {
    let mut harness = three_members();
    let log = FakeLog::new(&[1, 1]);
    persist_entries(&mut harness, &[1, 2], 2);
    harness.step(1, log.leader(1, 2), &log).expect("a commit");
    let short = FakeLog::new(&[1]);
    assert_eq!(failed_oracle(harness.step(3, short.leader(2, 0), &short)), "leader-completeness");
}

#[test]
fn allows_late_leader_of_older_term() {
    let mut harness = three_members();
    let log = FakeLog::new(&[2]);
    for member in [1, 2] {
        harness.persist(
            member,
            &[FakeFrame::HardState(2, Some(1)), FakeFrame::Entry(log_position(1, 2))],
        );
    }
    harness.step(1, log.leader(2, 1), &log).expect("a commit in term 2");
    let empty = FakeLog::new(&[]);
    harness.step(3, empty.leader(1, 0), &empty).expect("elected in term 1, which is over");
}

#[test]
fn detects_changed_committed_entry() {
    let mut harness = three_members();
    let log = FakeLog::new(&[1]);
    persist_entries(&mut harness, &[1, 2], 1);
    harness.step(1, log.leader(1, 1), &log).expect("a commit");
    let other = FakeLog::new(&[2]);
    assert_eq!(
        failed_oracle(harness.step(3, other.follower(2, 1), &other)),
        "state-machine-safety"
    );
}

#[test]
fn detects_log_mismatch() {
    let mut harness = three_members();
    let log = FakeLog::new(&[1, 1]);
    harness.step(1, log.leader(1, 0), &log).expect("a leader");
    let other = FakeLog::new(&[1, 1]).with_content_at(2, 5);
    assert_eq!(failed_oracle(harness.step(2, other.follower(1, 0), &other)), "log-matching");

    let mut harness = three_members();
    let log = FakeLog::new(&[1, 2]);
    harness.step(1, log.follower(2, 0), &log).expect("a log");
    let other = FakeLog::new(&[2, 2]);
    assert_eq!(failed_oracle(harness.step(2, other.follower(2, 0), &other)), "log-matching");
}

#[test]
fn detects_mismatch_in_replaced_tail() {
    let mut harness = three_members();
    let old = FakeLog::new(&[1, 1, 1]);
    harness.step(2, old.follower(1, 0), &old).expect("a log");
    let new = FakeLog::new(&[1, 2]);
    harness.step(1, new.leader(2, 0), &new).expect("a leader");
    let wrong = FakeLog::new(&[1, 2]).with_content_at(2, 9);
    assert_eq!(failed_oracle(harness.step(2, wrong.follower(2, 0), &wrong)), "log-matching");
}

#[test]
fn detects_state_regression() {
    let log = FakeLog::new(&[1, 1, 1]);
    let before = RaftSummary { vote: vote(2), ..log.follower(2, 2) };
    let check = |after: RaftSummary| {
        let mut harness = three_members();
        persist_entries(&mut harness, &[1, 2, 3], 3);
        harness.step(2, log.leader(1, 2), &log).expect("the others have it");
        harness.step(1, before, &log).expect("a member");
        harness.step(1, after, &log)
    };
    check(RaftSummary { term: Term::new(3), vote: None, ..before }).expect("a new term");
    let regressions = [
        RaftSummary { term: Term::new(1), ..before },
        RaftSummary { vote: vote(3), ..before },
        RaftSummary { commit: LogIndex::new(1), applied: log_position(1, 1), ..before },
        RaftSummary { applied: log_position(1, 1), ..before },
    ];
    for after in regressions {
        assert_eq!(failed_oracle(check(after)), "monotone", "{after:?}");
    }
}

#[test]
fn restart_loses_only_unsynced_state() {
    let restart = |state: RaftSummary, log: &FakeLog| {
        let mut harness = three_members();
        harness
            .persist(1, &[FakeFrame::HardState(3, Some(2)), FakeFrame::Entry(log_position(1, 3))]);
        harness.write(
            1,
            &[FakeFrame::HardState(4, Some(1)), FakeFrame::Entry(log_position(2, 4))],
            true,
        );
        harness.crash(1, false);
        harness.start(1, state, log)
    };
    let voted = |log: &FakeLog| RaftSummary { vote: vote(2), ..log.follower(3, 0) };
    let log = FakeLog::new(&[3]);
    restart(voted(&log), &log).expect("only durable state");
    let longer = FakeLog::new(&[3, 4]);
    let newer = RaftSummary { vote: vote(1), ..longer.follower(4, 0) };
    restart(newer, &longer).expect("in-flight writes survived");
    assert_eq!(failed_oracle(restart(log.follower(2, 0), &log)), "monotone", "an older term");
    assert_eq!(failed_oracle(restart(log.follower(3, 0), &log)), "monotone", "no vote");
    let empty = FakeLog::new(&[]);
    assert_eq!(failed_oracle(restart(voted(&empty), &empty)), "acknowledged", "no entry");
    let other = FakeLog::new(&[2]);
    assert_eq!(failed_oracle(restart(voted(&other), &other)), "acknowledged", "another entry");
}

#[test]
fn in_flight_truncation_may_survive() {
    let mut harness = three_members();
    persist_entries(&mut harness, &[1], 3);
    let truncation = [
        FakeFrame::HardState(2, None),
        FakeFrame::Truncate(log_position(1, 1)),
        FakeFrame::Entry(log_position(2, 2)),
    ];
    harness.write(1, &truncation, true);
    harness.crash(1, false);
    let log = FakeLog::new(&[1, 2]);
    harness.start(1, log.follower(2, 0), &log).expect("the truncation reached the disk");
    harness.persist(1, &[]);
    harness.send(1, 2, 2, matched(2)).expect("the next entry reached the disk");
}

#[test]
fn in_flight_truncation_may_be_lost() {
    let mut harness = three_members();
    harness.persist(
        1,
        &[
            FakeFrame::HardState(2, None),
            FakeFrame::Entry(log_position(1, 1)),
            FakeFrame::Entry(log_position(2, 1)),
        ],
    );
    harness.write(
        1,
        &[FakeFrame::Truncate(log_position(1, 1)), FakeFrame::Entry(log_position(2, 2))],
        true,
    );
    harness.crash(1, false);
    let log = FakeLog::new(&[1, 1]);
    harness.start(1, log.follower(2, 0), &log).expect("the truncation was lost");
    harness.persist(1, &[FakeFrame::HardState(3, None), FakeFrame::Entry(log_position(3, 3))]);
    for last in [0, 3] {
        harness.send(1, 2, 3, matched(last)).expect("the log was never truncated");
    }
}

#[test]
fn recovered_state_needs_sync() {
    let check = |is_synced: bool| {
        let mut harness = three_members();
        harness.write(
            1,
            &[FakeFrame::HardState(2, None), FakeFrame::Entry(log_position(1, 2))],
            true,
        );
        let log = FakeLog::new(&[2]);
        // The process is killed twice, and its writes stay in the page cache.
        for _ in 0..2 {
            harness.crash(1, false);
            harness.start(1, log.follower(2, 0), &log).expect("all writes are recovered");
        }
        harness.write(1, &[], is_synced);
        harness.complete_job(1).expect("jobs complete in order");
        harness.send(1, 2, 2, matched(1))
    };
    check(true).expect("it was synced");
    assert_eq!(failed_oracle(check(false)), "durability");
}

#[test]
fn in_flight_vote_may_be_lost() {
    let mut harness = three_members();
    harness.persist(1, &[FakeFrame::HardState(2, None)]);
    harness.write(1, &[FakeFrame::HardState(2, Some(2))], true);
    let log = FakeLog::new(&[]);
    for _ in 0..2 {
        harness.crash(1, false);
        harness.start(1, log.follower(2, 0), &log).expect("it had not reached the disk");
    }
    let granted = MessageBody::VoteResponse { granted: true };
    assert_eq!(failed_oracle(harness.send(1, 2, 2, granted)), "durability");
}

#[test]
fn sole_voter_may_reuse_lost_term() {
    let log = FakeLog::new(&[1]).with_membership(voters(&[1]));
    let other = FakeLog::new(&[1]).with_membership(voters(&[1])).with_content_at(1, 5);
    let empty = FakeLog::new(&[]).with_membership(voters(&[1]));
    let check = |is_shared: bool| {
        let mut harness = OracleHarness::new();
        harness.start(1, empty.follower(0, 0), &empty).expect("a fresh member");
        harness.step(1, log.leader(1, 0), &log).expect("it leads alone");
        if is_shared {
            harness.start(2, log.follower(1, 0), &log).expect("another has the entry");
        }
        harness.crash(1, false);
        harness.start(1, empty.follower(0, 0), &empty).expect("nothing was durable");
        harness.step(1, other.leader(1, 0), &other)
    };
    check(false).expect("the first entry was never shared");
    assert_eq!(failed_oracle(check(true)), "log-matching");
}

#[test]
fn damaged_member_must_mark_lost_entries() {
    let restart = |state: RaftSummary| {
        let mut harness = three_members();
        persist_entries(&mut harness, &[2], 3);
        harness.send(2, 1, 1, matched(3)).expect("an acknowledgement");
        harness.crash(2, true);
        harness.start(2, state, &FakeLog::new(&[1]))
    };
    let state = RaftSummary { vote: vote(1), ..FakeLog::new(&[1]).follower(1, 0) };
    restart(RaftSummary { lost_up_to: log_position(3, 1), ..state })
        .expect("lost entries are marked as possibly lost");
    assert_eq!(failed_oracle(restart(state)), "acknowledged");
}

#[test]
fn maybe_lost_marker_survives_crash() {
    let restart = |lost_up_to: LogPosition| {
        let mut harness = three_members();
        harness.persist(2, &[FakeFrame::MaybeLost(log_position(3, 1))]);
        harness.crash(2, false);
        let log = FakeLog::new(&[]);
        let state = RaftSummary { vote: vote(1), lost_up_to, ..log.follower(1, 0) };
        harness.start(2, state, &log)
    };
    restart(log_position(3, 1)).expect("the marker is retained");
    assert_eq!(failed_oracle(restart(LogPosition::ZERO)), "acknowledged");
}

#[test]
fn detects_misordered_indices() {
    let log = FakeLog::new(&[1, 1]);
    let check = |state| failed_oracle(three_members().step(1, state, &log));
    let good = log.follower(1, 0);
    assert_eq!(check(RaftSummary { applied: log_position(1, 1), ..good }), "order");
    assert_eq!(check(RaftSummary { snapshot: log_position(1, 1), ..good }), "order");
    assert_eq!(check(RaftSummary { first_retained: LogIndex::new(2), ..good }), "order");
}

#[test]
fn detects_commit_without_quorum() {
    let log = FakeLog::new(&[1]);
    let mut harness = three_members();
    persist_entries(&mut harness, &[1], 1);
    assert_eq!(failed_oracle(harness.step(1, log.leader(1, 1), &log)), "commit-quorum");
    let mut harness = three_members();
    persist_entries(&mut harness, &[1, 2], 1);
    harness.step(1, log.leader(1, 1), &log).expect("two of three have it");
    let mut harness = three_members();
    persist_entries(&mut harness, &[1, 2], 1);
    assert_eq!(failed_oracle(harness.step(3, log.follower(1, 1), &log)), "commit-quorum");
}

#[test]
fn raft_5_4_2_detects_commit_of_older_term() {
    let check = |terms: &[u64]| {
        let log = FakeLog::new(terms);
        let mut harness = three_members();
        for member in [1, 2] {
            let entries =
                (1..).zip(terms).map(|(index, term)| FakeFrame::Entry(log_position(index, *term)));
            let frames: Vec<FakeFrame> =
                [FakeFrame::HardState(2, Some(1))].into_iter().chain(entries).collect();
            harness.persist(member, &frames);
        }
        harness.step(1, log.leader(2, 0), &log).expect("a leader");
        harness.step(1, log.leader(2, terms.len() as u64), &log)
    };
    assert_eq!(failed_oracle(check(&[1])), "commit-quorum");
    check(&[1, 2]).expect("the second commits the first");
}

#[test]
fn maybe_lost_entries_count_toward_quorum() {
    let log = FakeLog::new(&[1]);
    let mut harness = three_members();
    persist_entries(&mut harness, &[1], 1);
    harness.persist(2, &[FakeFrame::MaybeLost(log_position(1, 1))]);
    harness.step(1, log.leader(1, 1), &log).expect("an acknowledgement was in flight");
}

#[test]
fn joint_quorum_needs_both_halves() {
    let log = FakeLog::new(&[1]).with_membership_at(1, joint(&[1, 2, 3], &[3, 4, 5]));
    let check = |holders: &[u64]| {
        let mut harness = three_members();
        for member in [4, 5] {
            let log = FakeLog::new(&[]);
            harness.start(member, log.follower(0, 0), &log).expect("a fresh member");
            harness.persist(member, &[FakeFrame::HardState(1, None)]);
        }
        harness.step(1, log.leader(1, 0), &log).expect("a leader");
        persist_entries(&mut harness, holders, 1);
        harness.step(1, log.leader(1, 1), &log)
    };
    check(&[1, 3, 4]).expect("two of each half");
    assert_eq!(failed_oracle(check(&[1, 2, 3])), "commit-quorum");
    assert_eq!(failed_oracle(check(&[3, 4, 5])), "commit-quorum");
    assert_eq!(failed_oracle(check(&[1, 2, 4])), "commit-quorum");
}

/// Decodes a joint membership from its three member lists, because only the Raft crate can
/// construct one.
fn joint(outgoing: &[u64], incoming: &[u64]) -> Membership {
    let list = |members: &[u64]| members.iter().map(|id| MemberId::new(*id)).collect::<Vec<_>>();
    let mut bytes = Vec::new();
    for part in [list(incoming), list(outgoing), Vec::new()] {
        part.encode(&mut bytes);
    }
    decode_all(&bytes).expect("three ascending lists")
}

#[test]
fn detects_concurrent_membership_changes() {
    let one = FakeLog::new(&[1, 1]).with_change_at(1);
    let two = FakeLog::new(&[1, 1, 1]).with_change_at(1).with_change_at(3);
    let mut harness = three_members();
    harness.step(1, one.leader(1, 0), &one).expect("a change");
    assert_eq!(failed_oracle(harness.step(1, two.leader(1, 0), &two)), "membership");

    let mut harness = three_members();
    harness.step(1, one.leader(1, 0), &one).expect("a change");
    persist_entries(&mut harness, &[1, 2], 2);
    harness.step(1, one.leader(1, 1), &one).expect("it is committed");
    harness.step(1, two.leader(1, 1), &two).expect("the next");
}

#[test]
fn detects_digest_mismatch() {
    let mut harness = three_members();
    let mut log = FakeLog::new(&[1]);
    persist_entries(&mut harness, &[1, 2, 3], 1);
    harness.step(1, log.leader(1, 1), &log).expect("a commit");
    harness.step(2, log.follower(1, 1), &log).expect("the same state");
    log.digest.add(b"something else");
    assert_ne!(log.digest, Digest::default());
    assert_eq!(failed_oracle(harness.step(3, log.follower(1, 1), &log)), "digest");
}

#[test]
fn detects_ack_before_sync() {
    let mut harness = three_members();
    harness.write(2, &[FakeFrame::Entry(log_position(1, 1))], true);
    assert_eq!(failed_oracle(harness.send(2, 1, 1, matched(1))), "durability");
    harness.complete_job(2).expect("jobs complete in order");
    harness.send(2, 1, 1, matched(1)).expect("the entry is durable");
}

#[test]
fn unsynced_write_is_not_durable() {
    let mut harness = three_members();
    harness.write(2, &[FakeFrame::Entry(log_position(1, 1))], false);
    harness.complete_job(2).expect("jobs complete in order");
    assert_eq!(failed_oracle(harness.send(2, 1, 1, matched(1))), "durability");
}

#[test]
fn detects_term_or_vote_sent_before_sync() {
    let granted = || MessageBody::VoteResponse { granted: true };
    let refused = || MessageBody::VoteResponse { granted: false };
    let campaign = || MessageBody::RequestVote { last: LogPosition::ZERO, is_transfer: false };
    let mut harness = three_members();
    harness.send(2, 1, 1, granted()).expect("its vote is durable");
    assert_eq!(
        failed_oracle(harness.send(2, 3, 1, granted())),
        "durability",
        "it voted for another"
    );
    assert_eq!(failed_oracle(harness.send(2, 1, 2, granted())), "durability", "the term is new");
    assert_eq!(
        failed_oracle(harness.send(2, 1, 2, refused())),
        "durability",
        "a rejection also needs a durable term"
    );
    harness.persist(2, &[FakeFrame::HardState(2, Some(3))]);
    harness.send(2, 3, 2, granted()).expect("its vote is durable");
    harness.send(2, 1, 1, granted()).expect("an older vote can't be given again");
    assert_eq!(
        failed_oracle(harness.send(2, 1, 2, campaign())),
        "durability",
        "it voted for another"
    );
    harness.persist(2, &[FakeFrame::HardState(3, Some(2))]);
    harness.send(2, 1, 3, campaign()).expect("it voted for itself");
    harness
        .send(2, 1, 9, MessageBody::PreVote { last: LogPosition::ZERO })
        .expect("a pre-vote needs no durable term");
}

#[test]
fn snapshot_ack_needs_snapshot_and_log_reset() {
    let done =
        || MessageBody::SnapshotResponse { snapshot: log_position(5, 1), next: 100, is_done: true };
    let check = |frames: &[FakeFrame], has_snapshot: bool| {
        let mut harness = three_members();
        if has_snapshot {
            harness.persist_snapshot(2, 5);
        }
        harness.persist(2, frames);
        harness.send(2, 1, 1, done())
    };
    check(&[FakeFrame::Truncate(log_position(5, 1))], true).expect("both are durable");
    assert_eq!(
        failed_oracle(check(&[FakeFrame::Truncate(log_position(5, 1))], false)),
        "durability",
        "no snapshot"
    );
    assert_eq!(
        failed_oracle(check(&[FakeFrame::Entry(log_position(1, 1))], true)),
        "durability",
        "the old log"
    );
}

#[test]
fn only_conflicting_snapshot_discards_log() {
    let restarted = |term: u64| {
        let mut harness = three_members();
        persist_entries(&mut harness, &[2], 3);
        let log = FakeLog::new(&[1, term]);
        for member in [1, 3] {
            let frames =
                [FakeFrame::Entry(log_position(1, 1)), FakeFrame::Entry(log_position(2, term))];
            harness.persist(member, &[FakeFrame::HardState(term, Some(1))]);
            harness.persist(member, &frames);
        }
        harness.persist(2, &[FakeFrame::HardState(term, Some(1))]);
        harness.step(1, log.leader(term, 2), &log).expect("a commit");
        harness.crash(2, false);
        let state = RaftSummary {
            vote: vote(1),
            snapshot: log_position(2, term),
            first_retained: LogIndex::new(3),
            ..log.follower(term, 2)
        };
        harness.start(2, state, &log)
    };
    restarted(2).expect("entry 2 of term 1 was never committed, nor were later ones");
    assert_eq!(failed_oracle(restarted(1)), "acknowledged", "entry 3 may have been committed");
}

#[test]
fn detects_entry_durable_before_term() {
    let mut harness = three_members();
    harness.write(2, &[FakeFrame::Entry(log_position(1, 2)), FakeFrame::HardState(2, None)], true);
    assert_eq!(failed_oracle(harness.complete_job(2)), "durability");
}

#[test]
fn sole_voter_commits_after_sync() {
    let check = |is_durable: bool| -> CheckResult {
        let mut harness = OracleHarness::new();
        let empty = FakeLog::new(&[]).with_membership(voters(&[1]));
        harness.start(1, empty.follower(0, 0), &empty)?;
        harness.persist(1, &[FakeFrame::HardState(1, Some(1))]);
        harness.write(1, &[FakeFrame::Entry(log_position(1, 1))], true);
        if is_durable {
            harness.complete_job(1)?;
        }
        let log = FakeLog::new(&[1]).with_membership(voters(&[1]));
        harness.step(1, log.leader(1, 1), &log)
    };
    check(true).expect("it is durable");
    assert_eq!(failed_oracle(check(false)), "durability");
}

#[test]
fn detects_reordered_disk_jobs() {
    let mut harness = three_members();
    harness.write(1, &[FakeFrame::Entry(log_position(1, 1))], true);
    harness.write(1, &[FakeFrame::Entry(log_position(2, 1))], true);
    assert_eq!(failed_oracle(harness.complete_job(1)), "disk-order");
}

#[test]
fn detects_membership_differing_from_log() {
    let check = |found: Membership| -> CheckResult {
        let mut harness = three_members();
        let log = FakeLog::new(&[1]).with_membership_at(1, voters(&[1, 2]));
        harness.step(1, log.leader(1, 0), &log)?;
        let altered = log.with_membership(found);
        harness.step(1, altered.leader(1, 0), &altered)
    };
    check(voters(&[1, 2])).expect("the log's membership");
    assert_eq!(failed_oracle(check(voters(&[1, 2, 3]))), "membership-in-force");
}

#[test]
fn detects_apply_before_sync() {
    let check = |is_durable: bool| -> CheckResult {
        let mut harness = three_members();
        persist_entries(&mut harness, &[1, 2], 1);
        let log = FakeLog::new(&[1]);
        harness.step(1, log.leader(1, 1), &log)?;
        if is_durable {
            harness.persist(3, &[FakeFrame::Entry(log_position(1, 1))]);
        }
        harness.step(3, log.follower(1, 1), &log)
    };
    check(true).expect("it is durable");
    assert_eq!(failed_oracle(check(false)), "order");
}
