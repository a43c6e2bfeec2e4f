//! Checks that after any damage, acknowledged data is either recovered or reported as lost.

use synod_base::{LogPosition, Xoshiro256};
use synod_wal::{DamagePolicy, DiskOp, FileName, FrameKind, ModelDisk, RecoverError};

use crate::harness::{ModelLog, WalHarness, mixed_log, position_past_end};
use crate::log::{append_in, frames, proven_frames, recover_from, segments, sync};

/// The state of the ring at recovery.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RingCondition {
    /// The ring acknowledges every batch.
    Current,
    /// Power failed before the newest slot was written back.
    Stale,
    /// The file is gone.
    Lost,
}

struct RepairCase {
    disk: ModelDisk,
    ring: RingCondition,
    base: LogPosition,
    full_log: ModelLog,
    /// The states without the newest batch, and without its second entry. Both are acceptable
    /// unless the ring is current, since only the ring distinguishes rot from a torn write there.
    truncated_logs: [ModelLog; 2],
}

impl RepairCase {
    fn new(mut harness: WalHarness, ring: RingCondition) -> Self {
        let newest = harness.states.len() - 1;
        let truncated_logs =
            [newest - 2, newest - 1].map(|index| harness.states[index].after(harness.base));
        let full_log = harness.state().after(harness.base);
        match ring {
            RingCondition::Current => harness.sync_all(),
            RingCondition::Stale => (),
            RingCondition::Lost => harness.disk.lose_file(FileName::Ring),
        }
        // Simulate the kernel's delayed writeback.
        if ring != RingCondition::Lost {
            harness.disk.execute(&DiskOp::Sync { file: FileName::Ring });
        }
        Self { disk: harness.disk, ring, base: harness.base, full_log, truncated_logs }
    }

    /// Checks recovery from `disk`. Returns whether the term and vote survived.
    fn check(&self, disk: &ModelDisk, context: &str, with_crashes: bool) -> bool {
        let context = format!("{context}, ring {:?}", self.ring);
        let is_allowed = |state: &ModelLog| {
            *state == self.full_log
                || (self.ring != RingCondition::Current && self.truncated_logs.contains(state))
        };
        let strict_result = recover_from(disk, self.base, DamagePolicy::Refuse);
        if let Ok(recovered) = &strict_result {
            assert!(
                is_allowed(&ModelLog::from_recovered(self.base, recovered)),
                "{context}: silently lost"
            );
        }
        let recovered = match recover_from(disk, self.base, DamagePolicy::Repair) {
            Ok(recovered) => recovered,
            Err(RecoverError::HardStateLost { .. }) => {
                assert!(strict_result.is_err(), "{context}");
                return false;
            }
            Err(error) => panic!("{context}: {error}"),
        };
        let state = ModelLog::from_recovered(self.base, &recovered);
        if is_allowed(&state) {
            return true;
        }
        assert!(strict_result.is_err() && recovered.damage.is_some(), "{context}");
        self.check_repaired(&state, &context);
        if with_crashes {
            self.check_repair_survives_crashes(disk, &state, &context);
        }
        true
    }

    fn check_repaired(&self, state: &ModelLog, context: &str) {
        let (full, older) = (&self.full_log, &self.truncated_logs[0]);
        assert_eq!(state.hard_state, full.hard_state, "{context}");
        let last = if self.ring == RingCondition::Current { full.last() } else { older.last() };
        assert!(state.last().max(state.maybe_lost) >= last, "{context}: {state:?} forgets {last}");
        for (position, payload) in &state.entries {
            let same = full.entries.iter().find(|entry| entry.0 == *position);
            assert!(same.is_none_or(|entry| entry.1 == *payload), "{context}: other bytes");
        }
    }

