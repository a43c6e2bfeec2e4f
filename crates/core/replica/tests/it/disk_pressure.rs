//! Tests of snapshots on full or slow disks. The member must keep working, and its log must stay
//! bounded.

use std::time::Duration;

use synod_keyspace::{HistoryBudget, HoldLimits};
use synod_replica::{
    DiskJobFailure, DiskLane, Error, MachineResponse, MachineWarning, ReplicaInput, ReplicaOptions,
};
use synod_wal::{DiskOp, FileName};

use crate::cluster::{ReplicaCluster, cluster_options};
use crate::fixture::{ReplicaFixture, put, small_options, without_snapshots};

fn used_bytes(node: &ReplicaFixture) -> usize {
    node.disk.files().into_iter().filter_map(|file| node.disk.len(file)).sum()
}

fn count_files(node: &ReplicaFixture, is_counted: impl Fn(&FileName) -> bool) -> usize {
    node.disk.files().iter().filter(|file| is_counted(file)).count()
}

fn count_snapshots(node: &ReplicaFixture) -> usize {
    count_files(node, |file| matches!(file, FileName::Snapshot(_)))
}

fn write(node: &mut ReplicaFixture, keys: u32, writes: u32) {
    for n in 0..writes {
        node.apply(put(&format!("key-{:05}", n % keys), &format!("{n:0100}"))).expect("served");
        assert_eq!(node.halted, None);
    }
}

#[test]
fn retries_snapshot_with_backoff_on_full_disk() {
    let mut node = ReplicaFixture::new(without_snapshots());
    write(&mut node, 50, 100);
    node.disk_capacity = used_bytes(&node) + 2000;
    let token = node.snapshot();
    node.finish_jobs();
    let Err(Error::Unknown { reason }) = &node.replies[&token] else {
        panic!("the snapshot should fail")
    };
    assert!(reason.contains("no space left"), "{reason}");
    assert_eq!(count_files(&node, |file| file.is_draft()), 0, "the partial file is removed");
    assert!(
        matches!(node.warnings[..], [MachineWarning::SnapshotWriteFailed { .. }]),
        "{:?}",
        node.warnings
    );

    // An automatic snapshot fails too, and backs off.
    node.options.snapshot_after_bytes = 1;
    let mut node = node.reopen().expect("open on a full disk");
    node.disk_capacity = used_bytes(&node) + 2500;
    node.finish_jobs();
    write(&mut node, 50, 2);
    let attempts = node.warnings.len();
    assert_eq!((attempts, count_snapshots(&node)), (1, 0));
    write(&mut node, 50, 2);
    assert_eq!(node.warnings.len(), attempts, "writes do not trigger a retry");
    for backoff in [10, 20, 40] {
        let Some(MachineWarning::SnapshotWriteFailed { retry_after, .. }) = node.warnings.last()
        else {
            panic!()
        };
        assert_eq!(*retry_after, Duration::from_secs(backoff));
        let retry_at = node.now + *retry_after;
        while node.now < retry_at {
            node.run_timeout();
            node.finish_jobs();
        }
    }
    node.disk_capacity = usize::MAX;
    while count_snapshots(&node) == 0 {
        node.run_timeout();
        node.finish_jobs();
    }
    assert_eq!(node.halted, None);
}

/// A new snapshot fits beside one snapshot and its log, but not beside two.
#[test]
fn keeps_one_snapshot_on_small_disk() {
    let mut node = ReplicaFixture::new(small_options());
    write(&mut node, 50, 300);
    assert_eq!(count_snapshots(&node), 2);
    let snapshot =
        node.disk.files().into_iter().rfind(|file| matches!(file, FileName::Snapshot(_)));
    let len = snapshot.and_then(|file| node.disk.len(file)).expect("a snapshot exists");
    node.disk_capacity = 3 * len + 10 * 2048;
    write(&mut node, 50, 2000);
    assert!(node.warnings.contains(&MachineWarning::FallbackRemoved), "{:?}", node.warnings);
    let digest = node.replica.keyspaces().digest();
    let capacity = node.disk_capacity;
    let mut node = node.reopen().expect("intact");
    node.disk_capacity = capacity;
    node.finish_jobs();
    assert_eq!(node.replica.keyspaces().digest(), digest);
    write(&mut node, 50, 100);
}

