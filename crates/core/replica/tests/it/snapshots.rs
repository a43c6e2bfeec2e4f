//! Snapshots: cut while writes go on, kept in twos, done without when damaged.

use synod_keyspace::{Command, HistoryBudget, HoldLimits};
use synod_replica::{DiskLane, Error, MachineOpenError, MachineResponse, MachineWarning, Options};
use synod_wal::FileName;

use crate::world::{World, append, put, seconds, small, without_snapshots};

fn snapshots(world: &World) -> Vec<FileName> {
    let files = world.disk.files();
    files.into_iter().filter(|file| matches!(file, FileName::Snapshot(_))).collect()
}

fn cut(world: &mut World) {
    let token = world.snapshot();
    world.settle();
    assert!(matches!(world.replies[&token], Ok(MachineResponse::Snapshot { .. })));
}

fn fill(world: &mut World, range: std::ops::Range<u32>) {
    for n in range {
        world.settled(put(&format!("key-{n:05}"), &n.to_string())).expect("applied");
    }
}

#[test]
fn writes_go_on_while_a_snapshot_is_cut() {
    let mut world = World::new(without_snapshots());
    fill(&mut world, 0..100);
    let token = world.snapshot();
    let mut during = 0;
    while !world.replies.contains_key(&token) {
        world.disk_step(DiskLane::Snapshot);
        let write = world.put(&format!("key-{:05}", during % 150), "during");
        while !world.replies.contains_key(&write) {
            world.disk_step(DiskLane::Log);
        }
        during += 1;
    }
    assert!(during > 20, "the snapshot took {during} steps");
    world.settle();
    let digest = world.replica.keyspaces().digest();
    let mut world = world.reopen().expect("intact");
    let report = world.replica.recovery_report();
    assert_eq!(report.snapshot.get(), 101);
    assert_eq!(report.replayed, during);
    world.settle();
    assert_eq!(world.replica.keyspaces().digest(), digest);
}

/// Each write overwrites and is compacted at once, but a snapshot under way holds on to all of them.
#[test]
fn a_snapshot_that_was_given_up_is_followed_by_a_faster_one() {
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let held = HoldLimits { bytes_max: 1500, ..HoldLimits::default() };
    let mut world = World::new(Options { history, held, ..without_snapshots() });
    fill(&mut world, 0..100);
    let lost = world.snapshot();
    // The snapshots' lane stands still while the log goes on.
    for _ in 0..20 {
        let write = world.put("key-00000", "again");
        while !world.replies.contains_key(&write) {
            world.disk_step(DiskLane::Log);
        }
    }
    world.disk_job(DiskLane::Snapshot);
    assert_eq!(world.replies[&lost], Err(Error::Busy));
    assert_eq!(world.warnings, [MachineWarning::SnapshotAborted]);

    // The next one takes the disk first, and writes wait for it.
    let token = world.snapshot();
    let mut writes = 0;
    while !world.replies.contains_key(&token) {
        let write = world.put("key-00000", "again");
        while !world.replies.contains_key(&write) {
            let lane =
                if world.has_work(DiskLane::Log) { DiskLane::Log } else { DiskLane::Snapshot };
            world.disk_step(lane);
        }
        writes += 1;
    }
    assert!(matches!(world.replies[&token], Ok(MachineResponse::Snapshot { .. })));
    assert!((2..20).contains(&writes), "{writes} writes meanwhile");
    assert!(world.warnings.contains(&MachineWarning::WritesSlowed));
}

/// Streams are no keys, and may be nearly all of a snapshot.
#[test]
fn a_snapshot_of_streams_slows_writes_evenly() {
    const STREAMS: usize = 4000;
    let held = HoldLimits { entries_max: 40, ..HoldLimits::default() };
    let options =
        Options { held, feature_level: 4, snapshot_chunk_bytes: 3000, ..without_snapshots() };
    let mut world = World::new(options);
    world.settled(Command::RaiseFeatures { level: 4 }).expect("applied");
    let order = |nth: usize| append(&format!("order-{}", nth % STREAMS), "placed");
    (0..STREAMS).for_each(|nth| drop(world.settled(order(nth)).expect("applied")));
    let token = world.snapshot();
    // For how many jobs of the snapshots' lane each write waited. That lane gets little of the disk.
    let mut waits = Vec::new();
    while !world.replies.contains_key(&token) {
        let (write, mut jobs) = (world.propose(order(waits.len())), 0);
        while !world.replies.contains_key(&write) {
            let lane =
                if world.has_work(DiskLane::Log) { DiskLane::Log } else { DiskLane::Snapshot };
            jobs += usize::from(lane == DiskLane::Snapshot);
            world.disk_job(lane);
        }
        waits.push(jobs);
        world.disk_job(DiskLane::Snapshot);
        world.disk_job(DiskLane::Snapshot);
    }
    assert!(
        matches!(world.replies[&token], Ok(MachineResponse::Snapshot { .. })),
        "it is not given up"
    );
    let (longest, all) = (waits.iter().max().expect("some came"), waits.iter().sum::<usize>());
    assert!(4 * longest < all, "{waits:?}");
}

