//! Tests of stream record files, which must be identical on all members.

use synod_base::{MemberId, Position, Revision};
use synod_keyspace::{
    Command, Error as KeyspaceError, RecordRetention, RecordSelector, StoredRecord,
};
use synod_replica::{
    Error, MachineOpenError, MachineResponse, MachineWarning, ReadConsistency, ReplicaInput,
    ReplicaOptions,
};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::cluster::{ReplicaCluster, cluster_options};
use crate::fixture::{
    ReplicaFixture, SYNOD, append, put, small_options, stored_records, without_snapshots,
};

const STREAMS_FEATURE_LEVEL: u32 = 4;

/// Builds a three-member cluster with 60 records, a snapshot and one more record. One follower is
/// isolated from record `isolated_at` on. Returns the cluster, the leader and that follower.
fn cluster_with_lagging_follower(isolated_at: usize) -> (ReplicaCluster, MemberId, MemberId) {
    let mut cluster = ReplicaCluster::new(
        3,
        ReplicaOptions { feature_level: STREAMS_FEATURE_LEVEL, ..cluster_options() },
    );
    cluster.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL });
    let leader = cluster.elect();
    let lagging = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    for number in 0..60 {
        if number == isolated_at {
            cluster.converge();
            cluster.isolate(lagging);
        }
        cluster.apply(append(&format!("stream-{}", number % 7), &format!("{number:0100}")));
    }
    cluster.snapshot(leader);
    cluster.apply(append("after", "the snapshot"));
    assert!(cluster.replica(leader).status().first_retained > cluster.replica(lagging).applied());
    (cluster, leader, lagging)
}

fn record_files(cluster: &ReplicaCluster, id: MemberId) -> Vec<FileName> {
    let files = cluster.files(id).into_iter();
    files.filter(|file| matches!(file, FileName::Records { .. })).collect()
}

#[test]
fn lagging_follower_receives_identical_files() {
    for isolated_at in [0, 5, 30] {
        let (mut cluster, leader, lagging) = cluster_with_lagging_follower(isolated_at);
        cluster.heal();
        cluster.converge();
        let files = record_files(&cluster, leader);
        assert!(files.len() > 3, "{files:?}");
        assert_eq!(record_files(&cluster, lagging), files);
        for file in files {
            let [leader_bytes, follower_bytes] =
                [leader, lagging].map(|id| cluster.node(id).disk.content(file));
            assert!(leader_bytes == follower_bytes, "{file} after the record {isolated_at}");
        }
        assert_eq!(stored_records(&cluster.node(lagging).disk).len(), 61);
        // The snapshot depends on these files, so they must survive a power loss.
        cluster.crash(lagging);
        cluster.start(lagging).expect("intact");
        cluster.converge();
        assert_eq!(stored_records(&cluster.node(lagging).disk).len(), 61);
    }
}

#[test]
fn receives_files_when_chunks_arrive_in_bursts() {
    for isolated_at in [0, 5, 30] {
        let (mut cluster, leader, lagging) = cluster_with_lagging_follower(isolated_at);
        cluster.heal();
        for number in 1..3_000 {
            // Chunks are still in flight when the follower finds that it already has their data.
            cluster.paused = if number % 10 == 0 { [].into() } else { [lagging].into() };
            cluster.round();
        }
        let [leader_applied, follower_applied] =
            [leader, lagging].map(|id| cluster.replica(id).applied());
        assert_eq!(follower_applied, leader_applied, "isolated at record {isolated_at}");
    }
}

/// Corrupts or removes a record file.
type CorruptFile = fn(&mut ModelDisk, FileName);

