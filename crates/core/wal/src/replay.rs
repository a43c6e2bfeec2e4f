//! Replays records in order to rebuild the log's entries and metadata.
//!
//! Frames after damage add no entries; they only show how much may have been acknowledged. The
//! damage is resolved if a later segment's header shows that the damaged part is no longer in the
//! log, because of a truncation or an earlier repair.

use alloc::vec::Vec;

use synod_base::{Bytes, Decode, HardState, LogIndex, LogPosition, decode_all, mark};

use crate::frame::{DiskFrame, FrameKind};
use crate::segment::SegmentHeader;
use crate::{DamagePolicy, FRAME_HEADER_LEN, FileName, RecoverError};

/// A recovered log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalEntry {
    pub position: LogPosition,
    pub payload: Bytes,
}

/// The log as read so far.
#[derive(Debug)]
pub(crate) struct LogReplay {
    /// The snapshot's position. Entries up to it are kept without their bytes.
    base: LogPosition,
    damage_policy: DamagePolicy,
    /// The position before the first entry; `None` before the first record.
    start: Option<LogPosition>,
    entries: Vec<WalEntry>,
    /// `None` when a newer one may be lost.
    pub(crate) hard_state: Option<HardState>,
    pub(crate) snapshot_marker: Option<LogIndex>,
    maybe_lost: LogPosition,
    /// The highest committed position in a segment trailer.
    pub(crate) committed: LogPosition,
    /// The highest position in any frame or in the ring.
    max_seen: LogPosition,
    /// The first unresolved damage.
    damage: Option<RecoverError>,
    /// Damage that affected no entry.
    harmless_damage: Option<RecoverError>,
}

impl LogReplay {
    pub(crate) fn new(base: LogPosition, damage_policy: DamagePolicy) -> Self {
        Self {
            base,
            damage_policy,
            start: None,
            entries: Vec::new(),
            hard_state: Some(HardState::default()),
            snapshot_marker: None,
            maybe_lost: LogPosition::ZERO,
            committed: LogPosition::ZERO,
            max_seen: LogPosition::ZERO,
            damage: None,
            harmless_damage: None,
        }
    }

    /// Returns the position before the first entry.
    pub(crate) fn start(&self) -> LogPosition {
        self.start.unwrap_or_default()
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.entries.last().map_or(self.start(), |entry| entry.position)
    }

    /// Returns whether the log has an entry with this index and term.
    pub(crate) fn contains(&self, position: LogPosition) -> bool {
        let Some(distance) = position.index.get().checked_sub(self.start().index.get()) else {
            return false;
        };
        match distance.checked_sub(1) {
            None => position == self.start(),
            Some(index) => usize::try_from(index)
                .ok()
                .and_then(|index| self.entries.get(index))
                .is_some_and(|entry| entry.position == position),
        }
    }

    /// Returns the entries after the base, or none if the log is damaged or does not contain the
    /// base.
    pub(crate) fn entries_after_base(&self) -> &[WalEntry] {
        if self.is_damaged() || !self.contains(self.base) {
            return &[];
        }
        let applied = self.base.index.get() - self.start().index.get();
        &self.entries[usize::try_from(applied).expect("entry count fits in usize")..]
    }

    pub(crate) fn advance_base(&mut self, base: LogPosition) {
        assert!(
            self.contains(base) && base > self.base,
            "{base} must be an entry after {}",
            self.base
        );
        self.base = base;
        let end = base.index.get() - self.start().index.get();
        let applied = &mut self.entries[..usize::try_from(end).expect("entry count fits in usize")];
        for entry in applied.iter_mut().rev().take_while(|entry| !entry.payload.is_empty()) {
            entry.payload = Bytes::default();
        }
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.damage.is_some()
    }

    /// Returns the unresolved damage and the harmless damage, in that order.
    pub(crate) fn take_damage(&mut self) -> (Option<RecoverError>, Option<RecoverError>) {
        (self.damage.take(), self.harmless_damage.take())
    }

    /// Returns the highest position that the member may have acknowledged.
    pub(crate) fn max_acknowledged(&self) -> LogPosition {
        self.max_seen.max(self.maybe_lost)
    }

    /// Returns the recorded position of possibly lost entries. Valid only for an undamaged log.
    pub(crate) fn maybe_lost(&self) -> LogPosition {
        self.maybe_lost
    }

    pub(crate) fn into_entries(self) -> Vec<WalEntry> {
        self.entries.into_iter().filter(|entry| entry.position.index > self.base.index).collect()
    }

