//! Checks that recovery never silently drops acknowledged data and never panics.

use proptest::prelude::*;
use synod_base::{HardState, LogIndex, MemberId, Term};
use synod_wal::{DiskOp, FileName, RecoverError, Wal, WalRecord};

use crate::log::{CONFIG, append, filled_log, frames, recover, segments, sync};

fn offset_of(content: &[u8], number: u8) -> usize {
    content.windows(100).position(|window| window == [number; 100]).expect("the entry is there")
}

#[test]
fn reports_damage_location() {
    let (_, mut disk) = filled_log(8);
    let file = segments(&disk)[0];
    let start = offset_of(&disk.content(file).expect("listed"), 4);
    disk.damage(file, |bytes| bytes[start + 50] ^= 1);
    let error = recover(&disk, 0).expect_err("damage");
    let frame = (start - synod_wal::FRAME_HEADER_LEN) as u64;
    assert!(
        matches!(error, RecoverError::Damaged { file: f, offset, .. } if f == file && offset == frame),
        "{error}"
    );
    let text = error.to_string();
    assert!(text.contains(&file.to_string()) && text.contains("backup"), "{text}");
}

#[test]
fn zeroed_record_is_damage() {
    let (_, mut disk) = filled_log(8);
    let file = segments(&disk)[0];
    let start = offset_of(&disk.content(file).expect("listed"), 4) - synod_wal::FRAME_HEADER_LEN;
    disk.damage(file, |bytes| bytes[start..start + 152].fill(0));
    assert!(matches!(recover(&disk, 0), Err(RecoverError::Damaged { .. })));
}

/// A sector reverts to its pre-crash content: an intact record that was never acknowledged. It has
/// the same length and position as the acknowledged record, since a restarted leader may recreate
/// its entries. Only the next frame's chain reveals it, in the same segment or the next.
#[test]
fn stale_record_is_damage() {
    for seals in [false, true] {
        let (mut wal, mut disk) = filled_log(4);
        let file = segments(&disk)[0];
        let mut stale_disk = disk.clone();
        let mut stale_wal = recover(&stale_disk, 0).expect("intact").wal;
        let start = frames(&disk, file).last().expect("an entry").end;
        for (wal, disk, payload) in
            [(&mut wal, &mut disk, 5), (&mut stale_wal, &mut stale_disk, 0xaa)]
        {
            append(wal, &[payload; 100]);
            if seals {
                append(wal, &[6; 1600]);
            }
            sync(wal, disk);
        }
        append(&mut wal, &[7; 100]);
        sync(&mut wal, &mut disk);
        assert_eq!(segments(&disk).len(), if seals { 2 } else { 1 });
        let end = frames(&stale_disk, file).last().expect("an entry").end;
        let stale = stale_disk.content(file).expect("listed");
        disk.damage(file, |bytes| bytes[start..end].copy_from_slice(&stale[start..end]));
        let error = recover(&disk, 0).expect_err("the newer record was acknowledged");
        assert!(matches!(error, RecoverError::Damaged { .. }), "{error}");
    }
}

#[test]
fn rejects_renamed_segment() {
    let (_, mut disk) = filled_log(4);
    let from = segments(&disk)[0];
    let to = FileName::Segment { sequence: 1, first: LogIndex::ZERO };
    disk.execute(&DiskOp::Rename { from, to });
    assert!(matches!(recover(&disk, 0), Err(RecoverError::Damaged { offset: 0, .. })));
}

#[test]
fn rejects_truncated_segment() {
    let (_, disk) = filled_log(8);
    let file = segments(&disk)[0];
    for frame in frames(&disk, file) {
        let mut cut = disk.clone();
        cut.lose_file(FileName::Ring);
        cut.damage(file, |bytes| bytes.truncate(frame.end));
        assert!(matches!(recover(&cut, 0), Err(RecoverError::Damaged { offset: 0, .. })));
    }
}

