//! Tests that snapshots run concurrently with writes, that two are kept, and that corrupt ones are
//! skipped.

use synod_keyspace::{Command, HistoryBudget, HoldLimits};
use synod_replica::{
    DiskLane, Error, MachineOpenError, MachineResponse, MachineWarning, ReplicaOptions,
};
use synod_wal::FileName;

use crate::fixture::{ReplicaFixture, append, put, seconds, small_options, without_snapshots};

fn snapshots(node: &ReplicaFixture) -> Vec<FileName> {
    let files = node.disk.files();
    files.into_iter().filter(|file| matches!(file, FileName::Snapshot(_))).collect()
}

fn create_snapshot(node: &mut ReplicaFixture) {
    let token = node.snapshot();
    node.finish_jobs();
    assert!(matches!(node.replies[&token], Ok(MachineResponse::Snapshot { .. })));
}

fn fill(node: &mut ReplicaFixture, range: std::ops::Range<u32>) {
    for n in range {
        node.apply(put(&format!("key-{n:05}"), &n.to_string())).expect("applied");
    }
}

#[test]
fn writes_continue_during_snapshot() {
    let mut node = ReplicaFixture::new(without_snapshots());
    fill(&mut node, 0..100);
    let token = node.snapshot();
    let mut concurrent_writes = 0;
    while !node.replies.contains_key(&token) {
        node.disk_step(DiskLane::Snapshot);
        let write = node.put(&format!("key-{:05}", concurrent_writes % 150), "during");
        while !node.replies.contains_key(&write) {
            node.disk_step(DiskLane::Log);
        }
        concurrent_writes += 1;
    }
    assert!(concurrent_writes > 20, "the snapshot took {concurrent_writes} steps");
    node.finish_jobs();
    let digest = node.replica.keyspaces().digest();
    let mut node = node.reopen().expect("intact");
    let report = node.replica.recovery_report();
    assert_eq!(report.snapshot.get(), 101);
    assert_eq!(report.replayed, concurrent_writes);
    node.finish_jobs();
    assert_eq!(node.replica.keyspaces().digest(), digest);
}

/// Each overwritten value is compacted immediately, but a running snapshot retains all of them.
#[test]
fn throttles_writes_after_aborted_snapshot() {
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let hold_limits = HoldLimits { bytes_max: 1500, ..HoldLimits::default() };
    let mut node =
        ReplicaFixture::new(ReplicaOptions { history, hold_limits, ..without_snapshots() });
    fill(&mut node, 0..100);
    let aborted = node.snapshot();
    // Run only the log lane, so that the snapshot stalls.
    for _ in 0..20 {
        let write = node.put("key-00000", "again");
        while !node.replies.contains_key(&write) {
            node.disk_step(DiskLane::Log);
        }
    }
    node.disk_job(DiskLane::Snapshot);
    assert_eq!(node.replies[&aborted], Err(Error::Busy));
    assert_eq!(node.warnings, [MachineWarning::SnapshotAborted]);

    // The next snapshot gets priority on the disk, and writes wait for it.
    let token = node.snapshot();
    let mut writes = 0;
    while !node.replies.contains_key(&token) {
        let write = node.put("key-00000", "again");
        while !node.replies.contains_key(&write) {
            let lane =
                if node.has_work(DiskLane::Log) { DiskLane::Log } else { DiskLane::Snapshot };
            node.disk_step(lane);
        }
        writes += 1;
    }
    assert!(matches!(node.replies[&token], Ok(MachineResponse::Snapshot { .. })));
    assert!((2..20).contains(&writes), "{writes} writes meanwhile");
    assert!(node.warnings.contains(&MachineWarning::WritesSlowed));
}

/// Streams do not count as keys, but may make up most of a snapshot.
#[test]
fn snapshot_of_streams_throttles_writes_evenly() {
    const STREAMS: usize = 4000;
    let hold_limits = HoldLimits { entries_max: 40, ..HoldLimits::default() };
    let options = ReplicaOptions {
        hold_limits,
        feature_level: 4,
        snapshot_chunk_bytes: 3000,
        ..without_snapshots()
    };
    let mut node = ReplicaFixture::new(options);
    node.apply(Command::RaiseFeatures { level: 4 }).expect("applied");
    let order = |nth: usize| append(&format!("order-{}", nth % STREAMS), "placed");
    (0..STREAMS).for_each(|nth| drop(node.apply(order(nth)).expect("applied")));
    let token = node.snapshot();
    // The number of snapshot jobs that each write waited for. The snapshot lane gets little disk
    // time.
    let mut waits = Vec::new();
    while !node.replies.contains_key(&token) {
        let (write, mut jobs) = (node.propose(order(waits.len())), 0);
        while !node.replies.contains_key(&write) {
            let lane =
                if node.has_work(DiskLane::Log) { DiskLane::Log } else { DiskLane::Snapshot };
            jobs += usize::from(lane == DiskLane::Snapshot);
            node.disk_job(lane);
        }
        waits.push(jobs);
        node.disk_job(DiskLane::Snapshot);
        node.disk_job(DiskLane::Snapshot);
    }
    assert!(
        matches!(node.replies[&token], Ok(MachineResponse::Snapshot { .. })),
        "the snapshot completes"
    );
    let (longest, total) =
        (waits.iter().max().expect("at least one write"), waits.iter().sum::<usize>());
    assert!(4 * longest < total, "{waits:?}");
}

