//! The records of a long log, which a start applies while it reads.

use synod_base::Position;
use synod_keyspace::{Command, RecordSelector};
use synod_replica::{Input, Options, Output, ReadConsistency, Replica};
use synod_wal::{DiskOp, FileName, ModelDisk, Unwritten};

use crate::records::read;
use crate::world::{DiskImage, SYNOD, World, append, fresh, stored, without_snapshots};

const LEVEL: u32 = 4;

/// A member with so many records of `len` bytes in several files, and no snapshot.
fn filled(count: usize, len: usize) -> World {
    let record_file_bytes = (count * len / 5) as u64;
    let options = Options { replay_bytes_max: 0, record_file_bytes, ..without_snapshots() };
    let mut world = World::new(Options { feature_level: LEVEL, ..options });
    world.settled(Command::RaiseFeatures { level: LEVEL }).expect("it is understood");
    for nth in 0..count {
        world.settled(append(&format!("stream-{}", nth % 7), &format!("{nth:0len$}"))).expect("ok");
    }
    world
}

fn record_files(disk: &ModelDisk) -> Vec<FileName> {
    disk.files().into_iter().filter(|file| matches!(file, FileName::Records { .. })).collect()
}

/// What a start has done to files of records first.
fn first_ops(world: &World, disk: &ModelDisk) -> Vec<DiskOp> {
    let opened = Replica::open(world.now, world.options, fresh(), 1, &DiskImage(disk));
    let jobs = opened.expect("intact").1.into_iter().filter_map(|output| match output {
        Output::Disk(job) => Some(job.ops),
        _ => None,
    });
    let is_of_records = |op: &DiskOp| {
        matches!(op, DiskOp::Sync { file } | DiskOp::Write { file, .. }
            if matches!(file, FileName::Records { .. }))
    };
    jobs.flatten().filter(is_of_records).collect()
}

#[test]
fn records_that_the_files_have_are_neither_written_again_nor_kept_in_memory() {
    let world = filled(400, 15_000);
    let mut full = record_files(&world.disk);
    full.pop();
    let ops = first_ops(&world, &world.disk);
    let syncs: Vec<_> = full.into_iter().map(|file| DiskOp::Sync { file }).collect();
    assert!(ops == syncs, "{} operations for {} full files", ops.len(), syncs.len());
    let all = stored(&world.disk);
    let mut world = world.reopen().expect("intact");
    let (token, pick, consistency) =
        (world.token(), RecordSelector::After(Position::ZERO), ReadConsistency::Serializable);
    world.step(Input::ReadRecords { token, keyspace: SYNOD, pick, bytes_max: 1, consistency });
    assert!(world.bytes_read > 0, "the oldest have left memory");
    world.settle();
    assert!(read(&mut world, RecordSelector::After(Position::ZERO), usize::MAX) == all);
}

#[test]
fn what_a_file_lacks_is_written_at_once() {
    let world = filled(400, 15_000);
    let (mut disk, files) = (world.disk.clone(), record_files(&world.disk));
    files.iter().for_each(|file| disk.lose(*file));
    let writes =
        first_ops(&world, &disk).into_iter().filter(|op| matches!(op, DiskOp::Write { .. }));
    assert_eq!(writes.count(), files.len());
}

#[test]
fn records_that_a_file_lacks_are_written_again() {
    let harms: [fn(&mut ModelDisk, FileName); 6] = [
        |disk, file| disk.lose(file),
        |disk, file| disk.damage(file, |bytes| bytes.truncate(bytes.len() / 2)),
        |disk, file| disk.damage(file, |bytes| bytes.truncate(bytes.len() - 1)),
        |disk, file| disk.damage(file, |bytes| bytes[512..1024].fill(0)),
        |disk, file| disk.rot(file, 200, 1, 7),
        // It can be read as it should be, until the power is lost.
        |disk, file| {
            let bytes = disk.content(file).expect("it is there");
            disk.damage(file, |bytes| bytes.fill(0));
            disk.execute(&DiskOp::Write { file, offset: 0, bytes });
            disk.fail_sync(file, Unwritten::Kept, |_| false);
        },
    ];
    let world = filled(200, 300);
    let (files, all) = (record_files(&world.disk), stored(&world.disk));
    for (nth, harm) in harms.into_iter().enumerate() {
        for harmed in &files {
            let mut disk = world.disk.clone();
            harm(&mut disk, *harmed);
            let mut again = world.fork(disk).expect("the log has them");
            assert!(read(&mut again, RecordSelector::After(Position::ZERO), usize::MAX) == all);
            again.snapshot();
            again.settle();
            again.disk.crash(|| false);
            for file in &files {
                let is_alike = again.disk.content(*file) == world.disk.content(*file);
                assert!(is_alike, "{file} after harm {nth} to {harmed}");
            }
        }
    }
}
