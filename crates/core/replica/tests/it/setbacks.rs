//! Snapshots on disks that are too small or too slow for them: the member works on, and its log does not
//! grow for ever.

use std::time::Duration;

use synod_keyspace::{HistoryBudget, HoldLimits};
use synod_replica::{
    DiskJobFailure, DiskLane, Error, Input, MachineResponse, MachineWarning, Options,
};
use synod_wal::{DiskOp, FileName};

use crate::cluster::{Cluster, group};
use crate::world::{World, put, small, without_snapshots};

fn used(world: &World) -> usize {
    world.disk.files().into_iter().filter_map(|file| world.disk.len(file)).sum()
}

fn count(world: &World, is_counted: impl Fn(&FileName) -> bool) -> usize {
    world.disk.files().iter().filter(|file| is_counted(file)).count()
}

fn snapshots(world: &World) -> usize {
    count(world, |file| matches!(file, FileName::Snapshot(_)))
}

fn write(world: &mut World, keys: u32, writes: u32) {
    for n in 0..writes {
        world.settled(put(&format!("key-{:05}", n % keys), &format!("{n:0100}"))).expect("served");
        assert_eq!(world.halted, None);
    }
}

#[test]
fn a_snapshot_without_room_is_given_up_and_tried_again_later() {
    let mut world = World::new(without_snapshots());
    write(&mut world, 50, 100);
    world.room = used(&world) + 2000;
    let token = world.snapshot();
    world.settle();
    let Err(Error::Unknown { reason }) = &world.replies[&token] else { panic!("it did not fit") };
    assert!(reason.contains("no space left"), "{reason}");
    assert_eq!(count(&world, |file| file.is_draft()), 0, "what was written of it is gone");
    assert!(
        matches!(world.warnings[..], [MachineWarning::SnapshotWriteFailed { .. }]),
        "{:?}",
        world.warnings
    );

    // The log has grown enough for one, too; that one waits.
    world.options.snapshot_after_bytes = 1;
    let mut world = world.reopen().expect("a start on a full disk");
    world.room = used(&world) + 2500;
    world.settle();
    write(&mut world, 50, 2);
    let tries = world.warnings.len();
    assert_eq!((tries, snapshots(&world)), (1, 0));
    write(&mut world, 50, 2);
    assert_eq!(world.warnings.len(), tries, "not at every write");
    for pause in [10, 20, 40] {
        let Some(MachineWarning::SnapshotWriteFailed { retry_after: again_after, .. }) =
            world.warnings.last()
        else {
            panic!()
        };
        assert_eq!(*again_after, Duration::from_secs(pause));
        let until = world.now + *again_after;
        while world.now < until {
            world.run_timeout();
            world.settle();
        }
    }
    world.room = usize::MAX;
    while snapshots(&world) == 0 {
        world.run_timeout();
        world.settle();
    }
    assert_eq!(world.halted, None);
}

/// Two snapshots and the log from the older one on do not fit beside a third, but one and its log do.
#[test]
fn on_a_small_disk_one_snapshot_and_its_log_are_enough() {
    let mut world = World::new(small());
    write(&mut world, 50, 300);
    assert_eq!(snapshots(&world), 2);
    let snapshot =
        world.disk.files().into_iter().rfind(|file| matches!(file, FileName::Snapshot(_)));
    let len = snapshot.and_then(|file| world.disk.len(file)).expect("it is there");
    world.room = 3 * len + 10 * 2048;
    write(&mut world, 50, 2000);
    assert!(world.warnings.contains(&MachineWarning::FallbackRemoved), "{:?}", world.warnings);
    let digest = world.replica.keyspaces().digest();
    let room = world.room;
    let mut world = world.reopen().expect("intact");
    world.room = room;
    world.settle();
    assert_eq!(world.replica.keyspaces().digest(), digest);
    write(&mut world, 50, 100);
}

#[test]
fn whatever_fails_of_a_snapshot_file_is_no_end_and_of_the_directory_is() {
    for (file, is_full, is_end) in [
        (None, true, false),
        (None, false, true),
        (Some(FileName::SnapshotDraft(synod_base::LogIndex::new(1))), false, false),
        (Some(FileName::Segment { sequence: 1, first: synod_base::LogIndex::new(1) }), false, true),
    ] {
        let mut world = World::new(without_snapshots());
        write(&mut world, 5, 5);
        let token = world.snapshot();
        let failure = DiskJobFailure { file, is_full, reason: "it is broken".into() };
        let ticket = world.next_snapshot_job().expect("the cut has begun");
        world.step(Input::SnapshotFailed { ticket, failure });
        assert_eq!(world.halted.is_some(), is_end, "{file:?}");
        assert!(world.replies[&token].is_err());
        if !is_end {
            write(&mut world, 5, 5);
            let again = world.snapshot();
            world.settle();
            assert!(matches!(world.replies[&again], Ok(MachineResponse::Snapshot { .. })));
        }
    }
}

/// How long a job takes on a disk that needs 10 ms for each sync and writes 1 byte in 1 us.
fn micros(ops: &[DiskOp]) -> u64 {
    let of = |op: &DiskOp| match op {
        DiskOp::Sync { .. } | DiskOp::SyncDirectory => 10_000,
        DiskOp::Write { bytes, .. } => bytes.len() as u64,
        _ => 0,
    };
    ops.iter().map(of).sum()
}

