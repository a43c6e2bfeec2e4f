//! Checks random sequences of records, batches, crashes and restarts against the model.

use proptest::prelude::*;
use synod_base::{LogIndex, LogPosition, Term, Xoshiro256};
use synod_wal::{
    DamagePolicy, DiskOp, FileName, FrameKind, ModelDisk, RecoverError, SyncFailureMode,
    UnsyncedChange,
};

use crate::harness::{ModelLog, WalHarness, position_past_end};
use crate::log::{frames, proven_frames, recover_from, segments};

#[derive(Clone, Copy, Debug)]
enum WalStep {
    /// Loses power within the next batch.
    Crash {
        ops: usize,
        seed: u64,
    },
    Entry {
        len: usize,
    },
    /// A sync of the next batch fails, and the kernel marks the unwritten pages clean.
    FailSync {
        seed: u64,
    },
    Install {
        ahead: u64,
    },
    /// The process is killed, and unsynced writes stay in the page cache.
    Kill {
        ops: usize,
    },
    /// Flips a bit in a record that later frames prove durable.
    Rot {
        seed: u64,
    },
    /// A snapshot of another history, at an index that the log has.
    Replace {
        back: usize,
    },
    Snapshot {
        back: usize,
    },
    Sync,
    Term,
    Truncate {
        count: usize,
    },
    MaybeLost {
        ahead: u64,
    },
    Vote {
        member: u64,
    },
}

fn step() -> impl Strategy<Value = WalStep> {
    prop_oneof![
        8 => (0_usize..700).prop_map(|len| WalStep::Entry { len }),
        4 => Just(WalStep::Sync),
        2 => (0_usize..30, any::<u64>()).prop_map(|(ops, seed)| WalStep::Crash { ops, seed }),
        2 => any::<u64>().prop_map(|seed| WalStep::FailSync { seed }),
        1 => (0_usize..30).prop_map(|ops| WalStep::Kill { ops }),
        2 => Just(WalStep::Term),
        2 => (0_usize..12).prop_map(|count| WalStep::Truncate { count }),
        1 => (0_usize..4).prop_map(|back| WalStep::Snapshot { back }),
        1 => (1_u64..5).prop_map(|ahead| WalStep::Install { ahead }),
        1 => (0_usize..3).prop_map(|back| WalStep::Replace { back }),
        2 => any::<u64>().prop_map(|seed| WalStep::Rot { seed }),
        1 => (0_u64..3).prop_map(|ahead| WalStep::MaybeLost { ahead }),
        2 => (1_u64..9).prop_map(|member| WalStep::Vote { member }),
    ]
}

/// Recovers after a crash or kill, and asserts that the log is in its last durable state or a later
/// one.
fn assert_recovers(harness: &mut WalHarness, is_kill: bool) {
    let valid_states: Vec<ModelLog> = harness.states[harness.durable_index..]
        .iter()
        .map(|state| state.after(harness.base))
        .collect();
    let recovered = if is_kill { harness.restart() } else { harness.recover() };
    let recovered = recovered.expect("a crash is never damage");
    assert!(valid_states.contains(&recovered), "{recovered:?} is none of {valid_states:?}");
}

/// Simulates a power loss, with separate survival rates for names, the ring and segments.
fn lose_power(disk: &mut ModelDisk, rng: &mut Xoshiro256) {
    let rates =
        [0; 3].map(|_: u8| [0, 1_000_000, 100_000, 500_000, 900_000][rng.below(5) as usize]);
    disk.crash_with(|unsynced| {
        rng.chance(match unsynced {
            UnsyncedChange::Name { .. } => rates[0],
            UnsyncedChange::Length { file: FileName::Ring }
            | UnsyncedChange::Sector { file: FileName::Ring, .. } => rates[1],
            UnsyncedChange::Length { .. } | UnsyncedChange::Sector { .. } => rates[2],
        })
    });
}

/// Executes the next batch up to one of its syncs, which fails.
fn fail_sync(harness: &mut WalHarness, rng: &mut Xoshiro256) {
    let batch = harness.take_ops();
    let is_sync = |op: &&DiskOp| matches!(op, DiskOp::Sync { .. });
    let syncs = batch.iter().filter(is_sync).count() as u64;
    let mut syncs_before_failure = rng.below(syncs.max(1));
    for op in &batch {
        match op {
            DiskOp::Sync { file } if syncs_before_failure == 0 => {
                let persist_rate = [0, 500_000, 900_000][rng.below(3) as usize];
                harness.disk.fail_sync(*file, SyncFailureMode::Kept, |_| rng.chance(persist_rate));
                break;
            }
            op => harness.disk.execute(op),
        }
        syncs_before_failure -= u64::from(is_sync(&op));
    }
    let evict_rate = [0, 0, 500_000, 1_000_000][rng.below(4) as usize];
    harness.disk.evict(|| rng.chance(evict_rate));
}

/// Returns whether non-zero bytes would follow the last record after a power loss.
fn has_torn_tail(mut disk: ModelDisk) -> bool {
    disk.crash(|| false);
    let Some(newest) = segments(&disk).pop() else { return false };
    let end = frames(&disk, newest).last().map_or(0, |frame| frame.end);
    disk.content(newest).expect("file exists")[end..].iter().any(|byte| *byte != 0)
}

