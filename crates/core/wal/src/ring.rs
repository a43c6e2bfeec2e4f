//! The acknowledgement ring: a small file that records how much of the log is durable.
//!
//! In the newest batch, a torn write and bit rot both look like an invalid frame. The difference is
//! whether the batch was reported durable. The ring records that in eight one-sector slots. A slot
//! is written only *after* its batch is durable, so an invalid frame below the slot's offset is
//! damage. An invalid frame that no slot or later frame covers is treated as a torn write.
//!
//! A slot costs one small write and no sync. It joins the next batch, or is written alone when the
//! log is idle. Older batches need no slot, because later frames store the start of their own
//! batch. One gap remains: if everything after the newest durable slot rots, *and* power failed
//! before the kernel wrote back the next slot, damage is mistaken for a torn write.
//!
//! Slots are written round-robin, so a torn or corrupt slot leaves the previous seven. Recovery
//! also works without the ring.
//!
//! The second half of a slot holds a separate frame with the last entry known to be committed, at
//! no extra write. Release 0.1.0 reads only the first frame, and zeroes the second half.

use alloc::vec::Vec;

use synod_base::{
    ClusterId, Decode, DecodeError, Encode, GroupId, HardState, LogPosition, Reader, decode_all,
};

use crate::frame::{
    ChainState, FrameCodec, FrameDecodeError, FrameHeader, FrameKind, payload_writer,
};
use crate::verify::VERIFIED;
use crate::{DiskOp, FileName, RecoverError};

const SLOTS: u64 = 8;
const SLOT_BYTES: usize = 512;

/// The offset, within a slot, of the frame with the committed position.
const COMMITTED_OFFSET: usize = SLOT_BYTES / 2;

/// The length of the ring's file.
pub(crate) const RING_BYTES: u64 = SLOTS * SLOT_BYTES as u64;

/// The durable state of the log after a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AckRecord {
    /// The segment that was being written.
    pub(crate) segment: u64,
    /// All bytes before this offset were durable, as were all earlier segments.
    pub(crate) offset: u32,
    /// The checksum of the frame that ends at the offset.
    pub(crate) chain: u64,
    /// The number of hard states in the segment. The newest is `hard_state`.
    pub(crate) hard_state_count: u16,
    /// Whether the writing release [verifies](crate::verify) the log against the disk.
    pub(crate) is_verified: bool,
    /// The log's last entry.
    pub(crate) last: LogPosition,
    pub(crate) hard_state: HardState,
    pub(crate) maybe_lost: LogPosition,
}

/// The ring's write cursor.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AckRing {
    /// Slots written so far.
    pub(crate) slots_written: u64,
    /// The last entry known to be committed, which the next slot records.
    pub(crate) committed: LogPosition,
}

impl AckRing {
    /// Returns the operation that writes the next slot.
    pub(crate) fn write(
        &mut self,
        cluster: ClusterId,
        group: GroupId,
        acknowledged: AckRecord,
    ) -> DiskOp {
        self.slots_written += 1;
        let offset = self.slots_written % SLOTS * SLOT_BYTES as u64;
        let (index, term) = (acknowledged.last.index, acknowledged.last.term);
        let batch = if acknowledged.is_verified { VERIFIED } else { 0 };
        let head =
            FrameHeader { kind: FrameKind::Acknowledged, group, batch_start: batch, index, term };
        let slot = RingSlot { sequence: self.slots_written, acknowledged };
        let mut bytes = Vec::with_capacity(SLOT_BYTES);
        let previous = ChainState { chain: 0, hard_state_count: acknowledged.hard_state_count };
        let codec = FrameCodec::ring(cluster);
        codec.encode_chained(&mut bytes, offset, previous, &head, payload_writer(&slot));
        if self.committed != LogPosition::ZERO {
            bytes.resize(COMMITTED_OFFSET, 0);
            let LogPosition { index, term } = self.committed;
            let head = FrameHeader { index, term, ..head };
            codec.encode(&mut bytes, offset + COMMITTED_OFFSET as u64, &head, |_| ());
        }
        bytes.resize(SLOT_BYTES, 0);
        DiskOp::Write { file: FileName::Ring, offset, bytes }
    }

    /// Parses the ring file. Returns the write cursor and the newest intact slot's record.
    pub(crate) fn read(
        cluster: ClusterId,
        bytes: &[u8],
    ) -> Result<(Self, Option<AckRecord>), RecoverError> {
        let mut newest: Option<RingSlot> = None;
        for (offset, bytes) in (0_u64..).step_by(SLOT_BYTES).zip(bytes.chunks(SLOT_BYTES)) {
            let frame = match FrameCodec::ring(cluster).decode(bytes, offset) {
                Ok(frame) => frame,
                Err(FrameDecodeError::Unsupported { kind, version }) => {
                    let file = FileName::Ring;
                    return Err(RecoverError::Unsupported { file, offset, kind, version });
                }
                Err(FrameDecodeError::Blank | FrameDecodeError::Corrupt) => continue,
            };
            if frame.head.kind == FrameKind::Acknowledged
                && let Ok(mut slot) = decode_all::<RingSlot>(frame.payload)
                && newest.is_none_or(|newest| newest.sequence < slot.sequence)
            {
                slot.acknowledged.hard_state_count = frame.hard_state_count;
                slot.acknowledged.is_verified = frame.head.batch_start == VERIFIED;
                newest = Some(slot);
            }
        }
        let slots_written = newest.map_or(0, |slot| slot.sequence);
        let ring = Self { slots_written, committed: read_committed(cluster, bytes) };
        Ok((ring, newest.map(|slot| slot.acknowledged)))
    }
}

