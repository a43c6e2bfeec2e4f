//! Proposals and reads.

use synod_base::{HardState, LogPosition, Term, Time};
use synod_keyspace::{Command, CommandOutcome, KeyRange, Op, Put, RangeRequest, Txn};
use synod_replica::{
    DiskLane, Error, MachineResponse, ReadConsistency, ReplicaInput, ReplicaOptions,
};
use synod_wal::{DamagePolicy, WalConfig, WalRecovery};

use crate::fixture::{IDENTITY, ReplicaFixture, SYNOD, put, small_options, without_snapshots};

/// Guards against etcd bug E2 (etcd #14370): a sole member acknowledged a write before its disk had
/// synced.
#[test]
fn acknowledges_write_only_when_durable() {
    let mut node = ReplicaFixture::new(small_options());
    node.finish_jobs();
    let first = node.put("a", "1");
    let second = node.put("b", "2");
    // The first write has its own batch, and the second waits for the next one.
    while node.replies.is_empty() {
        assert!(node.has_work(DiskLane::Log));
        node.disk_step(DiskLane::Log);
    }
    assert!(node.replies.contains_key(&first) && !node.replies.contains_key(&second));
    node.finish_jobs();
    assert!(node.replies.contains_key(&second));
}

#[test]
fn read_does_not_see_unsynced_write() {
    let mut node = ReplicaFixture::new(small_options());
    node.finish_jobs();
    node.put("a", "1");
    let read = node.read("a");
    let Some(Ok(MachineResponse::Range(range))) = node.replies.get(&read) else {
        panic!("expected a range response")
    };
    assert!(range.kvs.is_empty());
    assert_eq!(node.value("a").as_deref(), Some("1"));
}

#[test]
fn reads_wait_for_log_sync_after_restart() {
    let mut node = ReplicaFixture::new(small_options());
    node.apply(put("a", "1")).expect("applied");
    let mut node = node.reopen().expect("intact");
    let read = node.read("a");
    assert!(node.replies.is_empty(), "the recovered log may be in the page cache only");
    node.finish_jobs();
    assert!(
        matches!(node.replies.get(&read), Some(Ok(MachineResponse::Range(range))) if range.count == 1)
    );
}

#[test]
fn rejects_writes_over_pending_limit() {
    let mut node =
        ReplicaFixture::new(ReplicaOptions { pending_bytes_max: 1000, ..small_options() });
    node.finish_jobs();
    let tokens: Vec<_> = (0..20).map(|n| node.put(&n.to_string(), &"x".repeat(100))).collect();
    let count_busy = |node: &ReplicaFixture| {
        tokens.iter().filter(|token| node.replies.get(token) == Some(&Err(Error::Busy))).count()
    };
    let busy = count_busy(&node);
    assert!((8..20).contains(&busy), "{busy} of 20 refused");
    node.finish_jobs();
    assert_eq!(count_busy(&node), busy);
    assert!(node.apply(put("later", "1")).is_ok());
}

#[test]
fn rejects_oversized_request() {
    let mut node =
        ReplicaFixture::new(ReplicaOptions { request_bytes_max: 1000, ..small_options() });
    let error = node.apply(put("a", &"x".repeat(2000))).expect_err("too large");
    assert!(matches!(error, Error::TooLarge { max: 1000, .. }), "{error}");
    assert_eq!(node.value("a"), None);
}

#[test]
fn entry_timestamps_are_monotonic() {
    let mut node = ReplicaFixture::new(small_options());
    node.apply(put("a", "1")).expect("applied");
    let late = node.now;
    node.now = Time::from_nanos(5);
    node.apply(put("b", "2")).expect("applied");
    let times: Vec<Time> = node.entries.values().map(|request| request.time).collect();
    assert!(times.is_sorted(), "{times:?}");
    assert_eq!(times.last(), Some(&late));
}