    /// Records the loss of acknowledged data, which may have included the term and vote.
    pub(crate) fn on_damage(&mut self, damage: RecoverError) {
        self.hard_state = None;
        self.start.get_or_insert(self.base);
        self.damage.get_or_insert(damage);
    }

    /// Records that `position` may have been acknowledged.
    pub(crate) fn observe(&mut self, position: LogPosition) {
        self.max_seen = self.max_seen.max(position);
    }

    pub(crate) fn on_header(&mut self, header: &SegmentHeader, chain: u64) {
        self.hard_state = Some(header.hard_state);
        self.observe(header.last);
        self.observe(header.maybe_lost);
        let has_header_position = self.contains(header.last);
        if let Some(damage) = &self.damage
            && has_header_position
        {
            // The new segment continues from an entry that was read, so the damage no longer
            // matters. A repair starts a new chain, and a truncation lowers the last entry. A
            // segment that does neither proves that the damage hit no entry.
            if chain != 0 && header.last == self.last() {
                if self.damage_policy == DamagePolicy::Refuse {
                    return;
                }
                self.harmless_damage.get_or_insert(damage.clone());
            }
            mark!(WalDamageIsPast);
            self.damage = None;
        }
        if self.damage.is_none() {
            self.maybe_lost = header.maybe_lost;
            self.on_last(header.last);
        }
    }

    /// Applies a record. Fails if it is invalid at this point in the log.
    pub(crate) fn on_frame(
        &mut self,
        file: FileName,
        offset: usize,
        frame: &DiskFrame<'_>,
    ) -> Result<(), RecoverError> {
        let position = frame.head.position();
        match frame.head.kind {
            FrameKind::Entry => {
                let expected = self.last().index.next();
                let found = position.index;
                if found != expected {
                    let offset = offset as u64;
                    return Err(RecoverError::Hole { file, offset, expected, found });
                }
                let is_needed = found > self.base.index;
                let payload = if is_needed { frame.payload } else { &[] };
                let payload = Bytes::from(payload);
                self.entries.push(WalEntry { position, payload });
            }
            FrameKind::HardState => {
                self.hard_state = Some(decode_payload(file, offset, frame)?);
            }
            FrameKind::Last => self.on_last(position),
            FrameKind::SnapshotMarker => {
                let snapshot: LogPosition = decode_payload(file, offset, frame)?;
                self.snapshot_marker = self.snapshot_marker.max(Some(snapshot.index));
            }
            FrameKind::MaybeLost => self.maybe_lost = decode_payload(file, offset, frame)?,
            FrameKind::Acknowledged
            | FrameKind::Record
            | FrameKind::RecordLeaf
            | FrameKind::RecordRoot
            | FrameKind::SegmentHeader
            | FrameKind::SegmentTrailer
            | FrameKind::SnapshotChunk
            | FrameKind::SnapshotHeader
            | FrameKind::SnapshotMetadata
            | FrameKind::SnapshotRecords
            | FrameKind::SnapshotTrailer => {
                let reason = "unexpected record kind";
                return Err(RecoverError::Damaged { file, offset: offset as u64, reason });
            }
        }
        self.observe(position);
        Ok(())
    }

    /// Handles an intact record after damage. `HardStateScan` recovers the term and vote.
    pub(crate) fn on_frame_after_damage(&mut self, frame: &DiskFrame<'_>) {
        self.observe(frame.head.position());
        match frame.head.kind {
            FrameKind::SnapshotMarker => {
                if let Ok(snapshot) = decode_all::<LogPosition>(frame.payload) {
                    self.snapshot_marker = self.snapshot_marker.max(Some(snapshot.index));
                }
            }
            FrameKind::MaybeLost => {
                if let Ok(position) = decode_all(frame.payload) {
                    self.observe(position);
                }
            }
            _ => (),
        }
    }

    /// Makes `position` the log's last entry.
    fn on_last(&mut self, position: LogPosition) {
        match self.start {
            Some(start) if self.contains(position) => {
                let retained_count = position.index.get() - start.index.get();
                self.entries
                    .truncate(usize::try_from(retained_count).expect("entry count fits in usize"));
            }
            _ => {
                self.entries.clear();
                self.start = Some(position);
            }
        }
    }
}

pub(crate) fn decode_payload<T: Decode>(
    file: FileName,
    offset: usize,
    frame: &DiskFrame<'_>,
) -> Result<T, RecoverError> {
    decode_all(frame.payload).map_err(|error| {
        let offset = (offset + FRAME_HEADER_LEN + error.offset) as u64;
        RecoverError::Damaged { file, offset, reason: error.expected }
    })
}
