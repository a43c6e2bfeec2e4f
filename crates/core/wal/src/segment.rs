//! Segment headers, and scanning a segment's frames.
//!
//! The table classifies the first invalid frame. *Acknowledged*: the ring records an offset after
//! it. *Proven*: an intact frame's batch starts after it. *Dirty*: non-zero bytes follow.
//!
//! | sealed by a successor | acknowledged | proven | dirty | verdict |
//! |---|---|---|---|---|
//! | yes | - | - | - | damaged |
//! | no | yes | - | - | damaged |
//! | no | no | yes | - | damaged |
//! | no | no | no | no | clean end |
//! | no | no | no | yes | torn: truncate here |
//!
//! An intact frame that does not chain to its predecessor is invalid too. Either frame may be the
//! stale one, so damage starts at the first. A torn tail is truncated at the second.

use alloc::vec::Vec;

use synod_base::{
    ClusterId, Decode, DecodeError, Encode, HardState, LogIndex, LogPosition, Reader, decode_all,
    mark,
};

use crate::frame::{ChainState, DiskFrame, FrameCodec, FrameDecodeError, FrameKind, framed_len};
use crate::{FileName, RecoverError};

const MAGIC: [u8; 8] = *b"SYNODWAL";

/// The payload of a segment's first frame. It repeats the log's metadata, so that older segments
/// can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) cluster: ClusterId,
    pub(crate) sequence: u64,
    pub(crate) first: LogIndex,
    /// Preallocated length of the file.
    pub(crate) len: u32,
    /// Term and vote before the segment.
    pub(crate) hard_state: HardState,
    /// The log's last entry before this segment. Later entries in older segments are truncated. If
    /// older segments lack this entry, they are all obsolete.
    pub(crate) last: LogPosition,
    /// See [`WalRecord::MaybeLost`](crate::WalRecord::MaybeLost).
    pub(crate) maybe_lost: LogPosition,
}

impl SegmentHeader {
    /// Returns the maximum length of a header frame.
    pub(crate) fn max_framed_len() -> usize {
        framed_len(8 + 8 + 8 + 8 + 4 + (8 + 1 + 8) + 16 + 16)
    }
}

impl Encode for SegmentHeader {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MAGIC);
        self.cluster.encode(out);
        self.sequence.encode(out);
        self.first.encode(out);
        self.len.encode(out);
        self.hard_state.encode(out);
        self.last.encode(out);
        self.maybe_lost.encode(out);
    }
}

impl Decode for SegmentHeader {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        if input.array()? != MAGIC {
            return Err(start.error("the magic of a segment"));
        }
        Ok(Self {
            cluster: ClusterId::decode(input)?,
            sequence: u64::decode(input)?,
            first: LogIndex::decode(input)?,
            len: u32::decode(input)?,
            hard_state: HardState::decode(input)?,
            last: LogPosition::decode(input)?,
            maybe_lost: LogPosition::decode(input)?,
        })
    }
}

/// The end of a segment's intact frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentEnd {
    /// Only zeros follow.
    Clean { offset: usize },
    /// Durable bytes are missing or corrupt.
    Damaged { offset: usize, reason: &'static str },
    /// The segment ends with a trailer.
    Sealed { offset: usize, end: usize, last: LogPosition, committed: LogPosition },
    /// A write that was never acknowledged left these bytes.
    Torn { offset: usize, dirty_until: usize },
}

/// The frames between a segment's header and trailer, with their offsets.
#[derive(Debug)]
pub(crate) struct SegmentScan<'a> {
    pub(crate) frames: Vec<(usize, DiskFrame<'a>)>,
    pub(crate) end: SegmentEnd,
    /// The state after the last frame, including the trailer.
    pub(crate) chain_state: ChainState,
}

/// The end of a segment's acknowledged prefix, according to the ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcknowledgedEnd {
    pub(crate) offset: usize,
    /// The checksum of the frame that ends there.
    pub(crate) chain: u64,
}