    /// Simulates power losses during the repair.
    fn check_repair_survives_crashes(&self, disk: &ModelDisk, state: &ModelLog, context: &str) {
        let mut rng = Xoshiro256::new(disk.files().len() as u64);
        for stop in [0, 3, 6, usize::MAX] {
            let mut disk = disk.clone();
            let mut recovered =
                recover_from(&disk, self.base, DamagePolicy::Repair).expect("as before");
            let batch = recovered.wal.next_batch().expect("a repair");
            batch.ops.iter().take(stop).for_each(|op| disk.execute(op));
            disk.crash(|| rng.chance(500_000));
            let mut again =
                recover_from(&disk, self.base, DamagePolicy::Repair).expect("as before");
            assert_eq!(
                ModelLog::from_recovered(self.base, &again),
                *state,
                "{context}, crash at {stop}"
            );
            if stop == usize::MAX {
                assert_eq!(again.damage, None, "{context}: the repair must be durable");
                self.check_accepts_entries(&mut again.wal, &mut disk, state, context);
            }
        }
    }

    /// Checks that the repaired log accepts entries and recovers under `Refuse` too.
    fn check_accepts_entries(
        &self,
        wal: &mut synod_wal::Wal,
        disk: &mut ModelDisk,
        state: &ModelLog,
        context: &str,
    ) {
        let term = state.maybe_lost.term.get().max(state.last().term.get()) + 1;
        append_in(wal, term, b"after the repair");
        sync(wal, disk);
        let recovered = recover_from(disk, self.base, DamagePolicy::Refuse).expect(context);
        assert_eq!(recovered.maybe_lost, LogPosition::ZERO, "{context}: the log has reached it");
        assert_eq!(recovered.entries.len(), state.entries.len() + 1, "{context}");
    }
}

fn cases() -> Vec<RepairCase> {
    let rings = [RingCondition::Current, RingCondition::Stale, RingCondition::Lost];
    let histories = |ring| {
        [false, true]
            .map(|with_snapshot| RepairCase::new(mixed_log(with_snapshot, usize::MAX), ring))
    };
    rings.into_iter().flat_map(histories).collect()
}

/// Writes one segment in which only entries follow the newest vote.
fn single_segment_log() -> WalHarness {
    let mut harness = WalHarness::new();
    harness.vote(1, 1);
    harness.append_entry(1, 30);
    harness.sync();
    harness.vote(2, 3);
    for len in 0..9 {
        harness.append_entry(2, 50 + len);
        harness.sync();
    }
    harness.append_entry(2, 30);
    harness.append_entry(2, 31);
    harness.sync();
    harness
}

#[test]
fn fixtures_are_intact() {
    for case in cases() {
        for damage_policy in [DamagePolicy::Refuse, DamagePolicy::Repair] {
            let recovered = recover_from(&case.disk, case.base, damage_policy).expect("intact");
            assert_eq!(ModelLog::from_recovered(case.base, &recovered), case.full_log);
            assert_eq!(recovered.damage, None);
        }
        assert!(segments(&case.disk).len() > 4 && !case.truncated_logs.contains(&case.full_log));
    }
}

#[test]
fn bit_flip_loses_nothing_silently() {
    for case in cases() {
        for file in case.disk.files() {
            let content = case.disk.content(file).expect("listed");
            let used = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            // Frames are 8-byte aligned, so a step of five hits every field in some frame.
            let step = if case.ring == RingCondition::Current { 1 } else { 5 };
            for offset in (0..used).step_by(step) {
                let mut disk = case.disk.clone();
                disk.flip_bits(file, offset as u64, 1, 0x20);
                let context = format!("{file} byte {offset}");
                let vote_survived = case.check(&disk, &context, offset % 32 == 0);
                assert!(vote_survived || case.ring != RingCondition::Current, "{context}");
            }
        }
    }
}