#[test]
fn snapshot_job_halts_only_on_directory_or_log_errors() {
    for (file, is_full, is_fatal) in [
        (None, true, false),
        (None, false, true),
        (Some(FileName::SnapshotDraft(synod_base::LogIndex::new(1))), false, false),
        (Some(FileName::Segment { sequence: 1, first: synod_base::LogIndex::new(1) }), false, true),
    ] {
        let mut node = ReplicaFixture::new(without_snapshots());
        write(&mut node, 5, 5);
        let token = node.snapshot();
        let failure = DiskJobFailure { file, is_full, reason: "it is broken".into() };
        let ticket = node.pop_snapshot_job().expect("the snapshot has started");
        node.step(ReplicaInput::SnapshotFailed { ticket, failure });
        assert_eq!(node.halted.is_some(), is_fatal, "{file:?}");
        assert!(node.replies[&token].is_err());
        if !is_fatal {
            write(&mut node, 5, 5);
            let retry = node.snapshot();
            node.finish_jobs();
            assert!(matches!(node.replies[&retry], Ok(MachineResponse::Snapshot { .. })));
        }
    }
}

/// Returns a job's duration on a disk that takes 10 ms per sync and 1 µs per byte.
fn job_micros(ops: &[DiskOp]) -> u64 {
    let cost = |op: &DiskOp| match op {
        DiskOp::Sync { .. } | DiskOp::SyncDirectory => 10_000,
        DiskOp::Write { bytes, .. } => bytes.len() as u64,
        _ => 0,
    };
    ops.iter().map(cost).sum()
}

/// Writes as fast as a slow disk allows until `snapshot_count` snapshots were stored. Returns the
/// peak size of the log files.
fn write_until_snapshots(node: &mut ReplicaFixture, snapshot_count: u64) -> usize {
    let (mut time, mut free_at) = (0, [0, 0]);
    let (mut n, mut peak_log_bytes) = (0, 0);
    let mut token = node.put("key-00000", "first");
    let mut newest = None;
    let mut snapshots_seen = 0;
    while snapshots_seen < snapshot_count {
        let snapshot = node.disk.files().into_iter().rfind(|f| matches!(f, FileName::Snapshot(_)));
        snapshots_seen += u64::from(snapshot != newest);
        newest = snapshot;
        if node.replies.remove(&token).is_some() {
            n += 1;
            token = node.put(&format!("key-{:05}", n % 400), &format!("{n:0300}"));
            assert!(
                n < 20_000,
                "{snapshots_seen} snapshots after {n} writes, {peak_log_bytes} bytes of log"
            );
        }
        // Both lanes share one device, so each job starts when the previous one finishes.
        let lanes = [DiskLane::Log, DiskLane::Snapshot];
        let next =
            (0..2).filter(|index| node.has_work(lanes[*index])).min_by_key(|index| free_at[*index]);
        let Some(index) = next else { panic!("no disk jobs after {n} writes") };
        time = free_at[index].max(time) + job_micros(&node.next_ops(lanes[index]));
        free_at[index] = time;
        node.disk_job(lanes[index]);
        let logs = node.disk.files().into_iter().filter(|f| matches!(f, FileName::Segment { .. }));
        peak_log_bytes = peak_log_bytes.max(logs.filter_map(|file| node.disk.len(file)).sum());
    }
    peak_log_bytes
}

/// Regression test: a running snapshot retains overwritten values. On a disk this slow, every
/// snapshot exceeded that retention limit and was aborted.
#[test]
fn snapshots_finish_and_bound_log_on_slow_disk() {
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let hold_limits = HoldLimits { bytes_max: 40_000, ..HoldLimits::default() };
    let snapshot_after_bytes = 20_000;
    let options = ReplicaOptions {
        history,
        hold_limits,
        snapshot_after_bytes,
        pending_bytes_max: 16 << 10,
        ..small_options()
    };
    let mut node = ReplicaFixture::new(options);
    for n in 0..400 {
        node.apply(put(&format!("key-{n:05}"), &format!("{n:0300}"))).expect("served");
    }
    let peak_log_bytes = write_until_snapshots(&mut node, 5);
    // Each of the two 140 KB snapshots is followed by twice its size in log, plus the writes during
    // the next snapshot.
    assert!(peak_log_bytes < 1_200_000, "{peak_log_bytes} bytes of log");
    assert_eq!(node.halted, None);
    let slowed =
        node.warnings.iter().filter(|warning| **warning == MachineWarning::WritesSlowed).count();
    assert!((1..=10).contains(&slowed), "{:?}", node.warnings);
}

