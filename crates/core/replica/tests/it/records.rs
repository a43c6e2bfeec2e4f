//! The records of streams, in files that are alike on all members.

use synod_base::{MemberId, Position, Revision};
use synod_keyspace::{Command, Error as Refusal, RecordRetention, RecordSelector, StoredRecord};
use synod_replica::{
    Error, Input, MachineOpenError, MachineResponse, MachineWarning, Options, ReadConsistency,
};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::cluster::{Cluster, group};
use crate::world::{SYNOD, World, append, put, small, stored, without_snapshots};

const LEVEL: u32 = 4;

/// A cluster of three with some records, a snapshot and more records, one of whose members was away from the
/// `gone`th on.
fn behind(gone: usize) -> (Cluster, MemberId, MemberId) {
    let mut cluster = Cluster::new(3, Options { feature_level: LEVEL, ..group() });
    cluster.apply(Command::RaiseFeatures { level: LEVEL });
    let leader = cluster.elect();
    let laggard = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    for nth in 0..60 {
        if nth == gone {
            cluster.converge();
            cluster.cut(laggard);
        }
        cluster.apply(append(&format!("stream-{}", nth % 7), &format!("{nth:0100}")));
    }
    cluster.snapshot(leader);
    cluster.apply(append("after", "the snapshot"));
    assert!(cluster.replica(leader).status().first_retained > cluster.replica(laggard).applied());
    (cluster, leader, laggard)
}

fn record_files(cluster: &Cluster, id: MemberId) -> Vec<FileName> {
    let files = cluster.files(id).into_iter();
    files.filter(|file| matches!(file, FileName::Records { .. })).collect()
}

#[test]
fn a_laggard_gets_the_files_that_it_lacks_and_they_are_alike() {
    for gone in [0, 5, 30] {
        let (mut cluster, leader, laggard) = behind(gone);
        cluster.heal();
        cluster.converge();
        let files = record_files(&cluster, leader);
        assert!(files.len() > 3, "{files:?}");
        assert_eq!(record_files(&cluster, laggard), files);
        for file in files {
            let [of_leader, of_laggard] =
                [leader, laggard].map(|id| cluster.node(id).disk.content(file));
            assert!(of_leader == of_laggard, "{file} after the record {gone}");
        }
        assert_eq!(stored(&cluster.node(laggard).disk).len(), 61);
        // Nothing of it is lost with the power: the snapshot relies on it.
        cluster.crash(laggard);
        cluster.start(laggard).expect("intact");
        cluster.converge();
        assert_eq!(stored(&cluster.node(laggard).disk).len(), 61);
    }
}

#[test]
fn a_laggard_that_takes_many_parts_at_once_gets_its_files_too() {
    for gone in [0, 5, 30] {
        let (mut cluster, leader, laggard) = behind(gone);
        cluster.heal();
        for nth in 1..3_000 {
            // Parts are on their way when it finds that it has what they bring.
            cluster.paused = if nth % 10 == 0 { [].into() } else { [laggard].into() };
            cluster.round();
        }
        let [ahead, behind] = [leader, laggard].map(|id| cluster.replica(id).applied());
        assert_eq!(behind, ahead, "away from the record {gone} on");
    }
}

/// What damages a file of records on a disk.
type Harm = fn(&mut ModelDisk, FileName);

#[test]
fn damaged_records_come_from_another_member() {
    let harms: [Harm; 3] = [
        |disk, file| disk.rot(file, 200, 1, 7),
        |disk, file| disk.spoil(file, 0),
        |disk, file| disk.lose(file),
    ];
    for harm in harms {
        // The first file is full, and the last one still grows.
        for is_last in [false, true] {
            let mut cluster = Cluster::new(3, Options { feature_level: LEVEL, ..group() });
            cluster.apply(Command::RaiseFeatures { level: LEVEL });
            for nth in 0..40 {
                cluster.apply(append(&format!("stream-{}", nth % 7), &format!("{nth:0100}")));
            }
            let leader = cluster.elect();
            let harmed = cluster.up().into_iter().find(|id| *id != leader).expect("a follower");
            cluster.converge();
            cluster.snapshot(harmed);
            cluster.converge();
            let files = record_files(&cluster, leader);
            let file = files[if is_last { files.len() - 1 } else { 0 }];
            cluster.crash(harmed);
            harm(&mut cluster.node(harmed).disk, file);
            cluster.start(harmed).expect("others have the records");
            cluster.apply(append("after", "the damage"));
            cluster.run_until(|cluster| cluster.replica(harmed).has_all_records());
            cluster.converge();
            for file in record_files(&cluster, leader) {
                let [theirs, ours] = [leader, harmed].map(|id| cluster.node(id).disk.content(file));
                assert!(theirs.is_some() && theirs == ours, "{file}");
            }
        }
    }
}

