//! Crash recovery tests. A power loss can happen at any point and drop any subset of unsynced data.
//! A killed process leaves its writes in the page cache, where a later power loss can still drop
//! them.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use synod_base::{LeaseId, Revision};
use synod_keyspace::{Command, DeleteRange, KeyRange, Op, Put, Txn};
use synod_replica::{DiskLane, Error, MachineResponse, ReplicaInput, ReplicaOptions, RequestToken};
use synod_wal::{FileName, ModelDisk, SyncFailureMode};

use crate::fixture::{
    ReplicaFixture, SYNOD, append, put, small_options, stored_records, without_snapshots,
};

/// A 64-bit linear congruential generator for the choices within a run.
struct Lcg64(u64);

impl Lcg64 {
    fn next(&mut self) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 33
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit
    }

    fn coin(&mut self) -> bool {
        self.next() & 1 == 1
    }
}

/// Responses that must stay valid after any crash.
type AcknowledgedResponses = BTreeMap<RequestToken, Result<MachineResponse, Error>>;

fn collect_responses(node: &mut ReplicaFixture, acknowledged: &mut AcknowledgedResponses) {
    for (token, result) in std::mem::take(&mut node.replies) {
        let is_definite = matches!(
            result,
            Ok(MachineResponse::Applied(_) | MachineResponse::Snapshot { .. })
                | Err(Error::Rejected(_))
        );
        if is_definite {
            acknowledged.insert(token, result);
        }
    }
}

/// Checks that a reopened replica, once its disk jobs finish, is consistent with all acknowledged
/// responses.
fn check_recovery(node: &ReplicaFixture, acknowledged: &AcknowledgedResponses) {
    let recovery_report = node.replica.recovery_report().clone();
    let node = &node.fork(node.disk.clone()).expect("reopen replica");
    let applied = node.replica.applied();
    let (model, responses) = node.replay(applied);
    assert_eq!(model.applied_index(), applied, "the replica has entries that were never proposed");
    assert_eq!(node.replica.keyspaces().digest(), model.digest(), "at entry {applied}");
    let report = &recovery_report;
    assert!(report.corrupt_snapshots.is_empty(), "a crash left a broken snapshot: {report:?}");
    assert_eq!(report.missing_snapshot, None, "a snapshot that was durable is gone");
    for (token, expected) in acknowledged {
        if let Ok(MachineResponse::Snapshot { index }) = expected {
            assert!(report.snapshot >= *index, "the snapshot at {index} is gone");
            continue;
        }
        let actual = responses.get(&token.get()).unwrap_or_else(|| panic!("{token:?} is gone"));
        let actual = actual.clone().map(MachineResponse::Applied).map_err(Error::Rejected);
        assert_eq!(&actual, expected, "{token:?} was acknowledged with a different result");
    }
    let appended = responses.values().flatten().flat_map(|applied| applied.appended.clone());
    let mut appended: Vec<_> = appended.collect();
    appended.sort_by_key(|record| record.position);
    assert_eq!(stored_records(&node.disk), appended, "the files have each record once");
    let leases: Vec<LeaseId> = model.leases().map(|lease| lease.id).collect();
    let recovered_leases = node.replica.keyspaces().leases().map(|lease| lease.id);
    assert!(recovered_leases.eq(leases.iter().copied()));
    assert!(node.replica.next_timeout().is_some() || leases.is_empty());
}

fn random_command(rng: &mut Lcg64, node: &ReplicaFixture) -> Command {
    let key = format!("k{}", rng.below(12));
    let lease = LeaseId::new(1 + rng.below(3));
    match rng.below(12) {
        0 => Command::LeaseGrant { id: lease, ttl: Duration::from_secs(5) },
        1 => Command::LeaseRevoke { id: lease },
        2 => {
            let put = Put::new(SYNOD, key, "leased").with_lease(lease);
            Command::Txn(Txn::new(vec![Op::Put(put)]))
        }
        3 => {
            let revision =
                node.replica.keyspaces().revision(SYNOD).expect("default keyspace exists").get();
            let revision = Revision::new(rng.below(revision) + 1);
            Command::Compact { keyspace: SYNOD, revision }
        }
        6 | 7 => append(&key, &"r".repeat(rng.below(400) as usize)),
        4 => Command::CreateKeyspace { name: format!("n{}", rng.below(4)), quota_bytes: 0 },
        5 => {
            let delete = DeleteRange::new(SYNOD, KeyRange::key(key));
            Command::Txn(Txn::new(vec![Op::Delete(delete)]))
        }
        _ => put(&key, &"v".repeat(rng.below(400) as usize)),
    }
}

fn random_step(node: &mut ReplicaFixture, rng: &mut Lcg64) {
    match rng.below(20) {
        0..6 => {
            let command = random_command(rng, node);
            node.propose(command);
        }
        6..12 => node.disk_step(DiskLane::Log),
        12..19 => node.disk_step(DiskLane::Snapshot),
        _ if rng.coin() => {
            node.now = node.now + Duration::from_secs(rng.below(4));
            node.step(ReplicaInput::Timeout);
        }
        _ => {
            node.snapshot();
        }
    }
}

/// Fails a sync of the log. The kernel marks the unwritten pages as clean and may evict them later.
fn fail_log_sync(disk: &mut ModelDisk, rng: &mut Lcg64) {
    let is_segment = |file: &FileName| matches!(file, FileName::Segment { .. });
    let Some(file) = disk.files().into_iter().rfind(is_segment) else { return };
    disk.fail_sync(file, SyncFailureMode::Kept, |_| rng.coin());
    if rng.coin() {
        disk.evict(|| rng.coin());
    }
}

