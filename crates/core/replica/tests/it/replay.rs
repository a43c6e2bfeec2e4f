//! Tests of record files when startup applies a long log while reading it.

use synod_base::Position;
use synod_keyspace::{Command, RecordSelector};
use synod_replica::{ReadConsistency, Replica, ReplicaInput, ReplicaOptions, ReplicaOutput};
use synod_wal::{DiskOp, FileName, ModelDisk, SyncFailureMode};

use crate::fixture::{
    DiskImage, ReplicaFixture, SYNOD, append, sole_voter, stored_records, without_snapshots,
};
use crate::records::read_all;

const STREAMS_FEATURE_LEVEL: u32 = 4;

/// Returns a replica with `count` records of `len` bytes in several files, and no snapshot.
fn replica_with_records(count: usize, len: usize) -> ReplicaFixture {
    let record_file_bytes = (count * len / 5) as u64;
    let options = ReplicaOptions { replay_bytes_max: 0, record_file_bytes, ..without_snapshots() };
    let mut node =
        ReplicaFixture::new(ReplicaOptions { feature_level: STREAMS_FEATURE_LEVEL, ..options });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    for nth in 0..count {
        node.apply(append(&format!("stream-{}", nth % 7), &format!("{nth:0len$}"))).expect("ok");
    }
    node
}

fn record_files(disk: &ModelDisk) -> Vec<FileName> {
    disk.files().into_iter().filter(|file| matches!(file, FileName::Records { .. })).collect()
}

/// Returns the writes and syncs of record files that opening `disk` produces.
fn startup_record_ops(node: &ReplicaFixture, disk: &ModelDisk) -> Vec<DiskOp> {
    let opened = Replica::open(node.now, node.options, sole_voter(), 1, &DiskImage(disk));
    let jobs = opened.expect("intact").1.into_iter().filter_map(|output| match output {
        ReplicaOutput::Disk(job) => Some(job.ops),
        _ => None,
    });
    let is_record_op = |op: &DiskOp| {
        matches!(op, DiskOp::Sync { file } | DiskOp::Write { file, .. }
            if matches!(file, FileName::Records { .. }))
    };
    jobs.flatten().filter(is_record_op).collect()
}

#[test]
fn does_not_rewrite_or_cache_stored_records() {
    let node = replica_with_records(400, 15_000);
    let mut full_files = record_files(&node.disk);
    full_files.pop();
    let ops = startup_record_ops(&node, &node.disk);
    let syncs: Vec<_> = full_files.into_iter().map(|file| DiskOp::Sync { file }).collect();
    assert!(ops == syncs, "{} operations for {} full files", ops.len(), syncs.len());
    let all = stored_records(&node.disk);
    let mut node = node.reopen().expect("intact");
    let (token, selector, consistency) =
        (node.token(), RecordSelector::After(Position::ZERO), ReadConsistency::Serializable);
    node.step(ReplicaInput::ReadRecords {
        token,
        keyspace: SYNOD,
        selector,
        bytes_max: 1,
        consistency,
    });
    assert!(node.bytes_read > 0, "the oldest records are read from disk");
    node.finish_jobs();
    assert!(read_all(&mut node, RecordSelector::After(Position::ZERO), usize::MAX) == all);
}

#[test]
fn rebuilds_each_missing_file_in_one_write() {
    let node = replica_with_records(400, 15_000);
    let (mut disk, files) = (node.disk.clone(), record_files(&node.disk));
    files.iter().for_each(|file| disk.lose_file(*file));
    let writes = startup_record_ops(&node, &disk)
        .into_iter()
        .filter(|op| matches!(op, DiskOp::Write { .. }));
    assert_eq!(writes.count(), files.len());
}

#[test]
fn rewrites_missing_or_corrupt_records() {
    let corruptions: [fn(&mut ModelDisk, FileName); 6] = [
        |disk, file| disk.lose_file(file),
        |disk, file| disk.damage(file, |bytes| bytes.truncate(bytes.len() / 2)),
        |disk, file| disk.damage(file, |bytes| bytes.truncate(bytes.len() - 1)),
        |disk, file| disk.damage(file, |bytes| bytes[512..1024].fill(0)),
        |disk, file| disk.flip_bits(file, 200, 1, 7),
        // The content is correct in the page cache, but not on the disk.
        |disk, file| {
            let bytes = disk.content(file).expect("file exists");
            disk.damage(file, |bytes| bytes.fill(0));
            disk.execute(&DiskOp::Write { file, offset: 0, bytes });
            disk.fail_sync(file, SyncFailureMode::Kept, |_| false);
        },
    ];
    let node = replica_with_records(200, 300);
    let (files, all) = (record_files(&node.disk), stored_records(&node.disk));
    for (nth, corrupt) in corruptions.into_iter().enumerate() {
        for victim in &files {
            let mut disk = node.disk.clone();
            corrupt(&mut disk, *victim);
            let mut reopened = node.fork(disk).expect("the log has the records");
            assert!(
                read_all(&mut reopened, RecordSelector::After(Position::ZERO), usize::MAX) == all
            );
            reopened.snapshot();
            reopened.finish_jobs();
            reopened.disk.crash(|| false);
            for file in &files {
                let is_identical = reopened.disk.content(*file) == node.disk.content(*file);
                assert!(is_identical, "{file} after corruption {nth} of {victim}");
            }
        }
    }
}