#[test]
fn a_sole_member_says_which_records_are_lost_and_goes_on() {
    let mut world = World::new(Options { feature_level: LEVEL, ..without_snapshots() });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    for nth in 0..60 {
        world.settled(append("stream", &format!("{nth:0300}"))).expect("served");
    }
    world.snapshot();
    world.settle();
    let file = world.disk.files().into_iter().find(|file| matches!(file, FileName::Records { .. }));
    let file = file.expect("there are some");
    world.disk.rot(file, 200, 1, 7);
    let mut world = world.reopen().expect("only the last file is needed");
    world.settle();
    while !world.replica.has_all_records() {
        world.run_timeout();
        world.settle_reads();
        world.settle();
    }
    let [MachineWarning::RecordsLost { file: named, first, last }] = world.warnings[..] else {
        panic!("{:?}", world.warnings)
    };
    assert_eq!((named, first), (file, Position::new(1)));
    world.settled(append("stream", "new")).expect("served");
    let (records, _) = world.records(RecordSelector::After(last), usize::MAX);
    assert_eq!(records[0].position, last.next());
}

#[test]
fn a_snapshot_without_its_records_is_damaged() {
    let mut world = World::new(Options { feature_level: LEVEL, ..small() });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    for nth in 0..60 {
        world.settled(append("stream", &format!("{nth:0300}"))).expect("served");
    }
    world.snapshot();
    world.settle();
    let files = world.disk.files().into_iter();
    let files: Vec<_> = files.filter(|file| matches!(file, FileName::Records { .. })).collect();
    let last = *files.last().expect("there are some");
    let with = |ops: [DiskOp; 2]| {
        let mut disk = world.disk.clone();
        ops.iter().for_each(|op| disk.execute(op));
        world.fork(disk)
    };
    // The older snapshot does without the end, and the log has it.
    let damage = DiskOp::Write { file: last, offset: 100, bytes: vec![7] };
    let repaired = with([damage, DiskOp::Sync { file: last }]).expect("the log reaches back");
    assert_eq!(stored(&repaired.disk).len(), 60);
    let error = with([DiskOp::Remove { file: files[0] }, DiskOp::SyncDirectory]).err();
    let error = error.expect("nothing has the beginning");
    assert!(matches!(error, MachineOpenError::Snapshot { .. }), "{error}");
}

/// Everything that `pick` leads to, page by page.
pub(crate) fn read(
    world: &mut World,
    mut pick: RecordSelector,
    bytes_max: usize,
) -> Vec<StoredRecord> {
    let mut all = Vec::new();
    loop {
        let (records, next) = world.records(pick.clone(), bytes_max);
        let is_end = records.is_empty() || next == Position::ZERO;
        all.extend(records);
        if is_end {
            return all;
        }
        pick = match pick {
            RecordSelector::After(_) => RecordSelector::After(next),
            RecordSelector::BackwardFrom(_) | RecordSelector::Last(_) => {
                RecordSelector::BackwardFrom(next)
            }
            RecordSelector::Stream { stream, .. } => {
                let after = all.last().expect("it is no end").revision;
                RecordSelector::Stream { stream, after }
            }
        };
    }
}

#[test]
fn records_are_read_from_memory_and_from_files_alike() {
    let options = Options { feature_level: LEVEL, record_file_bytes: 400_000, ..small() };
    let mut world = World::new(Options { request_bytes_max: 1 << 20, ..options });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    for nth in 0..120 {
        // One is longer than what is read of a file at once.
        let len = if nth == 70 { 300_000 } else { 9_000 };
        world.settled(append(["a", "b", "c"][nth % 3], &"x".repeat(len))).expect("served");
    }
    let all = stored(&world.disk);
    let of_b: Vec<_> = all.iter().rev().filter(|record| *record.stream == *b"b").cloned().collect();
    for is_reopened in [false, true] {
        if is_reopened {
            // A snapshot, so that the log does not bring them back into memory.
            world.snapshot();
            world.settle();
            world = world.reopen().expect("intact");
            world.settle();
        }
        for bytes_max in [1, 50_000, usize::MAX] {
            assert!(read(&mut world, RecordSelector::After(Position::ZERO), bytes_max) == all);
            assert!(
                read(&mut world, RecordSelector::Last("b".into()), bytes_max) == of_b,
                "{bytes_max}"
            );
            let onwards = RecordSelector::Stream { stream: "b".into(), after: Revision::new(3) };
            let onwards = read(&mut world, onwards, bytes_max);
            assert!(onwards.iter().eq(of_b.iter().rev().skip(3)), "{bytes_max}");
        }
        let (records, next) = world.records(RecordSelector::After(Position::new(120)), 1);
        assert_eq!((records, next), (vec![], Position::new(120)));
    }
}