fn run(seed: u64) {
    let mut rng = Lcg64(seed);
    // Half of the seeds apply committed entries while reading the log.
    let replay_bytes_max = if seed.is_multiple_of(2) { 0 } else { u64::MAX };
    let level = 4;
    // Independently, half use chunks that are large enough for snapshots to keep up with writes.
    let snapshot_chunk_bytes = if seed % 4 < 2 { 300 } else { 6000 };
    let options = ReplicaOptions { replay_bytes_max, snapshot_chunk_bytes, ..small_options() };
    let mut node = ReplicaFixture::new(ReplicaOptions { feature_level: level, ..options });
    node.apply(Command::RaiseFeatures { level }).expect("raise feature level");
    let mut acknowledged = AcknowledgedResponses::new();
    for _ in 0..12 {
        for _ in 0..rng.below(120) {
            random_step(&mut node, &mut rng);
            collect_responses(&mut node, &mut acknowledged);
        }
        let choice = rng.below(5);
        if choice == 4 {
            fail_log_sync(&mut node.disk, &mut rng);
        } else if choice > 0 {
            node.disk.crash(|| match choice {
                1 => false,
                2 => rng.coin(),
                _ => rng.below(8) > 0,
            });
        }
        node = node.reopen().expect("a crash must not corrupt data");
        check_recovery(&node, &acknowledged);
    }
}

/// Runs 150 cases unless `PROPTEST_CASES` is set.
fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { default.cases } else { 150 };
    ProptestConfig { cases, ..default }
}

proptest! {
    #![proptest_config(config())]

    /// Guards against two etcd bugs. E1 (etcd #13766): the applied index was stored apart from the
    /// state, and a crash between the two writes skipped entries. E4 (etcd #14685): a crash during
    /// defragmentation did the same.
    #[test]
    fn acknowledged_writes_survive_any_crash(seed in any::<u64>()) {
        run(seed);
    }
}

/// Runs a short mixed workload for at most `ops_max` disk operations. The flag reports whether it
/// completed.
fn short_run(ops_max: usize) -> (ReplicaFixture, AcknowledgedResponses, bool) {
    let mut node = ReplicaFixture::new(without_snapshots());
    let mut acknowledged = AcknowledgedResponses::new();
    let mut remaining = ops_max;
    let mut run_disk = |node: &mut ReplicaFixture, acknowledged: &mut AcknowledgedResponses| {
        while node.has_work(DiskLane::Log) || node.has_work(DiskLane::Snapshot) {
            for lane in [DiskLane::Log, DiskLane::Snapshot] {
                if node.has_work(lane) {
                    if remaining == 0 {
                        return false;
                    }
                    remaining -= 1;
                    node.disk_step(lane);
                    collect_responses(node, acknowledged);
                }
            }
        }
        true
    };
    for round in 0..4 {
        node.put("small", &round.to_string());
        node.put("large", &"x".repeat(600));
        node.propose(Command::LeaseGrant { id: LeaseId::new(0), ttl: Duration::from_secs(9) });
        if round % 2 == 1 {
            node.snapshot();
        }
        if !run_disk(&mut node, &mut acknowledged) {
            return (node, acknowledged, false);
        }
    }
    (node, acknowledged, true)
}

#[test]
fn survives_crash_after_every_disk_operation() {
    let (mut crashes, mut max_pending) = (0, 0);
    for ops_max in 0.. {
        let (node, acknowledged, is_complete) = short_run(ops_max);
        let mut pending = 0;
        node.disk.clone().crash(|| {
            pending += 1;
            true
        });
        max_pending = max_pending.max(pending);
        // With up to 7 unsynced changes, try every subset. With more, try every prefix and 128
        // random subsets.
        let subsets = 1_u64 << pending.min(7);
        let prefixes = if pending <= 7 { 0 } else { pending + 1 };
        for choice in 0..subsets + prefixes {
            let mut rng = Lcg64(choice ^ ops_max as u64);
            let mut disk = node.disk.clone();
            let mut count = 0;
            disk.crash(|| {
                count += 1;
                if choice >= subsets {
                    count <= choice - subsets
                } else if pending <= 7 {
                    choice >> (count - 1) & 1 == 1
                } else {
                    rng.coin()
                }
            });
            let (mut restarted, _, _) = short_run(ops_max);
            restarted.disk = disk;
            let restarted = restarted.reopen().expect("a crash must not corrupt data");
            check_recovery(&restarted, &acknowledged);
            crashes += 1;
        }
        if is_complete {
            break;
        }
    }
    assert!(
        crashes > 300 && max_pending > 3,
        "{crashes} crashes, up to {max_pending} unsynced changes"
    );
}

#[test]
fn applies_long_log_while_reading() {
    let options = ReplicaOptions { replay_bytes_max: 4000, ..without_snapshots() };
    let mut node = ReplicaFixture::new(options);
    for n in 0..200 {
        node.apply(put(&format!("key-{n}"), &"x".repeat(100))).expect("applied");
    }
    let applied = node.replica.applied();
    let mut node = node.reopen().expect("intact");
    // All but the newest segments are applied before the new term commits anything.
    assert!(node.replica.applied().get() > 150, "{}", node.replica.applied());
    assert_eq!(node.replica.recovery_report().replayed, applied.get());
    node.finish_jobs();
    assert!(node.replica.applied() > applied);
    let (model, _) = node.replay(node.replica.applied());
    assert_eq!(node.replica.keyspaces().digest(), model.digest());
    assert_eq!(node.value("key-0").map(|value| value.len()), Some(100));
}