#[test]
fn repairs_corrupt_records_from_peer() {
    let corruptions: [CorruptFile; 3] = [
        |disk, file| disk.flip_bits(file, 200, 1, 7),
        |disk, file| disk.make_unreadable(file, 0),
        |disk, file| disk.lose_file(file),
    ];
    for corrupt in corruptions {
        // The first file is full, and the last one still grows.
        for is_last in [false, true] {
            let mut cluster = ReplicaCluster::new(
                3,
                ReplicaOptions { feature_level: STREAMS_FEATURE_LEVEL, ..cluster_options() },
            );
            cluster.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL });
            for number in 0..40 {
                cluster.apply(append(&format!("stream-{}", number % 7), &format!("{number:0100}")));
            }
            let leader = cluster.elect();
            let victim =
                cluster.live_members().into_iter().find(|id| *id != leader).expect("a follower");
            cluster.converge();
            cluster.snapshot(victim);
            cluster.converge();
            let files = record_files(&cluster, leader);
            let file = files[if is_last { files.len() - 1 } else { 0 }];
            cluster.crash(victim);
            corrupt(&mut cluster.node(victim).disk, file);
            cluster.start(victim).expect("others have the records");
            cluster.apply(append("after", "the damage"));
            cluster.run_until(|cluster| cluster.replica(victim).has_all_records());
            cluster.converge();
            for file in record_files(&cluster, leader) {
                let [leader_bytes, victim_bytes] =
                    [leader, victim].map(|id| cluster.node(id).disk.content(file));
                assert!(leader_bytes.is_some() && leader_bytes == victim_bytes, "{file}");
            }
        }
    }
}

#[test]
fn sole_member_reports_lost_records_and_continues() {
    let mut node = ReplicaFixture::new(ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        ..without_snapshots()
    });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    for number in 0..60 {
        node.apply(append("stream", &format!("{number:0300}"))).expect("served");
    }
    node.snapshot();
    node.finish_jobs();
    let file = node.disk.files().into_iter().find(|file| matches!(file, FileName::Records { .. }));
    let file = file.expect("a record file exists");
    node.disk.flip_bits(file, 200, 1, 7);
    let mut node = node.reopen().expect("only the last file is needed");
    node.finish_jobs();
    while !node.replica.has_all_records() {
        node.run_timeout();
        node.finish_reads();
        node.finish_jobs();
    }
    let [MachineWarning::RecordsLost { file: reported, first, last }] = node.warnings[..] else {
        panic!("{:?}", node.warnings)
    };
    assert_eq!((reported, first), (file, Position::new(1)));
    node.apply(append("stream", "new")).expect("served");
    let (records, _) = node.records(RecordSelector::After(last), usize::MAX);
    assert_eq!(records[0].position, last.next());
}

#[test]
fn snapshot_without_its_records_is_corrupt() {
    let mut node = ReplicaFixture::new(ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        ..small_options()
    });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    for number in 0..60 {
        node.apply(append("stream", &format!("{number:0300}"))).expect("served");
    }
    node.snapshot();
    node.finish_jobs();
    let files = node.disk.files().into_iter();
    let files: Vec<_> = files.filter(|file| matches!(file, FileName::Records { .. })).collect();
    let last = *files.last().expect("a record file exists");
    let reopen_after = |ops: [DiskOp; 2]| {
        let mut disk = node.disk.clone();
        ops.iter().for_each(|op| disk.execute(op));
        node.fork(disk)
    };
    // The older snapshot does not need the last file, and the log still has those records.
    let damage = DiskOp::Write { file: last, offset: 100, bytes: vec![7] };
    let repaired = reopen_after([damage, DiskOp::Sync { file: last }])
        .expect("the log covers the corrupt records");
    assert_eq!(stored_records(&repaired.disk).len(), 60);
    let error = reopen_after([DiskOp::Remove { file: files[0] }, DiskOp::SyncDirectory]).err();
    let error = error.expect("the first file cannot be rebuilt");
    assert!(matches!(error, MachineOpenError::CorruptSnapshot { .. }), "{error}");
}