#[test]
fn readers_who_wait_hear_of_their_own_keyspace_only() {
    let mut world = World::new(Options { feature_level: LEVEL, ..small() });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    let create = |name: &str| Command::CreateKeyspace { name: name.into(), quota_bytes: 0 };
    world.settled(create("app")).expect("there is room");
    world.settled(put("key", "value")).expect("served");
    assert_eq!(world.extended, []);
    world.settled(append("stream", "one")).expect("served");
    world.settled(append("stream", "two")).expect("served");
    let extended = std::mem::take(&mut world.extended);
    let news = |last| (SYNOD, Position::new(last));
    assert_eq!(extended, [news(1), news(2)]);
}

#[test]
fn a_long_stream_is_read_from_anywhere_without_reading_the_others() {
    const LEN: u64 = 200;
    let options = Options { feature_level: LEVEL, record_file_bytes: 30_000, ..small() };
    let mut world = World::new(Options { snapshot_after_bytes: u64::MAX, ..options });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    for nth in 0..LEN * 10 {
        let stream = if nth % 10 == 7 { "long".into() } else { format!("stream-{}", nth / 3) };
        world.settled(append(&stream, &format!("{nth:0300}"))).expect("served");
    }
    world.snapshot();
    world.settle();
    let mut world = world.reopen().expect("intact");
    world.settle();
    let onwards =
        |after| RecordSelector::Stream { stream: "long".into(), after: Revision::new(after) };
    for after in [0, 1, 99, 100, LEN - 1, LEN, LEN + 1] {
        world.bytes_read = 0;
        let (records, next) = world.records(onwards(after), 2_000);
        let revisions: Vec<u64> = records.iter().map(|record| record.revision.get()).collect();
        let expected: Vec<u64> = (after + 1..=LEN).take(7).collect();
        assert_eq!(revisions, expected);
        let is_end = after + 7 >= LEN;
        let last = records.last().map_or(Position::ZERO, |record| record.position);
        assert_eq!(next, if is_end { Position::new(LEN * 10) } else { last });
        assert!(world.bytes_read < 300_000, "{} bytes after {after}", world.bytes_read);
    }
    // The way is known by now.
    world.bytes_read = 0;
    world.records(onwards(7), 2_000);
    assert!(world.bytes_read < 100_000, "{} bytes", world.bytes_read);
}

#[test]
fn retention_keeps_the_records_after_the_lowest_hold() {
    let mut world = World::new(Options { feature_level: LEVEL, ..without_snapshots() });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("accepted");
    world.settled(put("retention-holds/a", "40")).expect("accepted");
    world.settled(put("retention-holds/b", "0")).expect("accepted");
    let retention = Some(RecordRetention { records: 1, ..RecordRetention::default() });
    let set = Command::SetRetention { keyspace: SYNOD, quota_bytes: None, retention };
    world.settled(set).expect("accepted");
    for nth in 0..80 {
        world.settled(append("stream", &format!("{nth:0100}"))).expect("accepted");
    }
    let oldest = |world: &World| world.replica.keyspaces().oldest_record(SYNOD).expect("known");
    for (hold, needed) in [("20", 21), ("80", 41)] {
        let before = oldest(&world);
        world.settled(put("retention-holds/b", hold)).expect("accepted");
        while oldest(&world) == before {
            world.run_timeout();
            world.settle();
        }
        assert!(oldest(&world).get() <= needed, "{}", oldest(&world));
    }
}