#[test]
fn rejected_request_changes_nothing() {
    let mut node = ReplicaFixture::new(small_options());
    node.apply(put("a", "1")).expect("applied");
    let before = node.replica.keyspaces().digest();
    assert!(matches!(node.apply(put("", "1")), Err(Error::Rejected(_))));
    assert_eq!(node.replica.keyspaces().digest(), before);
    let applied = node.apply(put("a", "2")).expect("applied");
    assert!(matches!(applied.outcome, CommandOutcome::Txn(_)));
    assert_eq!(applied.changed[0].1.get(), 3);
}

#[test]
fn rejects_deeply_nested_txn_before_logging() {
    let mut node = ReplicaFixture::new(small_options());
    node.finish_jobs();
    let before = node.entries.len();
    let mut txn = Txn::default();
    for _ in 0..40 {
        txn = Txn::new(vec![Op::Txn(txn)]);
    }
    assert!(matches!(node.apply(Command::Txn(txn)), Err(Error::Rejected(_))));
    assert_eq!(node.entries.len(), before);
    node.reopen().expect("intact");
}

#[test]
fn each_restart_persists_new_term_and_vote() {
    let mut node = ReplicaFixture::new(without_snapshots());
    for _ in 0..3 {
        node.apply(put("a", "1")).expect("applied");
        node = node.reopen().expect("intact");
    }
    node.finish_jobs();
    let config = WalConfig {
        cluster: IDENTITY.cluster,
        group: node.options.group,
        segment_bytes: node.options.segment_bytes,
    };
    let files = node.disk.files();
    let mut recovery = WalRecovery::new(config, LogPosition::ZERO, &files, DamagePolicy::Refuse)
        .expect("recover log");
    while let Some(file) = recovery.next_file() {
        recovery.on_segment(&node.disk.content(file).expect("listed")).expect("intact");
    }
    let recovered = recovery.finish().expect("recover log");
    let terms: Vec<u64> = recovered.entries.iter().map(|entry| entry.position.term.get()).collect();
    assert_eq!(terms, [1, 1, 2, 2, 3, 3, 4]);
    let vote = Some(IDENTITY.member);
    assert_eq!(recovered.hard_state, HardState { term: Term::new(4), vote });
}

/// A full scan returns the state as of its start.
#[test]
fn long_read_does_not_block_other_requests() {
    const KEYS: u32 = 25_000;
    let mut node = ReplicaFixture::new(ReplicaOptions {
        pending_bytes_max: 64 << 20,
        request_bytes_max: 8 << 20,
        segment_bytes: 8 << 20,
        ..without_snapshots()
    });
    node.apply(Command::RaiseFeatures { level: 2 }).expect("applied");
    let puts: Vec<Op> =
        (0..KEYS).map(|n| Op::Put(Put::new(SYNOD, format!("{n:05}"), "old"))).collect();
    for part in puts.chunks(4096) {
        node.apply(Command::Txn(Txn::new(part.to_vec()))).expect("applied");
    }
    let long = node.token();
    let request = RangeRequest::new(SYNOD, KeyRange::all());
    node.step(ReplicaInput::Read {
        token: long,
        request,
        consistency: ReadConsistency::Linearizable,
    });
    let mut steps = 0;
    while !node.replies.contains_key(&long) {
        assert_eq!(node.replica.next_timeout(), Some(node.now), "the scan resumes immediately");
        assert!(!node.replica.is_settled());
        assert_eq!(node.value("24999"), Some(if steps == 0 { "old" } else { "new" }.to_owned()));
        node.apply(put("24999", "new")).expect("applied");
        node.run_timeout();
        steps += 1;
    }
    assert_eq!(steps, 2);
    let Some(Ok(MachineResponse::Range(range))) = node.replies.get(&long) else {
        panic!("expected a range response")
    };
    assert_eq!(range.count, KEYS as usize);
    assert!(range.kvs.iter().all(|kv| *kv.value == *b"old"));
}