/// Reads all pages of records that `selector` matches.
pub(crate) fn read_all(
    node: &mut ReplicaFixture,
    mut selector: RecordSelector,
    bytes_max: usize,
) -> Vec<StoredRecord> {
    let mut all = Vec::new();
    loop {
        let (records, next) = node.records(selector.clone(), bytes_max);
        let is_end = records.is_empty() || next == Position::ZERO;
        all.extend(records);
        if is_end {
            return all;
        }
        selector = match selector {
            RecordSelector::After(_) => RecordSelector::After(next),
            RecordSelector::BackwardFrom(_) | RecordSelector::Last(_) => {
                RecordSelector::BackwardFrom(next)
            }
            RecordSelector::Stream { stream, .. } => {
                let after = all.last().expect("page is not empty").revision;
                RecordSelector::Stream { stream, after }
            }
        };
    }
}

#[test]
fn reads_records_from_memory_and_files() {
    let options = ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        record_file_bytes: 400_000,
        ..small_options()
    };
    let mut node = ReplicaFixture::new(ReplicaOptions { request_bytes_max: 1 << 20, ..options });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    for number in 0..120 {
        // One record is larger than a single file read.
        let len = if number == 70 { 300_000 } else { 9_000 };
        node.apply(append(["a", "b", "c"][number % 3], &"x".repeat(len))).expect("served");
    }
    let all = stored_records(&node.disk);
    let stream_b: Vec<_> =
        all.iter().rev().filter(|record| *record.stream == *b"b").cloned().collect();
    for is_reopened in [false, true] {
        if is_reopened {
            // Create a snapshot, so that log replay does not load the records into memory.
            node.snapshot();
            node.finish_jobs();
            node = node.reopen().expect("intact");
            node.finish_jobs();
        }
        for bytes_max in [1, 50_000, usize::MAX] {
            assert!(read_all(&mut node, RecordSelector::After(Position::ZERO), bytes_max) == all);
            assert!(
                read_all(&mut node, RecordSelector::Last("b".into()), bytes_max) == stream_b,
                "{bytes_max}"
            );
            let forward = RecordSelector::Stream { stream: "b".into(), after: Revision::new(3) };
            let forward = read_all(&mut node, forward, bytes_max);
            assert!(forward.iter().eq(stream_b.iter().rev().skip(3)), "{bytes_max}");
        }
        let (records, next) = node.records(RecordSelector::After(Position::new(120)), 1);
        assert_eq!((records, next), (vec![], Position::new(120)));
    }
}

#[test]
fn notifies_only_keyspace_with_new_records() {
    let mut node = ReplicaFixture::new(ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        ..small_options()
    });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    let create = |name: &str| Command::CreateKeyspace { name: name.into(), quota_bytes: 0 };
    node.apply(create("app")).expect("create keyspace");
    node.apply(put("key", "value")).expect("served");
    assert_eq!(node.record_notifications, []);
    node.apply(append("stream", "one")).expect("served");
    node.apply(append("stream", "two")).expect("served");
    let notifications = std::mem::take(&mut node.record_notifications);
    let notification = |last| (SYNOD, Position::new(last));
    assert_eq!(notifications, [notification(1), notification(2)]);
}

#[test]
fn seeks_in_long_stream_without_scanning_others() {
    const LEN: u64 = 200;
    let options = ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        record_file_bytes: 30_000,
        ..small_options()
    };
    let mut node =
        ReplicaFixture::new(ReplicaOptions { snapshot_after_bytes: u64::MAX, ..options });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    for number in 0..LEN * 10 {
        let stream =
            if number % 10 == 7 { "long".into() } else { format!("stream-{}", number / 3) };
        node.apply(append(&stream, &format!("{number:0300}"))).expect("served");
    }
    node.snapshot();
    node.finish_jobs();
    let mut node = node.reopen().expect("intact");
    node.finish_jobs();
    let forward =
        |after| RecordSelector::Stream { stream: "long".into(), after: Revision::new(after) };
    for after in [0, 1, 99, 100, LEN - 1, LEN, LEN + 1] {
        node.bytes_read = 0;
        let (records, next) = node.records(forward(after), 2_000);
        let revisions: Vec<u64> = records.iter().map(|record| record.revision.get()).collect();
        let expected: Vec<u64> = (after + 1..=LEN).take(7).collect();
        assert_eq!(revisions, expected);
        let is_end = after + 7 >= LEN;
        let last = records.last().map_or(Position::ZERO, |record| record.position);
        assert_eq!(next, if is_end { Position::new(LEN * 10) } else { last });
        assert!(node.bytes_read < 300_000, "{} bytes after {after}", node.bytes_read);
    }
    // The stream's record locations are cached by now.
    node.bytes_read = 0;
    node.records(forward(7), 2_000);
    assert!(node.bytes_read < 100_000, "{} bytes", node.bytes_read);
}