#[test]
fn detects_bit_flips_in_sealed_segment() {
    let (_, disk) = filled_log(40);
    let file = segments(&disk)[0];
    let content = disk.content(file).expect("listed");
    let used = content.iter().rposition(|byte| *byte != 0).expect("not blank") + 1;
    for offset in 0..used {
        let mut damaged = disk.clone();
        damaged.damage(file, |bytes| bytes[offset] ^= 0x20);
        let error = recover(&damaged, 0).expect_err("damage");
        let names_file =
            matches!(error, RecoverError::Damaged { file: named, .. } if named == file);
        assert!(names_file, "byte {offset}: {error}");
    }
}

#[test]
fn reports_missing_segment_unless_snapshotted() {
    let (wal, disk) = filled_log(60);
    let files = segments(&disk);
    assert!(files.len() > 4, "{files:?}");
    let (middle, after) = (files[2], files[3]);
    let mut damaged = disk.clone();
    damaged.lose_file(middle);
    let error = recover(&damaged, 0).expect_err("a hole");
    assert!(matches!(error, RecoverError::MissingSegment { .. }), "{error}");

    let FileName::Segment { first, .. } = after else { panic!("{after} is not a segment") };
    let covered = first.get() - 1;
    let mut recovered = recover(&damaged, covered).expect("the snapshot covers the hole");
    assert_eq!(recovered.entries.first().map(|entry| entry.0), Some(first.get()));
    assert_eq!(recovered.wal.last(), wal.last());
    sync(&mut recovered.wal, &mut damaged);
    assert_eq!(segments(&damaged).first(), Some(&after), "leftovers before the gap are removed");

    let mut without_first = disk.clone();
    without_first.lose_file(files[0]);
    assert!(matches!(recover(&without_first, 0), Err(RecoverError::MissingSegment { .. })));
}

#[test]
fn reports_log_ending_before_snapshot() {
    let (_, disk) = filled_log(3);
    assert!(matches!(recover(&disk, 4), Err(RecoverError::EndsEarly { .. })));
}

#[test]
fn removes_snapshotted_segments() {
    let (mut wal, mut disk) = filled_log(60);
    let keep = wal.last_index().get() - 5;
    for op in wal.remove_until(LogIndex::new(keep)) {
        disk.execute(&op);
    }
    assert!(wal.first_index().get() <= keep + 1);
    assert!(segments(&disk).len() <= 2);
    let recovered = recover(&disk, keep).expect("the tail is there");
    assert_eq!(recovered.entries.len(), 5);
}

#[test]
fn zeroes_torn_tail_before_appending() {
    let (mut wal, disk) = filled_log(2);
    let file = segments(&disk)[0];
    // A batch of two of which only the second record reached the disk.
    append(&mut wal, &[3; 100]);
    append(&mut wal, &[4; 100]);
    let batch = wal.next_batch().expect("two records");
    let mut torn = disk.clone();
    batch.ops.iter().for_each(|op| torn.execute(op));
    let start = offset_of(&torn.content(file).expect("listed"), 3);
    torn.damage(file, |bytes| bytes[start - 48..start + 104].fill(0));

    let mut recovered = recover(&torn, 0).expect("a torn tail is not damage");
    assert_eq!(recovered.entries.len(), 2);
    append(&mut recovered.wal, &[5; 10]);
    sync(&mut recovered.wal, &mut torn);
    let end = frames(&torn, file).last().expect("entries").end;
    let tail = torn.content(file).expect("listed").split_off(end);
    assert!(tail.iter().all(|byte| *byte == 0), "the torn tail must be zeroed");
    let recovered = recover(&torn, 0).expect("intact");
    let payloads: Vec<u8> = recovered.entries.iter().map(|entry| entry.1[0]).collect();
    assert_eq!(payloads, [1, 2, 5], "entry 4 must not reappear after entry 5");
}