#[test]
fn a_growing_log_is_cut_behind_snapshots() {
    // What is overwritten goes at once, so that the state stays small while the log grows.
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let mut world = World::new(Options { history, ..small() });
    for _ in 0..8 {
        fill(&mut world, 0..50);
    }
    assert_eq!(snapshots(&world).len(), 2);
    let segments =
        world.disk.files().iter().filter(|file| matches!(file, FileName::Segment { .. })).count();
    assert!(segments < 20, "{segments} segments");
    let digest = world.replica.keyspaces().digest();
    let mut world = world.reopen().expect("intact");
    world.settle();
    assert_eq!(world.replica.keyspaces().digest(), digest);
    assert_eq!(world.value("key-00003").as_deref(), Some("3"));
}

#[test]
fn a_damaged_snapshot_is_done_without_while_the_log_reaches_back() {
    let mut world = World::new(without_snapshots());
    fill(&mut world, 0..60);
    cut(&mut world);
    fill(&mut world, 60..90);
    cut(&mut world);
    fill(&mut world, 90..95);
    let digest = world.replica.keyspaces().digest();
    let [older, newer] = snapshots(&world)[..] else { panic!("two snapshots") };
    let len = world.disk.content(newer).expect("listed").len();
    for at in (0..len).step_by(7) {
        let mut disk = world.disk.clone();
        disk.damage(newer, |bytes| bytes[at] ^= 4);
        let mut world =
            World::open(without_snapshots(), disk, seconds(9)).expect("the log covers it");
        world.settle();
        assert_eq!(world.replica.keyspaces().digest(), digest, "byte {at}");
        assert_eq!(world.replica.recovery_report().corrupt_snapshots, [newer]);
    }
    let mut disk = world.disk.clone();
    disk.damage(newer, |bytes| bytes.truncate(len - 20));
    let mut opened = World::open(without_snapshots(), disk, seconds(9)).expect("covered");
    opened.settle();
    fill(&mut opened, 95..96);
    cut(&mut opened);
    assert!(!opened.disk.files().contains(&newer), "the damaged one goes with the next cut");
    assert!(opened.disk.files().contains(&older));
}

#[test]
fn a_lost_snapshot_is_named_and_done_without_while_the_log_reaches_back() {
    let mut world = World::new(without_snapshots());
    fill(&mut world, 0..60);
    cut(&mut world);
    fill(&mut world, 60..90);
    cut(&mut world);
    fill(&mut world, 90..95);
    let digest = world.replica.keyspaces().digest();
    let [older, newer] = snapshots(&world)[..] else { panic!("two snapshots") };
    for (lost, missing) in [(older, None), (newer, Some(newer))] {
        let mut disk = world.disk.clone();
        disk.lose(lost);
        let mut world =
            World::open(without_snapshots(), disk, seconds(9)).expect("the log covers it");
        world.settle();
        assert_eq!(world.replica.recovery_report().missing, missing);
        assert_eq!(world.replica.keyspaces().digest(), digest);
    }
}

#[test]
fn damaged_snapshots_that_the_log_cannot_replace_are_reported() {
    let mut world = World::new(small());
    fill(&mut world, 0..400);
    let files = snapshots(&world);
    for file in &files {
        world.disk.damage(*file, |bytes| bytes[60] ^= 1);
    }
    let error = world.reopen().expect_err("nothing to start from");
    assert!(
        matches!(error, MachineOpenError::Snapshot { file, .. } if file == files[1]),
        "{error}"
    );
    assert!(error.to_string().contains("backup"), "{error}");
}

#[test]
fn one_snapshot_is_cut_at_a_time() {
    let mut world = World::new(without_snapshots());
    fill(&mut world, 0..20);
    let first = world.snapshot();
    let same = world.snapshot();
    world.put("between", "x");
    while world.has_work(DiskLane::Log) {
        world.disk_step(DiskLane::Log);
    }
    let second = world.snapshot();
    assert!(!world.replies.contains_key(&first));
    world.settle();
    let index = |token| match world.replies[&token] {
        Ok(MachineResponse::Snapshot { index }) => index,
        ref other => panic!("a snapshot answered with {other:?}"),
    };
    assert_eq!(index(first), index(same));
    assert_eq!(index(second), index(first).next());
    let drafts = world.disk.files().iter().filter(|file| file.is_draft()).count();
    assert_eq!(drafts, 0);
}

#[test]
fn a_large_state_is_not_written_again_for_every_little_change() {
    let mut world = World::new(small());
    fill(&mut world, 0..400);
    let len =
        |world: &World| snapshots(world).iter().filter_map(|file| world.disk.len(*file)).max();
    cut(&mut world);
    let (before, len) = (snapshots(&world), len(&world).expect("one was cut"));
    assert!(len > 4 * 4096, "{len} bytes");
    let mut written = 0;
    while snapshots(&world) == before {
        world.settled(put("key", &"x".repeat(300))).expect("applied");
        written += 300;
    }
    assert!((len..3 * len).contains(&written), "{written} bytes after {len}");
}