#[test]
fn retention_respects_lowest_hold() {
    let mut node = ReplicaFixture::new(ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        ..without_snapshots()
    });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL }).expect("accepted");
    node.apply(put("retention-holds/a", "40")).expect("accepted");
    node.apply(put("retention-holds/b", "0")).expect("accepted");
    let retention = Some(RecordRetention { records: 1, ..RecordRetention::default() });
    let set = Command::SetRetention { keyspace: SYNOD, quota_bytes: None, retention };
    node.apply(set).expect("accepted");
    for number in 0..80 {
        node.apply(append("stream", &format!("{number:0100}"))).expect("accepted");
    }
    let oldest =
        |node: &ReplicaFixture| node.replica.keyspaces().oldest_record(SYNOD).expect("known");
    for (hold, first_needed) in [("20", 21), ("80", 41)] {
        let before = oldest(&node);
        node.apply(put("retention-holds/b", hold)).expect("accepted");
        while oldest(&node) == before {
            node.run_timeout();
            node.finish_jobs();
        }
        assert!(oldest(&node).get() <= first_needed, "{}", oldest(&node));
    }
}

#[test]
fn removes_old_record_files_once_no_snapshot_needs_them() {
    let mut node = ReplicaFixture::new(ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        ..without_snapshots()
    });
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    let retention = Some(RecordRetention { records: 20, ..RecordRetention::default() });
    let set = Command::SetRetention { keyspace: SYNOD, quota_bytes: None, retention };
    node.apply(set).expect("set retention");
    for number in 0..60 {
        let stream = if number < 3 { "ended".into() } else { format!("stream-{}", number % 7) };
        node.apply(append(&stream, &format!("{number:0100}"))).expect("ok");
    }
    node.snapshot();
    node.finish_jobs();
    let oldest = |node: &ReplicaFixture| {
        node.replica.keyspaces().oldest_record(SYNOD).expect("keyspace exists")
    };
    while oldest(&node) == Position::ZERO {
        node.run_timeout();
        node.finish_jobs();
    }
    let oldest = oldest(&node);
    assert!((25..=41).contains(&oldest.get()), "{oldest}");
    assert_eq!(stored_records(&node.disk).len(), 60, "the snapshot needs them");
    for _ in 0..2 {
        node.apply(append("after", "x")).expect("served");
        node.snapshot();
        node.finish_jobs();
    }
    for is_reopened in [false, true] {
        if is_reopened {
            node = node.reopen().expect("intact");
            node.finish_jobs();
        }
        assert_eq!(stored_records(&node.disk)[0].position, oldest);
        assert_eq!(node.records(RecordSelector::After(Position::ZERO), 1).0[0].position, oldest);
        let forward = RecordSelector::Stream { stream: "stream-3".into(), after: Revision::ZERO };
        let records = read_all(&mut node, forward, 1);
        let back = read_all(&mut node, RecordSelector::Last("stream-3".into()), 1);
        assert!(records.iter().eq(back.iter().rev()) && records[0].revision > Revision::new(1));
        let ended_after =
            |after| RecordSelector::Stream { stream: "ended".into(), after: Revision::new(after) };
        for selector in [RecordSelector::Last("ended".into()), ended_after(0), ended_after(3)] {
            let (token, keyspace, consistency) =
                (node.token(), SYNOD, ReadConsistency::Linearizable);
            node.step(ReplicaInput::ReadRecords {
                token,
                keyspace,
                selector,
                bytes_max: 1,
                consistency,
            });
            let reply = node.replies.remove(&token);
            let is_empty = matches!(&reply, Some(Ok(MachineResponse::Records { records, revision, .. }))
                if records.is_empty() && revision.get() == 3);
            assert!(is_empty, "{reply:?}");
        }
        let dropped = [
            RecordSelector::After(Position::new(5)),
            RecordSelector::BackwardFrom(Position::new(5)),
            RecordSelector::Stream { stream: "stream-3".into(), after: Revision::new(1) },
            ended_after(2),
        ];
        for selector in dropped {
            let (token, keyspace, consistency) =
                (node.token(), SYNOD, ReadConsistency::Linearizable);
            node.step(ReplicaInput::ReadRecords {
                token,
                keyspace,
                selector,
                bytes_max: 1,
                consistency,
            });
            node.finish_reads();
            let expected = Error::Rejected(KeyspaceError::RecordsDropped { oldest });
            assert_eq!(node.replies.remove(&token), Some(Err(expected)));
        }
    }
}