#[test]
fn follower_survives_snapshot_that_does_not_fit() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    let lagging = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    cluster.isolate(lagging);
    for n in 0..60 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("{n:0100}")));
    }
    cluster.snapshot(leader);
    cluster.apply(put("after", "x"));
    cluster.node(lagging).disk_capacity = 4000;
    cluster.heal();
    cluster.run_for(Duration::from_secs(30));
    let node = cluster.node(lagging);
    assert_eq!(node.halted, None);
    assert!(node.disk.files().iter().all(|file| !matches!(file, FileName::SnapshotIncoming(_))));
    let attempts = node.warnings.len();
    assert!((1..=3).contains(&attempts), "{:?}", node.warnings);
    assert_eq!(cluster.leader(), Some(leader), "the leader is unaffected");
    cluster.node(lagging).disk_capacity = usize::MAX;
    cluster.converge();
    assert_eq!(cluster.value(lagging, "after").as_deref(), Some("x"));
}

#[test]
fn snapshots_free_space_for_blocked_log() {
    let mut node = ReplicaFixture::new(small_options());
    write(&mut node, 50, 300);
    node.options.snapshot_after_bytes = u64::MAX;
    let mut node = node.reopen().expect("intact");
    node.finish_jobs();
    write(&mut node, 50, 100);
    let segments =
        |node: &ReplicaFixture| count_files(node, |file| matches!(file, FileName::Segment { .. }));
    let before = (segments(&node), count_snapshots(&node));
    node.put("waits", "for room");
    let free_space = |node: &mut ReplicaFixture| {
        node.step(ReplicaInput::LogFull);
        while node.has_work(DiskLane::Snapshot) {
            node.disk_step(DiskLane::Snapshot);
        }
        (segments(node), count_snapshots(node))
    };
    let (after_cleanup, after_snapshot) = (free_space(&mut node), free_space(&mut node));
    assert!(after_cleanup.0 < before.0 && after_cleanup.1 == 1, "{before:?} to {after_cleanup:?}");
    assert_eq!(after_snapshot.1, 2, "a snapshot can be created while the log is blocked");
    let final_counts = free_space(&mut node);
    assert!(
        final_counts.0 < after_cleanup.0 && final_counts.1 == 1,
        "{after_cleanup:?} to {final_counts:?}"
    );
    assert_eq!(free_space(&mut node), final_counts, "no more files can be removed");
    assert_eq!(node.value("waits").as_deref(), Some("for room"));
    let digest = node.replica.keyspaces().digest();
    let mut node = node.reopen().expect("one snapshot and the log after it are enough");
    node.finish_jobs();
    assert_eq!(node.replica.keyspaces().digest(), digest);
}

/// There is no older snapshot to remove, only log segments.
#[test]
fn first_snapshot_frees_space_for_blocked_log() {
    let mut node = ReplicaFixture::new(without_snapshots());
    write(&mut node, 50, 100);
    node.put("waits", "for room");
    let segments =
        |node: &ReplicaFixture| count_files(node, |file| matches!(file, FileName::Segment { .. }));
    let before = segments(&node);
    for _ in 0..3 {
        node.step(ReplicaInput::LogFull);
        while node.has_work(DiskLane::Snapshot) {
            node.disk_step(DiskLane::Snapshot);
        }
    }
    assert!(segments(&node) < before, "all {before} segments are still there");
    assert_eq!(count_snapshots(&node), 1);
    assert_eq!(node.value("waits").as_deref(), Some("for room"));
    let digest = node.replica.keyspaces().digest();
    let mut node = node.reopen().expect("the snapshot and the log after it are enough");
    node.finish_jobs();
    assert_eq!(node.replica.keyspaces().digest(), digest);
}