#[test]
fn old_records_go_in_whole_files_once_no_snapshot_needs_them() {
    let mut world = World::new(Options { feature_level: LEVEL, ..without_snapshots() });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    let retention = Some(RecordRetention { records: 20, ..RecordRetention::default() });
    let set = Command::SetRetention { keyspace: SYNOD, quota_bytes: None, retention };
    world.settled(set).expect("it is there");
    for nth in 0..60 {
        let stream = if nth < 3 { "ended".into() } else { format!("stream-{}", nth % 7) };
        world.settled(append(&stream, &format!("{nth:0100}"))).expect("ok");
    }
    world.snapshot();
    world.settle();
    let oldest = |world: &World| world.replica.keyspaces().oldest_record(SYNOD).expect("there");
    while oldest(&world) == Position::ZERO {
        world.run_timeout();
        world.settle();
    }
    let oldest = oldest(&world);
    assert!((25..=41).contains(&oldest.get()), "{oldest}");
    assert_eq!(stored(&world.disk).len(), 60, "the snapshot needs them");
    for _ in 0..2 {
        world.settled(append("after", "x")).expect("served");
        world.snapshot();
        world.settle();
    }
    for is_reopened in [false, true] {
        if is_reopened {
            world = world.reopen().expect("intact");
            world.settle();
        }
        assert_eq!(stored(&world.disk)[0].position, oldest);
        assert_eq!(world.records(RecordSelector::After(Position::ZERO), 1).0[0].position, oldest);
        let onwards = RecordSelector::Stream { stream: "stream-3".into(), after: Revision::ZERO };
        let records = read(&mut world, onwards, 1);
        let back = read(&mut world, RecordSelector::Last("stream-3".into()), 1);
        assert!(records.iter().eq(back.iter().rev()) && records[0].revision > Revision::new(1));
        let of_ended =
            |after| RecordSelector::Stream { stream: "ended".into(), after: Revision::new(after) };
        for pick in [RecordSelector::Last("ended".into()), of_ended(0), of_ended(3)] {
            let (token, keyspace, consistency) =
                (world.token(), SYNOD, ReadConsistency::Linearizable);
            world.step(Input::ReadRecords { token, keyspace, pick, bytes_max: 1, consistency });
            let reply = world.replies.remove(&token);
            let is_empty = matches!(&reply, Some(Ok(MachineResponse::Records { records, revision, .. }))
                if records.is_empty() && revision.get() == 3);
            assert!(is_empty, "{reply:?}");
        }
        let below = [
            RecordSelector::After(Position::new(5)),
            RecordSelector::BackwardFrom(Position::new(5)),
            RecordSelector::Stream { stream: "stream-3".into(), after: Revision::new(1) },
            of_ended(2),
        ];
        for pick in below {
            let (token, keyspace, consistency) =
                (world.token(), SYNOD, ReadConsistency::Linearizable);
            world.step(Input::ReadRecords { token, keyspace, pick, bytes_max: 1, consistency });
            world.settle_reads();
            let gone = Error::Rejected(Refusal::RecordsDropped { oldest });
            assert_eq!(world.replies.remove(&token), Some(Err(gone)));
        }
    }
}

#[test]
fn records_wait_for_room_on_a_full_disk_and_none_is_lost() {
    // The log has room: its segment is there.
    let options = Options { feature_level: LEVEL, segment_bytes: 1 << 20, ..without_snapshots() };
    let mut world = World::new(options);
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    let write = |world: &mut World, count| {
        for nth in 0..count {
            world
                .settled(append(&format!("stream-{}", nth % 7), &"x".repeat(100)))
                .expect("served");
        }
    };
    write(&mut world, 20);
    world.room = 1 << 20;
    write(&mut world, 20);
    assert_eq!(world.halted, None);
    assert!(
        matches!(world.warnings[..], [MachineWarning::RecordsStalled { .. }]),
        "{:?}",
        world.warnings
    );
    let token = world.snapshot();
    for _ in 0..3 {
        world.run_timeout();
        world.settle();
    }
    assert!(!world.replies.contains_key(&token), "it would rely on what is not there");
    assert_eq!(read(&mut world, RecordSelector::After(Position::ZERO), usize::MAX).len(), 40);
    world.room = usize::MAX;
    while !world.replies.contains_key(&token) {
        world.run_timeout();
        world.settle();
    }
    write(&mut world, 20);
    assert_eq!(stored(&world.disk).len(), 60);
    let mut world = world.reopen().expect("intact");
    world.settle();
    assert_eq!(read(&mut world, RecordSelector::After(Position::ZERO), usize::MAX).len(), 60);
}

#[test]
fn a_leader_keeps_the_bounds_that_came_with_a_snapshot() {
    let (mut cluster, leader, laggard) = behind(0);
    let retention = Some(RecordRetention { records: 20, ..RecordRetention::default() });
    cluster.apply(Command::SetRetention { keyspace: SYNOD, quota_bytes: None, retention });
    cluster.snapshot(leader);
    cluster.heal();
    cluster.converge();
    let token = cluster.token();
    cluster.give(leader, Input::TransferLeadership { token, to: Some(laggard) });
    assert_eq!(cluster.answer(token), Ok(MachineResponse::LeadershipTransferred { to: laggard }));
    for nth in 0..60 {
        cluster.apply(append("later", &format!("{nth:0100}")));
    }
    let oldest = |cluster: &Cluster| cluster.replica(laggard).keyspaces().oldest_record(SYNOD);
    cluster.run_until(|cluster| oldest(cluster).is_ok_and(|oldest| oldest.get() > 61));
}