/// Both lanes of one slow disk at work while somebody writes as fast as that lets him, until so many
/// snapshots were stored. Answers the most bytes of log files that there were.
fn write_until(world: &mut World, stored: u64) -> usize {
    let (mut time, mut free) = (0, [0, 0]);
    let (mut n, mut most) = (0, 0);
    let mut token = world.put("key-00000", "first");
    let mut newest = None;
    let mut found = 0;
    while found < stored {
        let snapshot = world.disk.files().into_iter().rfind(|f| matches!(f, FileName::Snapshot(_)));
        found += u64::from(snapshot != newest);
        newest = snapshot;
        if world.replies.remove(&token).is_some() {
            n += 1;
            token = world.put(&format!("key-{:05}", n % 400), &format!("{n:0300}"));
            assert!(n < 20_000, "{found} snapshots after {n} writes, {most} bytes of log");
        }
        // One head serves both lanes: each job takes its time from when the disk is free.
        let lanes = [DiskLane::Log, DiskLane::Snapshot];
        let next = (0..2).filter(|at| world.has_work(lanes[*at])).min_by_key(|at| free[*at]);
        let Some(at) = next else { panic!("nothing happens after {n} writes") };
        time = free[at].max(time) + micros(&world.next_ops(lanes[at]));
        free[at] = time;
        world.disk_job(lanes[at]);
        let logs = world.disk.files().into_iter().filter(|f| matches!(f, FileName::Segment { .. }));
        most = most.max(logs.filter_map(|file| world.disk.len(file)).sum());
    }
    most
}

/// Every write overwrites, and a snapshot under way holds on to what was there. On a disk this slow it took
/// longer than there was room for that, again and again.
#[test]
fn on_a_slow_disk_snapshots_are_finished_and_the_log_stays_short() {
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let held = HoldLimits { bytes_max: 40_000, ..HoldLimits::default() };
    let snapshot_after_bytes = 20_000;
    let options =
        Options { history, held, snapshot_after_bytes, pending_bytes_max: 16 << 10, ..small() };
    let mut world = World::new(options);
    for n in 0..400 {
        world.settled(put(&format!("key-{n:05}"), &format!("{n:0300}"))).expect("served");
    }
    let most = write_until(&mut world, 5);
    // Two snapshots of 140 KB each have twice as much log behind them, and some more while the next is cut.
    assert!(most < 1_200_000, "{most} bytes of log");
    assert_eq!(world.halted, None);
    let slowed = world.warnings.iter().filter(|of| **of == MachineWarning::WritesSlowed).count();
    assert!((1..=10).contains(&slowed), "{:?}", world.warnings);
}

#[test]
fn a_snapshot_that_does_not_fit_on_a_follower_leaves_it_behind_but_up() {
    let mut cluster = Cluster::new(3, group());
    let leader = cluster.elect();
    let laggard = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.cut(laggard);
    for n in 0..60 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("{n:0100}")));
    }
    cluster.snapshot(leader);
    cluster.apply(put("after", "x"));
    cluster.node(laggard).room = 4000;
    cluster.heal();
    cluster.run_for(Duration::from_secs(30));
    let node = cluster.node(laggard);
    assert_eq!(node.halted, None);
    assert!(node.disk.files().iter().all(|file| !matches!(file, FileName::SnapshotIncoming(_))));
    let tries = node.warnings.len();
    assert!((1..=3).contains(&tries), "{:?}", node.warnings);
    assert_eq!(cluster.leader(), Some(leader), "nobody else minds");
    cluster.node(laggard).room = usize::MAX;
    cluster.converge();
    assert_eq!(cluster.value(laggard, "after").as_deref(), Some("x"));
}

#[test]
fn snapshots_make_room_for_the_log_while_it_waits() {
    let mut world = World::new(small());
    write(&mut world, 50, 300);
    world.options.snapshot_after_bytes = u64::MAX;
    let mut world = world.reopen().expect("intact");
    world.settle();
    write(&mut world, 50, 100);
    let segments = |world: &World| count(world, |file| matches!(file, FileName::Segment { .. }));
    let before = (segments(&world), snapshots(&world));
    world.put("waits", "for room");
    let make_room = |world: &mut World| {
        world.step(Input::LogFull);
        while world.has_work(DiskLane::Snapshot) {
            world.disk_step(DiskLane::Snapshot);
        }
        (segments(world), snapshots(world))
    };
    let (after_spare, after_cut) = (make_room(&mut world), make_room(&mut world));
    assert!(after_spare.0 < before.0 && after_spare.1 == 1, "{before:?} to {after_spare:?}");
    assert_eq!(after_cut.1, 2, "the new one needs nothing of the log");
    let at_last = make_room(&mut world);
    assert!(at_last.0 < after_spare.0 && at_last.1 == 1, "{after_spare:?} to {at_last:?}");
    assert_eq!(make_room(&mut world), at_last, "nothing else can go");
    assert_eq!(world.value("waits").as_deref(), Some("for room"));
    let digest = world.replica.keyspaces().digest();
    let mut world = world.reopen().expect("one snapshot and the log behind it are all it takes");
    world.settle();
    assert_eq!(world.replica.keyspaces().digest(), digest);
}

/// There is nothing older than its first snapshot but the log.
#[test]
fn the_first_snapshot_makes_room_for_the_log_too() {
    let mut world = World::new(without_snapshots());
    write(&mut world, 50, 100);
    world.put("waits", "for room");
    let segments = |world: &World| count(world, |file| matches!(file, FileName::Segment { .. }));
    let before = segments(&world);
    for _ in 0..3 {
        world.step(Input::LogFull);
        while world.has_work(DiskLane::Snapshot) {
            world.disk_step(DiskLane::Snapshot);
        }
    }
    assert!(segments(&world) < before, "all {before} segments are still there");
    assert_eq!(snapshots(&world), 1);
    assert_eq!(world.value("waits").as_deref(), Some("for room"));
    let digest = world.replica.keyspaces().digest();
    let mut world = world.reopen().expect("the snapshot and the log behind it are all it takes");
    world.settle();
    assert_eq!(world.replica.keyspaces().digest(), digest);
}