/// Holds even with a stale ring: later frames count the hard states, so the newest one is lost only
/// if its own record is corrupt.
#[test]
fn corrupt_record_keeps_newest_vote() {
    let single_segment_cases = [RingCondition::Current, RingCondition::Stale, RingCondition::Lost]
        .map(|ring| RepairCase::new(single_segment_log(), ring));
    for case in cases().into_iter().chain(single_segment_cases) {
        for file in segments(&case.disk) {
            let frames = frames(&case.disk, file);
            let newest = frames.iter().rfind(|frame| frame.kind == FrameKind::HardState);
            let newest_vote_offset = newest.map(|frame| frame.start);
            for frame in proven_frames(&case.disk, file) {
                if frame.kind == FrameKind::SegmentHeader || newest_vote_offset == Some(frame.start)
                {
                    continue;
                }
                for offset in (frame.start..frame.end).step_by(7) {
                    let mut disk = case.disk.clone();
                    disk.flip_bits(file, offset as u64, 1, 0x20);
                    let context = format!("{:?} in {file} byte {offset}", frame.kind);
                    assert!(
                        case.check(&disk, &context, offset % 21 == 0),
                        "{context}: {:?}",
                        case.ring
                    );
                }
            }
        }
    }
}

#[test]
fn ring_preserves_maybe_lost_position() {
    let mut harness = single_segment_log();
    harness.sync();
    let maybe_lost = position_past_end(harness.state(), 3);
    harness.set_maybe_lost(maybe_lost);
    harness.sync_all();
    let file = segments(&harness.disk)[0];
    let record = *frames(&harness.disk, file).last().expect("the record");
    assert_eq!(record.kind, FrameKind::MaybeLost);
    harness.disk.flip_bits(file, record.start as u64, 1, 1);
    let recovered = recover_from(&harness.disk, harness.base, DamagePolicy::Repair).expect("known");
    assert_eq!(recovered.maybe_lost, maybe_lost);
}

/// Neither a later frame nor the ring identifies the newest vote. There is earlier damage too, so
/// the corrupt tail is not treated as a torn write.
#[test]
fn never_falls_back_to_older_vote() {
    let mut harness = single_segment_log();
    harness.vote(3, 4);
    harness.sync();
    harness.disk.lose_file(FileName::Ring);
    let file = segments(&harness.disk)[0];
    let frames = frames(&harness.disk, file);
    let (older, newest) = (frames[3], frames[frames.len() - 1]);
    assert_eq!((older.kind, newest.kind), (FrameKind::HardState, FrameKind::HardState));
    harness.disk.flip_bits(file, frames[4].start as u64, 1, 1);
    assert!(recover_from(&harness.disk, harness.base, DamagePolicy::Repair).is_ok());
    harness.disk.flip_bits(file, newest.start as u64, 1, 1);
    let recovered = recover_from(&harness.disk, harness.base, DamagePolicy::Repair);
    assert!(matches!(recovered, Err(RecoverError::HardStateLost { .. })), "{recovered:?}");
}

/// A sector reverts to its pre-crash content, so intact but unacknowledged records replace
/// acknowledged ones. Only the ring can detect this.
#[test]
fn ring_detects_stale_record() {
    for (stale_len, acknowledged_len) in [(98, 90), (198, 90), (98, 190)] {
        let mut harness = single_segment_log();
        harness.sync_all();
        let mut stale_disk = harness.disk.clone();
        // This entry is lost in a power failure, and another is then written at the same offset.
        let torn = recover_from(&stale_disk, harness.base, DamagePolicy::Refuse).expect("intact");
        let mut wal = torn.wal;
        append_in(&mut wal, 2, &vec![0xaa; stale_len]);
        sync(&mut wal, &mut stale_disk);
        harness.append_entry(3, acknowledged_len);
        harness.sync_all();
        let full = harness.state().clone();
        let file = segments(&stale_disk)[0];
        let stale = stale_disk.content(file).expect("listed");
        harness.disk.damage(file, |bytes| bytes.copy_from_slice(&stale));
        let context = format!("{stale_len} bytes in the place of {acknowledged_len}");
        let strict_result = recover_from(&harness.disk, harness.base, DamagePolicy::Refuse);
        assert!(matches!(strict_result, Err(RecoverError::Damaged { .. })), "{context}");
        let recovered =
            recover_from(&harness.disk, harness.base, DamagePolicy::Repair).expect("known");
        let state = ModelLog::from_recovered(harness.base, &recovered);
        assert_eq!(state.hard_state, full.hard_state, "{context}");
        assert!(state.last().max(state.maybe_lost) >= full.last(), "{context}");
        let acknowledged = &full.entries[..full.entries.len() - 1];
        assert_eq!(state.entries[..acknowledged.len()], *acknowledged, "{context}");
    }
}