/// Returns the highest committed position in any slot, or zero.
fn read_committed(cluster: ClusterId, bytes: &[u8]) -> LogPosition {
    let positions = (COMMITTED_OFFSET..bytes.len()).step_by(SLOT_BYTES).filter_map(|offset| {
        let frame = FrameCodec::ring(cluster).decode(&bytes[offset..], offset as u64).ok()?;
        Some(frame.head.position())
    });
    positions.max().unwrap_or_default()
}

/// Returns the segment number and offset up to which the ring file acknowledges the log. For tools
/// that inspect a disk.
#[must_use]
pub fn acknowledged_end(cluster: ClusterId, bytes: &[u8]) -> Option<(u64, u32)> {
    let (_, newest) = AckRing::read(cluster, bytes).ok()?;
    newest.map(|newest| (newest.segment, newest.offset))
}

/// A slot's payload. `hard_state_count` and `is_verified` are stored in the frame header instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RingSlot {
    /// Increases with each slot written.
    sequence: u64,
    acknowledged: AckRecord,
}

impl Encode for RingSlot {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self { sequence, acknowledged } = self;
        sequence.encode(out);
        acknowledged.segment.encode(out);
        acknowledged.offset.encode(out);
        acknowledged.chain.encode(out);
        acknowledged.last.encode(out);
        acknowledged.hard_state.encode(out);
        acknowledged.maybe_lost.encode(out);
    }
}

impl Decode for RingSlot {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            sequence: u64::decode(input)?,
            acknowledged: AckRecord {
                segment: u64::decode(input)?,
                offset: u32::decode(input)?,
                chain: u64::decode(input)?,
                hard_state_count: 0,
                is_verified: false,
                last: LogPosition::decode(input)?,
                hard_state: HardState::decode(input)?,
                maybe_lost: LogPosition::decode(input)?,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use synod_base::{LogIndex, MemberId, Term};

    use super::*;

    const CLUSTER: ClusterId = ClusterId::new(0xc1);

    fn acknowledged(offset: u32) -> AckRecord {
        AckRecord {
            segment: 3,
            offset,
            chain: 0xfeed,
            hard_state_count: 6,
            is_verified: offset % 2 == 1,
            last: LogPosition::new(Term::new(4), LogIndex::new(9)),
            hard_state: HardState { term: Term::new(5), vote: Some(MemberId::new(7)) },
            maybe_lost: LogPosition::ZERO,
        }
    }

    fn ring_with_slots(count: u32) -> (AckRing, Vec<u8>) {
        let (mut ring, mut file) = (AckRing::default(), alloc::vec![0; SLOT_BYTES * 8]);
        for offset in 1..=count {
            let op = ring.write(CLUSTER, GroupId::new(1), acknowledged(offset));
            let DiskOp::Write { offset, bytes, .. } = op else {
                panic!("expected a write: {op:?}")
            };
            assert_eq!(bytes.len(), SLOT_BYTES);
            let start = usize::try_from(offset).expect("small");
            file[start..start + SLOT_BYTES].copy_from_slice(&bytes);
        }
        (ring, file)
    }

    #[test]
    fn reads_newest_intact_slot() {
        assert_eq!(AckRing::read(CLUSTER, &[]).expect("supported").1, None);
        for count in 1..20 {
            let (ring, mut file) = ring_with_slots(count);
            let (read, newest) = AckRing::read(CLUSTER, &file).expect("supported");
            assert_eq!(
                (read.slots_written, newest),
                (ring.slots_written, Some(acknowledged(count)))
            );
            let slot = usize::try_from(ring.slots_written % SLOTS).expect("small") * SLOT_BYTES;
            file[slot + 60] ^= 1;
            let (_, older) = AckRing::read(CLUSTER, &file).expect("supported");
            assert_eq!(older, (count > 1).then(|| acknowledged(count - 1)));
        }
    }

    #[test]
    fn committed_position_keeps_first_frame_unchanged() {
        let committed = LogPosition::new(Term::new(4), LogIndex::new(8));
        let [without, with] = [LogPosition::ZERO, committed].map(|committed| {
            let mut ring = AckRing { slots_written: SLOTS - 1, committed };
            let op = ring.write(CLUSTER, GroupId::new(1), acknowledged(1));
            let DiskOp::Write { offset: 0, bytes, .. } = op else {
                panic!("expected a write: {op:?}")
            };
            let (read, newest) = AckRing::read(CLUSTER, &bytes).expect("supported");
            assert_eq!((read.committed, newest), (committed, Some(acknowledged(1))));
            bytes
        });
        assert_eq!(with[..COMMITTED_OFFSET], without[..COMMITTED_OFFSET]);
        assert_eq!(with.len(), SLOT_BYTES);
    }

    #[test]
    fn ignores_misplaced_slot() {
        let (_, mut file) = ring_with_slots(1);
        file.copy_within(SLOT_BYTES..2 * SLOT_BYTES, 2 * SLOT_BYTES);
        file[SLOT_BYTES..2 * SLOT_BYTES].fill(0);
        assert_eq!(AckRing::read(CLUSTER, &file).expect("supported").1, None);
    }

    /// Pins the payload format: sequence, segment, offset, chain, last, hard state, `maybe_lost`.
    #[test]
    fn golden_bytes() {
        let (_, file) = ring_with_slots(1);
        let payload = &file[SLOT_BYTES + crate::FRAME_HEADER_LEN..][..77];
        let mut expected = alloc::vec![1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0];
        expected.extend_from_slice(&[0xed, 0xfe, 0, 0, 0, 0, 0, 0]);
        expected.extend_from_slice(&[4, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend_from_slice(&[5, 0, 0, 0, 0, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend_from_slice(&[0; 16]);
        assert_eq!(payload, expected);
        assert_eq!(file[SLOT_BYTES + 12..][..4], [8, 1, 6, 0], "kind, version, states");
    }
}