#[test]
fn buffers_records_while_disk_is_full() {
    // The log's segment is preallocated, so only the record files run out of space.
    let options = ReplicaOptions {
        feature_level: STREAMS_FEATURE_LEVEL,
        segment_bytes: 1 << 20,
        ..without_snapshots()
    };
    let mut node = ReplicaFixture::new(options);
    node.apply(Command::RaiseFeatures { level: STREAMS_FEATURE_LEVEL })
        .expect("raise feature level");
    let write = |node: &mut ReplicaFixture, count| {
        for number in 0..count {
            node.apply(append(&format!("stream-{}", number % 7), &"x".repeat(100)))
                .expect("served");
        }
    };
    write(&mut node, 20);
    node.disk_capacity = 1 << 20;
    write(&mut node, 20);
    assert_eq!(node.halted, None);
    assert!(
        matches!(node.warnings[..], [MachineWarning::RecordsStalled { .. }]),
        "{:?}",
        node.warnings
    );
    let token = node.snapshot();
    for _ in 0..3 {
        node.run_timeout();
        node.finish_jobs();
    }
    assert!(!node.replies.contains_key(&token), "the snapshot must wait for the unwritten records");
    assert_eq!(read_all(&mut node, RecordSelector::After(Position::ZERO), usize::MAX).len(), 40);
    node.disk_capacity = usize::MAX;
    while !node.replies.contains_key(&token) {
        node.run_timeout();
        node.finish_jobs();
    }
    write(&mut node, 20);
    assert_eq!(stored_records(&node.disk).len(), 60);
    let mut node = node.reopen().expect("intact");
    node.finish_jobs();
    assert_eq!(read_all(&mut node, RecordSelector::After(Position::ZERO), usize::MAX).len(), 60);
}

#[test]
fn leader_enforces_retention_from_snapshot() {
    let (mut cluster, leader, lagging) = cluster_with_lagging_follower(0);
    let retention = Some(RecordRetention { records: 20, ..RecordRetention::default() });
    cluster.apply(Command::SetRetention { keyspace: SYNOD, quota_bytes: None, retention });
    cluster.snapshot(leader);
    cluster.heal();
    cluster.converge();
    let token = cluster.token();
    cluster.enqueue(leader, ReplicaInput::TransferLeadership { token, to: Some(lagging) });
    assert_eq!(
        cluster.wait_for_response(token),
        Ok(MachineResponse::LeadershipTransferred { to: lagging })
    );
    for number in 0..60 {
        cluster.apply(append("later", &format!("{number:0100}")));
    }
    let oldest =
        |cluster: &ReplicaCluster| cluster.replica(lagging).keyspaces().oldest_record(SYNOD);
    cluster.run_until(|cluster| oldest(cluster).is_ok_and(|oldest| oldest.get() > 61));
}