/// A segment's bytes, with the context needed to classify its end.
#[derive(Clone, Copy)]
pub(crate) struct SegmentBytes<'a> {
    pub(crate) file: FileName,
    pub(crate) codec: FrameCodec,
    pub(crate) bytes: &'a [u8],
    /// A later segment exists, so every byte up to the trailer was durable.
    pub(crate) is_sealed: bool,
    pub(crate) acknowledged: Option<AcknowledgedEnd>,
    /// The first byte that the disk can't read.
    pub(crate) unreadable: Option<usize>,
}

impl SegmentEnd {
    /// Returns the offset after the last intact frame.
    pub(crate) fn offset(self) -> usize {
        match self {
            Self::Clean { offset } | Self::Damaged { offset, .. } | Self::Torn { offset, .. } => {
                offset
            }
            Self::Sealed { end, .. } => end,
        }
    }
}

impl<'a> SegmentBytes<'a> {
    /// Decodes the frame at `offset`. Its `end` is relative to the segment.
    pub(crate) fn frame_at(&self, offset: usize) -> Result<DiskFrame<'a>, FrameDecodeError> {
        let mut frame = self.codec.decode(&self.bytes[offset..], offset as u64)?;
        frame.end += offset;
        Ok(frame)
    }

    /// Reads the frames after `header` and classifies the segment's end.
    pub(crate) fn scan(&self, header: &DiskFrame<'a>) -> Result<SegmentScan<'a>, RecoverError> {
        let mut frames = Vec::new();
        let (mut previous, mut offset, mut chain) = (0, header.end, header.checksum);
        let mut hard_state_count = header.hard_state_count;
        let end = loop {
            if self.contradicts_ring(previous, offset, chain) {
                frames.pop();
                let reason = "a stale record replaced an acknowledged one";
                break SegmentEnd::Damaged { offset: previous, reason };
            }
            match self.frame_at(offset) {
                Ok(frame) if frame.chain != chain => {
                    let end = self.classify_end(previous, offset);
                    if let SegmentEnd::Damaged { .. } = end {
                        frames.pop();
                    }
                    break end;
                }
                Ok(frame) if frame.head.kind == FrameKind::SegmentTrailer => {
                    chain = frame.checksum;
                    let last = frame.head.position();
                    // Earlier releases write an empty trailer.
                    let committed = decode_all(frame.payload).unwrap_or_default();
                    break SegmentEnd::Sealed { offset, end: frame.end, last, committed };
                }
                Ok(frame) => {
                    frames.push((offset, frame));
                    (previous, offset, chain) = (offset, frame.end, frame.checksum);
                    hard_state_count = frame.hard_state_count;
                }
                Err(FrameDecodeError::Unsupported { kind, version }) => {
                    let (file, offset) = (self.file, offset as u64);
                    return Err(RecoverError::Unsupported { file, offset, kind, version });
                }
                Err(FrameDecodeError::Blank | FrameDecodeError::Corrupt) => {
                    break self.classify_end(offset, offset);
                }
            }
        };
        Ok(SegmentScan { frames, end, chain_state: ChainState { chain, hard_state_count } })
    }

    /// Returns all intact frames from `offset` on, skipping corrupt bytes.
    pub(crate) fn intact_frames(
        &self,
        mut offset: usize,
    ) -> impl Iterator<Item = (usize, DiskFrame<'a>)> {
        core::iter::from_fn(move || {
            // Frames are 8-byte aligned.
            while offset < self.bytes.len() {
                let start = offset;
                if let Ok(frame) = self.frame_at(start) {
                    offset = frame.end;
                    return Some((start, frame));
                }
                offset += 8;
            }
            None
        })
    }

    /// Returns whether all bytes from `offset` on are zero.
    pub(crate) fn is_blank_from(&self, offset: usize) -> bool {
        self.bytes.get(offset..).is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0))
    }

    /// Returns whether the frame at `previous..offset` differs from the one the ring acknowledged.
    fn contradicts_ring(&self, previous: usize, offset: usize, chain: u64) -> bool {
        self.acknowledged.is_some_and(|acknowledged| {
            (previous < acknowledged.offset && acknowledged.offset < offset)
                || (acknowledged.offset == offset && acknowledged.chain != chain)
        })
    }

    /// Classifies an invalid frame at `offset`. Damage may start as early as `suspect_offset`.
    fn classify_end(&self, suspect_offset: usize, offset: usize) -> SegmentEnd {
        let dirty = self.bytes[offset..].iter().rposition(|byte| *byte != 0);
        let dirty_until = dirty.map_or(offset, |last| offset + last + 1);
        let evidence = TailEvidence {
            is_sealed: self.is_sealed,
            is_acknowledged: self
                .acknowledged
                .is_some_and(|acknowledged| acknowledged.offset > offset),
            is_proven: !self.is_sealed && self.has_later_batch(suspect_offset, offset, dirty_until),
            is_dirty: dirty_until > offset,
        };
        match evidence.verdict() {
            TailVerdict::Clean => SegmentEnd::Clean { offset },
            TailVerdict::Damaged { reason } => {
                SegmentEnd::Damaged { offset: suspect_offset, reason }
            }
            TailVerdict::Torn => SegmentEnd::Torn { offset, dirty_until },
        }
    }

    /// Returns whether an intact frame from `offset` on belongs to a batch that starts after
    /// `suspect_offset`.
    fn has_later_batch(&self, suspect_offset: usize, offset: usize, dirty_until: usize) -> bool {
        // Check the batch offset first: a checksum is expensive if a corrupt header claims a large
        // length.
        (offset..dirty_until).step_by(8).any(|offset| {
            let header = self.bytes[offset..].first_chunk();
            let claim = header.map_or(0, FrameCodec::claimed_batch) as usize;
            (suspect_offset + 1..=offset).contains(&claim) && self.frame_at(offset).is_ok()
        })
    }
}

