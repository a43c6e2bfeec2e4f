//! Power is lost at any moment, with any part of what was not synced; or the process is killed,
//! and what it wrote stays in the page cache until the power is lost after all.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use synod_base::{LeaseId, Revision};
use synod_keyspace::{Command, DeleteRange, KeyRange, Op, Put, Txn};
use synod_replica::{DiskLane, Error, Input, MachineResponse, Options, RequestToken};
use synod_wal::{FileName, ModelDisk, Unwritten};

use crate::world::{SYNOD, World, append, put, small, stored, without_snapshots};

/// A generator for choices within a run (PCG-XSH-RR's predecessor, a plain 64-bit LCG).
struct Random(u64);

impl Random {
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

/// Answers given before any crash: they must hold forever after.
type Promises = BTreeMap<RequestToken, Result<MachineResponse, Error>>;

fn collect(world: &mut World, promises: &mut Promises) {
    for (token, result) in std::mem::take(&mut world.replies) {
        let is_promise = matches!(
            result,
            Ok(MachineResponse::Applied(_) | MachineResponse::Snapshot { .. })
                | Err(Error::Rejected(_))
        );
        if is_promise {
            promises.insert(token, result);
        }
    }
}

/// Checks what a world that has just been opened will have, once its disk is done, against every
/// promise made so far.
fn check(world: &World, promises: &Promises) {
    let opened = world.replica.recovery_report().clone();
    let world = &world.fork(world.disk.clone()).expect("it has just been opened");
    let applied = world.replica.applied();
    let (model, answers) = world.replay(applied);
    assert_eq!(model.applied_index(), applied, "the replica has entries nobody proposed");
    assert_eq!(world.replica.keyspaces().digest(), model.digest(), "at entry {applied}");
    let report = &opened;
    assert!(report.corrupt_snapshots.is_empty(), "a crash left a broken snapshot: {report:?}");
    assert_eq!(report.missing, None, "a snapshot that was durable is gone");
    for (token, promised) in promises {
        if let Ok(MachineResponse::Snapshot { index }) = promised {
            assert!(report.snapshot >= *index, "the snapshot at {index} is gone");
            continue;
        }
        let kept = answers.get(&token.get()).unwrap_or_else(|| panic!("{token:?} is gone"));
        let kept = kept.clone().map(MachineResponse::Applied).map_err(Error::Rejected);
        assert_eq!(&kept, promised, "{token:?} was promised");
    }
    let appended = answers.values().flatten().flat_map(|applied| applied.appended.clone());
    let mut appended: Vec<_> = appended.collect();
    appended.sort_by_key(|record| record.position);
    assert_eq!(stored(&world.disk), appended, "the files have each record once");
    let leases: Vec<LeaseId> = model.leases().map(|lease| lease.id).collect();
    let timers = world.replica.keyspaces().leases().map(|lease| lease.id);
    assert!(timers.eq(leases.iter().copied()));
    assert!(world.replica.next_timeout().is_some() || leases.is_empty());
}

fn random_command(random: &mut Random, world: &World) -> Command {
    let key = format!("k{}", random.below(12));
    let lease = LeaseId::new(1 + random.below(3));
    match random.below(12) {
        0 => Command::LeaseGrant { id: lease, ttl: Duration::from_secs(5) },
        1 => Command::LeaseRevoke { id: lease },
        2 => {
            let put = Put::new(SYNOD, key, "leased").with_lease(lease);
            Command::Txn(Txn::new(vec![Op::Put(put)]))
        }
        3 => {
            let revision = world.replica.keyspaces().revision(SYNOD).expect("born with it").get();
            let revision = Revision::new(random.below(revision) + 1);
            Command::Compact { keyspace: SYNOD, revision }
        }
        6 | 7 => append(&key, &"r".repeat(random.below(400) as usize)),
        4 => Command::CreateKeyspace { name: format!("n{}", random.below(4)), quota_bytes: 0 },
        5 => {
            let delete = DeleteRange::new(SYNOD, KeyRange::key(key));
            Command::Txn(Txn::new(vec![Op::Delete(delete)]))
        }
        _ => put(&key, &"v".repeat(random.below(400) as usize)),
    }
}

/// One thing that may happen next.
fn act(world: &mut World, random: &mut Random) {
    match random.below(20) {
        0..6 => {
            let command = random_command(random, world);
            world.propose(command);
        }
        6..12 => world.disk_step(DiskLane::Log),
        12..19 => world.disk_step(DiskLane::Snapshot),
        _ if random.coin() => {
            world.now = world.now + Duration::from_secs(random.below(4));
            world.step(Input::Timeout);
        }
        _ => {
            world.snapshot();
        }
    }
}

/// The next sync of the log fails. The kernel takes the rest for written, and forgets it some time.
fn fail_a_sync(disk: &mut ModelDisk, random: &mut Random) {
    let is_segment = |file: &FileName| matches!(file, FileName::Segment { .. });
    let Some(file) = disk.files().into_iter().rfind(is_segment) else { return };
    disk.fail_sync(file, Unwritten::Kept, |_| random.coin());
    if random.coin() {
        disk.evict(|| random.coin());
    }
}

fn run(seed: u64) {
    let mut random = Random(seed);
    // Every other time, what is committed is applied while the log is read.
    let replay_bytes_max = if seed.is_multiple_of(2) { 0 } else { u64::MAX };
    let level = 4;
    // And in every other pair the disk can follow with snapshots.
    let snapshot_chunk_bytes = if seed % 4 < 2 { 300 } else { 6000 };
    let options = Options { replay_bytes_max, snapshot_chunk_bytes, ..small() };
    let mut world = World::new(Options { feature_level: level, ..options });
    world.settled(Command::RaiseFeatures { level }).expect("it is understood");
    let mut promises = Promises::new();
    for _ in 0..12 {
        for _ in 0..random.below(120) {
            act(&mut world, &mut random);
            collect(&mut world, &mut promises);
        }
        let choice = random.below(5);
        if choice == 4 {
            fail_a_sync(&mut world.disk, &mut random);
        } else if choice > 0 {
            world.disk.crash(|| match choice {
                1 => false,
                2 => random.coin(),
                _ => random.below(8) > 0,
            });
        }
        world = world.reopen().expect("a crash is never damage");
        check(&world, &promises);
    }
}

/// 150 unless `PROPTEST_CASES` says otherwise.
fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { default.cases } else { 150 };
    ProptestConfig { cases, ..default }
}