#[test]
fn snapshots_bound_log_growth() {
    // Compact overwritten values immediately, so that the state stays small while the log grows.
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let mut node = ReplicaFixture::new(ReplicaOptions { history, ..small_options() });
    for _ in 0..8 {
        fill(&mut node, 0..50);
    }
    assert_eq!(snapshots(&node).len(), 2);
    let segments =
        node.disk.files().iter().filter(|file| matches!(file, FileName::Segment { .. })).count();
    assert!(segments < 20, "{segments} segments");
    let digest = node.replica.keyspaces().digest();
    let mut node = node.reopen().expect("intact");
    node.finish_jobs();
    assert_eq!(node.replica.keyspaces().digest(), digest);
    assert_eq!(node.value("key-00003").as_deref(), Some("3"));
}

#[test]
fn skips_corrupt_snapshot_covered_by_log() {
    let mut node = ReplicaFixture::new(without_snapshots());
    fill(&mut node, 0..60);
    create_snapshot(&mut node);
    fill(&mut node, 60..90);
    create_snapshot(&mut node);
    fill(&mut node, 90..95);
    let digest = node.replica.keyspaces().digest();
    let [older, newer] = snapshots(&node)[..] else { panic!("two snapshots") };
    let len = node.disk.content(newer).expect("listed").len();
    for offset in (0..len).step_by(7) {
        let mut disk = node.disk.clone();
        disk.damage(newer, |bytes| bytes[offset] ^= 4);
        let mut node =
            ReplicaFixture::open(without_snapshots(), disk, seconds(9)).expect("the log covers it");
        node.finish_jobs();
        assert_eq!(node.replica.keyspaces().digest(), digest, "byte {offset}");
        assert_eq!(node.replica.recovery_report().corrupt_snapshots, [newer]);
    }
    let mut disk = node.disk.clone();
    disk.damage(newer, |bytes| bytes.truncate(len - 20));
    let mut opened = ReplicaFixture::open(without_snapshots(), disk, seconds(9)).expect("covered");
    opened.finish_jobs();
    fill(&mut opened, 95..96);
    create_snapshot(&mut opened);
    assert!(!opened.disk.files().contains(&newer), "the next snapshot removes the corrupt one");
    assert!(opened.disk.files().contains(&older));
}

#[test]
fn reports_and_skips_missing_snapshot_covered_by_log() {
    let mut node = ReplicaFixture::new(without_snapshots());
    fill(&mut node, 0..60);
    create_snapshot(&mut node);
    fill(&mut node, 60..90);
    create_snapshot(&mut node);
    fill(&mut node, 90..95);
    let digest = node.replica.keyspaces().digest();
    let [older, newer] = snapshots(&node)[..] else { panic!("two snapshots") };
    for (lost, missing) in [(older, None), (newer, Some(newer))] {
        let mut disk = node.disk.clone();
        disk.lose_file(lost);
        let mut node =
            ReplicaFixture::open(without_snapshots(), disk, seconds(9)).expect("the log covers it");
        node.finish_jobs();
        assert_eq!(node.replica.recovery_report().missing_snapshot, missing);
        assert_eq!(node.replica.keyspaces().digest(), digest);
    }
}

#[test]
fn open_fails_if_all_snapshots_are_corrupt() {
    let mut node = ReplicaFixture::new(small_options());
    fill(&mut node, 0..400);
    let files = snapshots(&node);
    for file in &files {
        node.disk.damage(*file, |bytes| bytes[60] ^= 1);
    }
    let error = node.reopen().expect_err("nothing to start from");
    assert!(
        matches!(error, MachineOpenError::CorruptSnapshot { file, .. } if file == files[1]),
        "{error}"
    );
    assert!(error.to_string().contains("backup"), "{error}");
}

#[test]
fn creates_one_snapshot_at_a_time() {
    let mut node = ReplicaFixture::new(without_snapshots());
    fill(&mut node, 0..20);
    let first = node.snapshot();
    let same = node.snapshot();
    node.put("between", "x");
    while node.has_work(DiskLane::Log) {
        node.disk_step(DiskLane::Log);
    }
    let second = node.snapshot();
    assert!(!node.replies.contains_key(&first));
    node.finish_jobs();
    let index = |token| match node.replies[&token] {
        Ok(MachineResponse::Snapshot { index }) => index,
        ref other => panic!("unexpected response to a snapshot request: {other:?}"),
    };
    assert_eq!(index(first), index(same));
    assert_eq!(index(second), index(first).next());
    let drafts = node.disk.files().iter().filter(|file| file.is_draft()).count();
    assert_eq!(drafts, 0);
}

#[test]
fn snapshot_interval_grows_with_state_size() {
    let mut node = ReplicaFixture::new(small_options());
    fill(&mut node, 0..400);
    let len = |node: &ReplicaFixture| {
        snapshots(node).iter().filter_map(|file| node.disk.len(*file)).max()
    };
    create_snapshot(&mut node);
    let (before, len) = (snapshots(&node), len(&node).expect("a snapshot exists"));
    assert!(len > 4 * 4096, "{len} bytes");
    let mut written = 0;
    while snapshots(&node) == before {
        node.apply(put("key", &"x".repeat(300))).expect("applied");
        written += 300;
    }
    assert!((len..3 * len).contains(&written), "{written} bytes after {len}");
}