/// Corrupts a record on a copy of the disk. Recovery must keep the term and vote and account for
/// all entries, even if power fails repeatedly during the repair. Exception: if a failed sync lets
/// a torn tail reappear, that tail may hold the newest hard state.
fn check_bit_rot(harness: &mut WalHarness, seed: u64) {
    // This zeroes the torn tail of an earlier crash.
    harness.sync();
    let (mut disk, mut rng) = (harness.disk.clone(), Xoshiro256::new(seed));
    let sites: Vec<_> = segments(&disk)
        .into_iter()
        .flat_map(|file| proven_frames(&disk, file).into_iter().map(move |frame| (file, frame)))
        .filter(|(_, frame)| !matches!(frame.kind, FrameKind::HardState | FrameKind::SegmentHeader))
        .collect();
    let before = recover_from(&disk, harness.base, DamagePolicy::Repair).expect("not damaged");
    let before = ModelLog::from_recovered(harness.base, &before);
    if sites.is_empty() {
        return;
    }
    let is_torn = has_torn_tail(disk.clone());
    let (file, frame) = sites[rng.below(sites.len() as u64) as usize];
    let offset = frame.start as u64 + rng.below((frame.end - frame.start) as u64);
    disk.flip_bits(file, offset, 1, 1 << rng.below(8));
    for _ in 0..4 {
        let recovered = recover_from(&disk, harness.base, DamagePolicy::Repair);
        if is_torn && matches!(recovered, Err(RecoverError::HardStateLost { .. })) {
            return;
        }
        let mut recovered =
            recovered.unwrap_or_else(|error| panic!("{:?} rots: {error}", frame.kind));
        let state = ModelLog::from_recovered(harness.base, &recovered);
        assert_eq!(state.hard_state, before.hard_state, "{:?} rots", frame.kind);
        assert!(
            state.last().max(state.maybe_lost) >= before.last(),
            "{state:?} forgets {before:?}"
        );
        // A corrupt truncation record may bring entries back, but no entry changes.
        for (position, payload) in &state.entries {
            let same = before.entries.iter().find(|entry| entry.0 == *position);
            assert!(same.is_none_or(|entry| entry.1 == *payload), "other bytes at {position}");
        }
        let ops = recovered.wal.next_batch().expect("recovery queues a sync").ops;
        let stop = rng.below(ops.len() as u64 + 1) as usize;
        ops.iter().take(stop).for_each(|op| disk.execute(op));
        lose_power(&mut disk, &mut rng);
    }
}

fn apply_step(harness: &mut WalHarness, term: &mut u64, step: WalStep) {
    match step {
        WalStep::Crash { ops, seed } => {
            let batch = harness.take_ops();
            batch.iter().take(ops).for_each(|op| harness.disk.execute(op));
            lose_power(&mut harness.disk, &mut Xoshiro256::new(seed));
            assert_recovers(harness, false);
        }
        WalStep::Entry { len } => harness.append_entry(*term, len),
        WalStep::FailSync { seed } => {
            fail_sync(harness, &mut Xoshiro256::new(seed));
            assert_recovers(harness, true);
        }
        WalStep::Install { ahead } => {
            // The snapshot comes from a newer leader, because snapshot positions only increase.
            let LogPosition { term: newer, index } = position_past_end(harness.state(), ahead);
            *term = newer.get().max(*term + 1);
            harness.install(LogPosition::new(Term::new(*term), index));
        }
        WalStep::Kill { ops } => {
            let batch = harness.take_ops();
            batch.iter().take(ops).for_each(|op| harness.disk.execute(op));
            assert_recovers(harness, true);
        }
        WalStep::Rot { seed } => check_bit_rot(harness, seed),
        WalStep::Replace { back } => {
            let index = harness.state().last().index.get().saturating_sub(back as u64);
            if index > harness.base.index.get() {
                *term += 1;
                harness.install(LogPosition::new(Term::new(*term), LogIndex::new(index)));
            }
        }
        WalStep::Snapshot { back } => harness.snapshot(back),
        WalStep::Sync => {
            harness.sync();
        }
        WalStep::Term => {
            *term += 1;
            harness.vote(*term, *term % 3);
        }
        WalStep::Truncate { count } => {
            *term += 1;
            harness.truncate(count);
        }
        WalStep::MaybeLost { ahead } => {
            let maybe_lost = if ahead == 0 {
                LogPosition::ZERO
            } else {
                position_past_end(harness.state(), ahead)
            };
            harness.set_maybe_lost(maybe_lost);
        }
        WalStep::Vote { member } => harness.vote(*term, member),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 512,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn log_matches_model(
        steps in proptest::collection::vec(step(), 1..60),
    ) {
        let (mut harness, mut term) = (WalHarness::new(), 1);
        for step in steps {
            apply_step(&mut harness, &mut term, step);
        }
        harness.sync_all();
        let expected = harness.state().after(harness.base);
        prop_assert_eq!(harness.recover().expect("intact"), expected);
        prop_assert!(harness.wal.first_index() <= harness.base.index.next());
    }
}