#[test]
fn oversized_record_gets_own_segment() {
    let (mut wal, mut disk) = filled_log(2);
    append(&mut wal, &[9; 10_000]);
    append(&mut wal, &[7; 10]);
    sync(&mut wal, &mut disk);
    let recovered = recover(&disk, 0).expect("intact");
    assert_eq!(recovered.entries[2].1, [9; 10_000]);
    assert_eq!(recovered.entries.len(), 4);
}

#[test]
fn queues_records_while_batch_is_in_flight() {
    let mut wal = Wal::new(CONFIG);
    append(&mut wal, b"a");
    let first = wal.next_batch().expect("a record");
    append(&mut wal, b"b");
    append(&mut wal, b"c");
    assert_eq!(wal.next_batch(), None);
    wal.on_durable(first.ticket);
    let second = wal.next_batch().expect("two records");
    assert_eq!(second.ops.len(), 3, "the ring's write, one write, one sync: {second:?}");
    assert!(!wal.is_synced());
    wal.on_durable(second.ticket);
    assert!(wal.is_synced());
    let idle = wal.next_batch().expect("a ring write for the second batch");
    let is_ring = |op: &DiskOp| matches!(op, DiskOp::Write { file: FileName::Ring, .. });
    assert!(idle.ops.len() == 1 && is_ring(&idle.ops[0]), "no sync: {idle:?}");
    assert!(wal.is_synced() && wal.next_batch().is_none());
    wal.on_durable(idle.ticket);
    assert_eq!(wal.next_batch(), None);
}

#[test]
fn syncs_batch_with_trailing_operations() {
    let (mut wal, disk) = filled_log(1);
    append(&mut wal, b"a");
    wal.enqueue(vec![DiskOp::Remove { file: FileName::FormatDraft }]);
    let batch = wal.next_batch().expect("a record");
    let file = segments(&disk)[0];
    assert_eq!(batch.ops.last(), Some(&DiskOp::Sync { file }), "{batch:?}");
}

/// An overflow would give two hard states the same number.
#[test]
fn seals_segment_before_state_count_overflows() {
    let config = synod_wal::WalConfig { segment_bytes: 8 << 20, ..CONFIG };
    let mut wal = Wal::new(config);
    for vote in 0..u64::from(u16::MAX) + 2 {
        let vote = Some(MemberId::new(vote));
        wal.append(WalRecord::HardState(HardState { term: Term::new(1), vote }));
    }
    let ops = wal.next_batch().expect("votes").ops;
    let sequences: Vec<u64> = ops
        .iter()
        .filter_map(|op| match op {
            DiskOp::Rename { to: FileName::Segment { sequence, .. }, .. } => Some(*sequence),
            _ => None,
        })
        .collect();
    assert_eq!(sequences, [1, 2]);
}

proptest! {
    #[test]
    fn corruption_never_silently_drops_older_batches(
        offset in 0_usize..2048,
        bytes in proptest::collection::vec(any::<u8>(), 1..64),
        in_newest_segment in any::<bool>(),
    ) {
        let (_, mut disk) = filled_log(20);
        let files = segments(&disk);
        let file = if in_newest_segment { files[files.len() - 1] } else { files[0] };
        let last = disk.content(file).map_or(0, |content| {
            content.windows(100).position(|window| window == [20; 100]).unwrap_or(content.len())
        });
        let spares_the_last_batch = offset + bytes.len() + synod_wal::FRAME_HEADER_LEN <= last;
        disk.damage(file, |content| {
            let end = content.len().min(offset + bytes.len());
            content[offset..end].copy_from_slice(&bytes[..end - offset]);
        });
        if let Ok(recovered) = recover(&disk, 0) {
            let count = recovered.entries.len();
            prop_assert!(count == 20 || !spares_the_last_batch, "{count} of 20 entries");
        }
    }

    #[test]
    fn arbitrary_files_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..4096)) {
        let (_, mut disk) = filled_log(2);
        let file = segments(&disk)[0];
        disk.damage(file, |content| *content = bytes);
        prop_assert!(recover(&disk, 0).is_err());
    }
}