/// The inputs of the decision table in the module docs.
#[derive(Clone, Copy, Debug)]
struct TailEvidence {
    is_sealed: bool,
    is_acknowledged: bool,
    is_proven: bool,
    is_dirty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TailVerdict {
    Clean,
    Damaged { reason: &'static str },
    Torn,
}

impl TailEvidence {
    fn verdict(self) -> TailVerdict {
        if self.is_sealed {
            mark!(WalSealedSegmentDamaged);
            let reason = "a record in a sealed segment is missing or corrupt";
            TailVerdict::Damaged { reason }
        } else if self.is_proven {
            let reason = "a durable record is corrupt";
            TailVerdict::Damaged { reason }
        } else if self.is_acknowledged {
            mark!(WalRingProvedDamage);
            TailVerdict::Damaged { reason: "an acknowledged record is corrupt" }
        } else if self.is_dirty {
            TailVerdict::Torn
        } else {
            TailVerdict::Clean
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each input matches exactly one row of the table in the module docs.
    #[test]
    fn verdict_matches_decision_table() {
        type DecisionRow = ([Option<bool>; 4], fn(TailVerdict) -> bool);
        let is_damaged = |verdict| matches!(verdict, TailVerdict::Damaged { .. });
        let rows: [DecisionRow; 5] = [
            ([Some(true), None, None, None], is_damaged),
            ([Some(false), Some(true), None, None], is_damaged),
            ([Some(false), Some(false), Some(true), None], is_damaged),
            ([Some(false), Some(false), Some(false), Some(false)], |v| v == TailVerdict::Clean),
            ([Some(false), Some(false), Some(false), Some(true)], |v| v == TailVerdict::Torn),
        ];
        for bits in 0..16_u8 {
            let input = [0, 1, 2, 3].map(|bit| bits >> bit & 1 == 1);
            let [is_sealed, is_acknowledged, is_proven, is_dirty] = input;
            let verdict =
                TailEvidence { is_sealed, is_acknowledged, is_proven, is_dirty }.verdict();
            let matching: Vec<_> = rows
                .iter()
                .filter(|(row, _)| {
                    row.iter().zip(input).all(|(want, actual)| want.is_none_or(|w| w == actual))
                })
                .collect();
            assert_eq!(matching.len(), 1, "{input:?}");
            assert!(matching[0].1(verdict), "{input:?}: {verdict:?}");
        }
    }
}