proptest! {
    #![proptest_config(config())]

    /// E1, etcd #13766: what was applied was kept apart from how far applying had come, and a crash
    /// between the two skipped entries. E4, etcd #14685: so did one while the member tidied up.
    #[test]
    fn every_promise_survives_any_crash(seed in any::<u64>()) {
        run(seed);
    }
}

/// A short run with everything in it, cut off after `stop` disk operations.
fn short_run(stop: usize) -> (World, Promises, bool) {
    let mut world = World::new(without_snapshots());
    let mut promises = Promises::new();
    let mut left = stop;
    let mut disk = |world: &mut World, promises: &mut Promises| {
        while world.has_work(DiskLane::Log) || world.has_work(DiskLane::Snapshot) {
            for lane in [DiskLane::Log, DiskLane::Snapshot] {
                if world.has_work(lane) {
                    if left == 0 {
                        return false;
                    }
                    left -= 1;
                    world.disk_step(lane);
                    collect(world, promises);
                }
            }
        }
        true
    };
    for round in 0..4 {
        world.put("small", &round.to_string());
        world.put("large", &"x".repeat(600));
        world.propose(Command::LeaseGrant { id: LeaseId::new(0), ttl: Duration::from_secs(9) });
        if round % 2 == 1 {
            world.snapshot();
        }
        if !disk(&mut world, &mut promises) {
            return (world, promises, false);
        }
    }
    (world, promises, true)
}

#[test]
fn a_short_run_survives_a_crash_after_every_operation_with_every_subset_lost() {
    let (mut crashes, mut longest) = (0, 0);
    for stop in 0.. {
        let (world, promises, is_whole) = short_run(stop);
        let mut pending = 0;
        world.disk.clone().crash(|| {
            pending += 1;
            true
        });
        longest = longest.max(pending);
        // Every subset of up to 7 things that can be lost; of more, every prefix, and as many
        // subsets at random.
        let subsets = 1_u64 << pending.min(7);
        let prefixes = if pending <= 7 { 0 } else { pending + 1 };
        for choice in 0..subsets + prefixes {
            let mut random = Random(choice ^ stop as u64);
            let mut disk = world.disk.clone();
            let mut at = 0;
            disk.crash(|| {
                at += 1;
                if choice >= subsets {
                    at <= choice - subsets
                } else if pending <= 7 {
                    choice >> (at - 1) & 1 == 1
                } else {
                    random.coin()
                }
            });
            let (mut again, _, _) = short_run(stop);
            again.disk = disk;
            let again = again.reopen().expect("a crash is never damage");
            check(&again, &promises);
            crashes += 1;
        }
        if is_whole {
            break;
        }
    }
    assert!(crashes > 300 && longest > 3, "{crashes} crashes, up to {longest} things lost");
}

#[test]
fn a_long_log_is_applied_while_it_is_read() {
    let options = Options { replay_bytes_max: 4000, ..without_snapshots() };
    let mut world = World::new(options);
    for n in 0..200 {
        world.settled(put(&format!("key-{n}"), &"x".repeat(100))).expect("applied");
    }
    let applied = world.replica.applied();
    let mut world = world.reopen().expect("intact");
    // Before anything is known of a new term: all but the newest segments.
    assert!(world.replica.applied().get() > 150, "{}", world.replica.applied());
    assert_eq!(world.replica.recovery_report().replayed, applied.get());
    world.settle();
    assert!(world.replica.applied() > applied);
    let (model, _) = world.replay(world.replica.applied());
    assert_eq!(world.replica.keyspaces().digest(), model.digest());
    assert_eq!(world.value("key-0").map(|value| value.len()), Some(100));
}