#[test]
fn bad_sector_loses_nothing_silently() {
    for case in cases() {
        let files = segments(&case.disk);
        for file in files.iter().copied() {
            let len = case.disk.len(file).expect("listed") as u64;
            // The last sector also holds older batches, and only a current ring can detect its
            // loss.
            let content = case.disk.content(file).expect("listed");
            let used = content.iter().rposition(|byte| *byte != 0).expect("a header");
            let newest = if file == files[files.len() - 1] { used / 512 } else { usize::MAX };
            for offset in (0..len).step_by(512) {
                if case.ring != RingCondition::Current && offset / 512 == newest as u64 {
                    continue;
                }
                let mut disk = case.disk.clone();
                disk.damage(file, |bytes| {
                    let index = usize::try_from(offset).expect("small");
                    bytes[index..len.min(offset + 512) as usize].fill(0);
                });
                let vote_survived = case.check(&disk, &format!("{file} zeroed at {offset}"), true);
                assert!(
                    vote_survived || case.ring != RingCondition::Current,
                    "{file} zeroed at {offset}"
                );
                for source in files.iter().copied().filter(|_| case.base == LogPosition::ZERO) {
                    for from in (0..case.disk.len(source).expect("listed") as u64).step_by(512) {
                        let mut disk = case.disk.clone();
                        disk.misdirect((file, offset), (source, from));
                        let context = format!("{file} {offset} overwritten by {source} {from}");
                        case.check(&disk, &context, false);
                    }
                }
            }
        }
    }
}

#[test]
fn missing_segment_loses_nothing_silently() {
    for case in cases() {
        let files = segments(&case.disk);
        for (position, file) in files.iter().enumerate() {
            let mut disk = case.disk.clone();
            disk.lose_file(*file);
            if position + 1 < files.len() {
                assert!(case.check(&disk, &format!("{file} is gone"), true));
            } else if case.ring != RingCondition::Lost {
                // The segment held the term and vote, and the ring may be stale.
                let strict_result = recover_from(&disk, case.base, DamagePolicy::Refuse);
                assert!(matches!(strict_result, Err(RecoverError::MissingNewest { .. })));
                let repairing = recover_from(&disk, case.base, DamagePolicy::Repair);
                assert!(matches!(repairing, Err(RecoverError::HardStateLost { .. })));
            }
        }
    }
}

/// Silently drops each write in turn.
#[test]
fn lost_write_loses_nothing_silently() {
    let mut lost_count = 0;
    for nth in 0.. {
        let mut harness = WalHarness::new();
        let mut write_count = 0;
        for round in 0..12_u64 {
            harness.vote(round + 1, 1);
            harness.append_entry(round + 1, 300);
            let batch = harness.wal.next_batch().expect("records");
            for op in &batch.ops {
                harness.disk.execute(op);
                let DiskOp::Write { file, .. } = op else { continue };
                if !matches!(file, FileName::Ring) {
                    let unsynced = harness.disk.unsynced(*file).len();
                    if (write_count..write_count + unsynced).contains(&nth) {
                        assert!(harness.disk.lose_write(*file, nth - write_count));
                        lost_count += 1;
                    }
                    write_count += unsynced;
                }
            }
            harness.wal.on_durable(batch.ticket);
        }
        harness.sync_all();
        if nth >= write_count {
            break;
        }
        let full = harness.state().clone();
        if let Ok(recovered) = recover_from(&harness.disk, harness.base, DamagePolicy::Refuse) {
            assert_eq!(ModelLog::from_recovered(harness.base, &recovered), full, "write {nth}");
        }
        let recovered =
            recover_from(&harness.disk, harness.base, DamagePolicy::Repair).expect("repairable");
        let state = ModelLog::from_recovered(harness.base, &recovered);
        assert!(state.last().max(state.maybe_lost) >= full.last(), "write {nth}");
        assert_eq!(state.hard_state, full.hard_state, "write {nth}");
    }
    assert!(lost_count > 20, "{lost_count} writes were lost in turn");
}
