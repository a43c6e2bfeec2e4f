//! Log recovery at startup.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use synod_base::{HardState, LogIndex, LogPosition, mark};

use crate::frame::{DiskFrame, FrameCodec, FrameDecodeError, FrameKind};
use crate::hard_state_scan::HardStateScan;
use crate::replay::{LogReplay, decode_payload};
use crate::ring::{AckRecord, AckRing};
use crate::segment::{AcknowledgedEnd, SegmentBytes, SegmentEnd, SegmentHeader};
use crate::verify::{VERIFIED, rewrite_ops, unverified_range};
use crate::wal::{OpenSegment, SegmentId, WalResumeState, create_ring, first_needed_segment};
use crate::{DamagePolicy, DiskOp, FileName, RecoverError, Wal, WalConfig, WalEntry, WalRecord};

/// The result of a successful recovery.
#[derive(Debug)]
pub struct RecoveredLog {
    /// Continues at the end of the durable log. Its first batch includes any repairs.
    pub wal: Wal,
    /// Term and vote.
    pub hard_state: HardState,
    /// The entries after the base, in order.
    pub entries: Vec<WalEntry>,
    /// The newest snapshot that the log marks as durable.
    pub snapshot_marker: Option<LogIndex>,
    /// The member may have acknowledged and lost entries up to here. Zero if the log reaches that
    /// far.
    pub maybe_lost: LogPosition,
    /// The last entry known to be committed; at least the base. Later entries may be committed too,
    /// and a damaged log may end earlier.
    pub committed: LogPosition,
    /// The damage found, if any. The log is truncated before it, unless no needed data was
    /// affected.
    pub damage: Option<RecoverError>,
}

/// Recovers the log. Feed it each [`next_file`](Self::next_file), then call
/// [`finish`](Self::finish).
#[derive(Debug)]
pub struct WalRecovery {
    config: WalConfig,
    base: LogPosition,
    damage_policy: DamagePolicy,
    is_ring_unread: bool,
    ring: Option<AckRing>,
    acknowledged: Option<AckRecord>,
    /// Older segments, needed only to be removed later.
    skipped_segments: VecDeque<SegmentId>,
    unread_segments: VecDeque<SegmentId>,
    read_segments: Vec<SegmentId>,
    replay: LogReplay,
    /// The last frame's checksum, or `None` if the next segment's chain cannot be checked.
    chain: Option<u64>,
    open: Option<OpenSegment>,
    /// The range of the last segment read that may exist only in the page cache.
    unverified: Range<usize>,
    repairs: Vec<DiskOp>,
}

impl WalRecovery {
    /// Starts recovering the entries after `base`, the snapshot's position (zero if there is none).
    /// `files` lists the data directory.
    ///
    /// # Errors
    /// Fails under [`DamagePolicy::Refuse`] if the segment that follows the snapshot is missing.
    pub fn new(
        config: WalConfig,
        base: LogPosition,
        files: &[FileName],
        damage_policy: DamagePolicy,
    ) -> Result<Self, RecoverError> {
        let mut segments: Vec<SegmentId> = Vec::new();
        let mut repairs = Vec::new();
        for file in files {
            match *file {
                FileName::Segment { sequence, first } => {
                    segments.push(SegmentId { sequence, first });
                }
                FileName::SegmentDraft { .. } => repairs.push(DiskOp::Remove { file: *file }),
                _ => (),
            }
        }
        segments.sort_by_key(|segment| segment.sequence);
        let first_needed = first_needed_segment(segments.iter(), base.index);
        let oldest = segments.get(first_needed);
        if let Some(after_gap) = oldest.filter(|oldest| oldest.first > base.index.next())
            && damage_policy == DamagePolicy::Refuse
        {
            let index = base.index.next();
            return Err(RecoverError::MissingSegment { index, before: after_gap.file() });
        }
        // Removals persist in any order, so segments before a gap are leftovers of a compaction.
        let suffix_start =
            contiguous_suffix_start(&segments[..segments.len().min(first_needed + 1)]);
        repairs
            .extend(segments[..suffix_start].iter().map(|old| DiskOp::Remove { file: old.file() }));
        let is_ring_unread = files.contains(&FileName::Ring);
        if !is_ring_unread && !segments.is_empty() {
            repairs.extend(create_ring());
        }
        let ring = (is_ring_unread || !segments.is_empty()).then(AckRing::default);
        Ok(Self {
            config,
            base,
            damage_policy,
            is_ring_unread,
            ring,
            acknowledged: None,
            skipped_segments: segments[suffix_start..first_needed].iter().copied().collect(),
            unread_segments: segments[first_needed..].iter().copied().collect(),
            read_segments: Vec::new(),
            replay: LogReplay::new(base, damage_policy),
            chain: None,
            open: None,
            unverified: 0..0,
            repairs,
        })
    }

    /// Returns the next file to read: the ring or a segment.
    #[must_use]
    pub fn next_file(&self) -> Option<FileName> {
        if self.is_ring_unread {
            return Some(FileName::Ring);
        }
        self.unread_segments.front().map(SegmentId::file)
    }

    /// Processes the full content of [`next_file`](Self::next_file).
    ///
    /// # Errors
    /// Fails if a newer release wrote the file. Damage is reported by [`finish`](Self::finish),
    /// since a later segment may supersede the damaged part.
    ///
    /// # Panics
    /// Panics if all files were already read.
    pub fn on_segment(&mut self, bytes: &[u8]) -> Result<(), RecoverError> {
        self.on_file(bytes, None)
    }

    /// Like [`on_segment`](Self::on_segment), for a file whose first read error is at offset
    /// `unreadable`. The caller must fill unreadable ranges with non-zero bytes, so that they count
    /// as damage.
    ///
    /// # Errors
    /// See `on_segment`.
    ///
    /// # Panics
    /// See `on_segment`.
    pub fn on_unreadable(&mut self, bytes: &[u8], unreadable: usize) -> Result<(), RecoverError> {
        self.on_file(bytes, Some(unreadable))
    }

    fn on_file(&mut self, bytes: &[u8], unreadable: Option<usize>) -> Result<(), RecoverError> {
        if self.is_ring_unread {
            self.is_ring_unread = false;
            if unreadable.is_some() {
                // Recreate the ring: writing a slot would make the kernel read the rest of its
                // page.
                self.repairs.extend(create_ring());
            }
            let (ring, acknowledged) = AckRing::read(self.config.cluster, bytes)?;
            (self.ring, self.acknowledged) = (Some(ring), acknowledged);
            return Ok(());
        }
        let segment = self.unread_segments.pop_front().expect("an unread segment remains");
        let content = SegmentBytes {
            file: segment.file(),
            codec: FrameCodec::segment(self.config.cluster, segment.sequence),
            bytes,
            is_sealed: !self.unread_segments.is_empty(),
            acknowledged: self.acknowledged_end(segment.sequence),
            unreadable,
        };
        if let Some(previous) = self.read_segments.last()
            && previous.sequence + 1 != segment.sequence
        {
            let index = self.replay.last().index.next();
            self.replay.on_damage(RecoverError::MissingSegment { index, before: segment.file() });
        }
        self.read_segments.push(segment);
        self.open = None;
        self.unverified = 0..0;
        match self.read_header(segment, &content)? {
            Ok((header, frame)) => self.read_records(&content, &header, &frame)?,
            Err(damage) => self.on_damage(&content, 0, damage),
        }
        Ok(())
    }

    /// Returns the range of the last segment read that may exist only in the page cache. If the
    /// disk has different bytes, the caller must call [`rewrite_segment`](Self::rewrite_segment).
    #[must_use]
    pub fn unverified_range(&self) -> Range<usize> {
        self.unverified.clone()
    }

    /// Schedules replacing the last segment read with a copy of `bytes`, because the disk lacks
    /// part of it.
    ///
    /// # Panics
    /// Panics if no segment was read.
    pub fn rewrite_segment(&mut self, bytes: &[u8]) {
        mark!(WalCacheDistrusted);
        let file = self.read_segments.last().expect("a segment was read").file();
        // Keep the frames after damage, which show how much was acknowledged. Drop a torn tail.
        let keep_all = self.replay.is_damaged();
        let end = if keep_all { bytes.len() } else { self.unverified.end };
        self.repairs.extend(rewrite_ops(file, bytes.len(), &bytes[..end]));
    }

    /// Returns the entries read so far after the base.
    #[must_use]
    pub fn entries(&self) -> &[WalEntry] {
        self.replay.entries_after_base()
    }

    /// Returns the highest position known so far to be committed.
    #[must_use]
    pub fn committed(&self) -> LogPosition {
        self.replay.committed
    }

    /// Advances the base to a committed and applied entry, and frees the payloads up to it.
    ///
    /// # Panics
    /// Panics if `base` is not in [`entries`](Self::entries).
    pub fn advance_base(&mut self, base: LogPosition) {
        self.replay.advance_base(base);
        self.base = base;
    }

    /// Finishes recovery.
    ///
    /// # Errors
    /// Fails if the log is damaged and repair is impossible or not allowed.
    ///
    /// # Panics
    /// Panics if a file is still unread.
    pub fn finish(mut self) -> Result<RecoveredLog, RecoverError> {
        assert!(self.next_file().is_none(), "every file was read");
        self.check_newest();
        self.check_gap_after_base();
        let (damage, harmless_damage) = self.replay.take_damage();
        match damage {
            Some(damage) => self.finish_damaged(damage),
            None => self.finish_intact(harmless_damage),
        }
    }

    /// Finishes recovery for a reader that never votes with this log, and so tolerates a lost term
    /// and vote.
    ///
    /// # Errors
    /// Fails under [`DamagePolicy::Refuse`] if the log is damaged.
    ///
    /// # Panics
    /// Panics if a file is still unread.
    pub fn finish_without_vote(mut self) -> Result<RecoveredLog, RecoverError> {
        assert!(self.next_file().is_none(), "every file was read");
        self.check_newest();
        self.check_gap_after_base();
        self.replay.hard_state.get_or_insert_default();
        match self.replay.take_damage() {
            (Some(unresolved), _) => self.finish_damaged(unresolved),
            (None, harmless_damage) => self.finish_intact(harmless_damage),
        }
    }

    fn acknowledged_end(&self, sequence: u64) -> Option<AcknowledgedEnd> {
        self.acknowledged.filter(|acknowledged| acknowledged.segment == sequence).map(
            |AckRecord { offset, chain, .. }| AcknowledgedEnd { offset: offset as usize, chain },
        )
    }

    /// Returns whether an earlier recovery verified the segment against the disk.
    fn was_verified(&self, file: FileName) -> bool {
        let FileName::Segment { sequence, .. } = file else { return false };
        self.acknowledged.is_some_and(|ring| ring.is_verified && ring.segment >= sequence)
    }

    /// Reads a segment's header. The inner error is damage; the outer one is an unsupported format.
    fn read_header<'a>(
        &mut self,
        segment: SegmentId,
        content: &SegmentBytes<'a>,
    ) -> Result<Result<(SegmentHeader, DiskFrame<'a>), RecoverError>, RecoverError> {
        let file = content.file;
        let damaged = |reason| Ok(Err(RecoverError::Damaged { file, offset: 0, reason }));
        let frame = match content.frame_at(0) {
            Ok(frame) => frame,
            Err(FrameDecodeError::Blank | FrameDecodeError::Corrupt) => {
                return damaged("no intact segment header");
            }
            Err(FrameDecodeError::Unsupported { kind, version }) => {
                return Err(RecoverError::Unsupported { file, offset: 0, kind, version });
            }
        };
        let header: SegmentHeader = match decode_payload(file, 0, &frame) {
            Ok(header) => header,
            Err(error) => return Ok(Err(error)),
        };
        if frame.head.kind != FrameKind::SegmentHeader
            || (header.sequence, header.first) != (segment.sequence, segment.first)
            || header.last.index.next() != header.first
        {
            return damaged("the segment header does not match the file's name");
        }
        if content.bytes.len() < header.len as usize {
            return damaged("the file is shorter than the length in its header");
        }
        let follows = self.chain.is_none_or(|chain| chain == frame.chain);
        if !follows && frame.chain != 0 {
            return damaged("the segment does not follow the one before it");
        }
        Ok(Ok((header, frame)))
    }

    fn read_records(
        &mut self,
        content: &SegmentBytes<'_>,
        header: &SegmentHeader,
        frame: &DiskFrame<'_>,
    ) -> Result<(), RecoverError> {
        let file = content.file;
        self.replay.on_header(header, frame.chain);
        if self.replay.is_damaged() {
            self.scan_after_damage(content, frame.end);
            return Ok(());
        }
        let scan = content.scan(frame)?;
        let never_verified = frame.head.batch_start != VERIFIED && !self.was_verified(content.file);
        self.unverified = unverified_range(content, never_verified, scan.end.offset());
        for (offset, frame) in &scan.frames {
            if let Err(damage) = self.replay.on_frame(file, *offset, frame) {
                self.on_damage(content, *offset, damage);
                return Ok(());
            }
        }
        self.chain = Some(scan.chain_state.chain);
        let hard_state_count = scan.chain_state.hard_state_count;
        match scan.end {
            SegmentEnd::Clean { offset } => self.resume_at(offset, header.len, hard_state_count),
            SegmentEnd::Damaged { offset, reason } => {
                let damage = RecoverError::Damaged { file, offset: offset as u64, reason };
                self.on_damage(content, offset, damage);
            }
            SegmentEnd::Sealed { offset, last, committed, .. } => {
                self.replay.committed = self.replay.committed.max(committed);
                if last != self.replay.last() {
                    let reason = "the segment trailer does not match the last entry";
                    let damage = RecoverError::Damaged { file, offset: offset as u64, reason };
                    self.on_damage(content, offset, damage);
                }
            }
            SegmentEnd::Torn { offset, .. } if content.unreadable.is_some() => {
                // An unreadable page cannot be partly overwritten, so copy the segment.
                self.repairs.extend(rewrite_ops(
                    file,
                    content.bytes.len(),
                    &content.bytes[..offset],
                ));
                self.resume_at(offset, header.len, hard_state_count);
            }
            SegmentEnd::Torn { offset, dirty_until } => {
                mark!(WalTornTailCut);
                // Zero the torn batch, or one of its intact records could later be mistaken for the
                // successor of a new record.
                let zeros = vec![0; dirty_until - offset];
                self.repairs.push(DiskOp::Write { file, offset: offset as u64, bytes: zeros });
                self.resume_at(offset, header.len, hard_state_count);
            }
        }
        Ok(())
    }

    fn resume_at(&mut self, offset: usize, len: u32, hard_state_count: u16) {
        let offset = u32::try_from(offset).expect("a segment stays below 4 GiB");
        self.open = Some(OpenSegment { offset, batch_start: offset, len, hard_state_count });
    }

    fn on_damage(&mut self, content: &SegmentBytes<'_>, offset: usize, damage: RecoverError) {
        mark!(WalDamageFound);
        let damage = match content.unreadable.filter(|unreadable| *unreadable >= offset) {
            Some(unreadable) => {
                let (file, offset) = (content.file, unreadable as u64);
                RecoverError::Damaged { file, offset, reason: "the disk can't read it" }
            }
            None => damage,
        };
        self.chain = None;
        self.replay.on_damage(damage);
        self.scan_after_damage(content, offset);
    }

    /// Collects positions and the hard state from the intact frames of a damaged segment.
    fn scan_after_damage(&mut self, content: &SegmentBytes<'_>, from: usize) {
        let mut scan = HardStateScan::default();
        let mut end = from;
        for (offset, frame) in content.intact_frames(0) {
            scan.record_frame(offset, &frame);
            if offset >= from {
                self.replay.on_frame_after_damage(&frame);
                end = frame.end;
            }
        }
        if let Some(ring) = self.acknowledged.filter(|_| content.acknowledged.is_some()) {
            scan.record_acknowledged(ring.hard_state_count, ring.hard_state);
            end = end.max(ring.offset as usize);
        }
        // A corrupt frame at the very end could be a hard state: no later frame rules that out.
        let has_clean_tail = content.is_blank_from(end);
        self.replay.hard_state = scan.newest_state().filter(|_| has_clean_tail);
    }

    /// Checks that the segment recorded in the ring exists.
    fn check_newest(&mut self) {
        let newest = self.read_segments.last().map_or(0, |segment| segment.sequence);
        if self.acknowledged.is_some_and(|ring| ring.segment > newest) {
            mark!(WalNewestSegmentMissing);
            let sequence = newest + 1;
            // The ring may lag, so the term and vote are lost with the segment.
            self.replay.on_damage(RecoverError::MissingNewest { sequence });
        }
    }

    /// Checks that there is no gap between the snapshot and the log.
    fn check_gap_after_base(&mut self) {
        if let Some(oldest) = self.read_segments.first().map(SegmentId::file)
            && !self.replay.is_damaged()
            && self.replay.start().index > self.base.index
        {
            let index = self.base.index.next();
            let hard_state = self.replay.hard_state;
            self.replay.on_damage(RecoverError::MissingSegment { index, before: oldest });
            // Only older entries are missing, so the hard state is still valid.
            self.replay.hard_state = hard_state;
        }
    }

    fn finish_damaged(mut self, damage: RecoverError) -> Result<RecoveredLog, RecoverError> {
        if let Some(acknowledged) = self.acknowledged {
            self.replay.observe(acknowledged.last);
            self.replay.observe(acknowledged.maybe_lost);
        }
        if self.damage_policy == DamagePolicy::Refuse {
            return Err(damage);
        }
        let Some(hard_state) = self.replay.hard_state else {
            return Err(RecoverError::HardStateLost { damage: Box::new(damage) });
        };
        let contains_base = self.replay.contains(self.base);
        let last = if contains_base { self.replay.last() } else { self.base };
        let max_acknowledged = self.replay.max_acknowledged();
        let maybe_lost = if max_acknowledged > last { max_acknowledged } else { LogPosition::ZERO };
        mark!(WalDamageRepaired);
        self.open = None;
        let committed = self.last_committed();
        let first = if contains_base { self.first_index() } else { self.base.index.next() };
        let (mut wal, replay) = self.resume(first, last, hard_state, maybe_lost);
        wal.restart_chain();
        let snapshot_marker = replay.snapshot_marker;
        let entries = if contains_base { replay.into_entries() } else { Vec::new() };
        Ok(RecoveredLog {
            wal,
            hard_state,
            entries,
            snapshot_marker,
            maybe_lost,
            committed,
            damage: Some(damage),
        })
    }

    fn finish_intact(
        self,
        harmless_damage: Option<RecoverError>,
    ) -> Result<RecoveredLog, RecoverError> {
        let base = self.base;
        let last = self.replay.last();
        if last.index < base.index && self.damage_policy == DamagePolicy::Refuse {
            return Err(RecoverError::EndsEarly { last: last.index, base: base.index });
        }
        // A snapshot was installed, and power failed before the log recorded it.
        let is_replaced = last.index < base.index || !self.replay.contains(base);
        let hard_state = self.replay.hard_state.expect("an intact log has a hard state");
        let log_end = if is_replaced { base } else { last };
        let maybe_lost = self.replay.maybe_lost();
        let (first, committed) = (self.first_index(), self.last_committed());
        let (mut wal, replay) = self.resume(first, last, hard_state, maybe_lost);
        if is_replaced {
            mark!(WalSnapshotWins);
            wal.append(WalRecord::Last(base));
        }
        if maybe_lost <= log_end && maybe_lost != LogPosition::ZERO {
            // Clear the position, or a later truncation would reactivate it.
            wal.append(WalRecord::MaybeLost(LogPosition::ZERO));
        }
        let snapshot_marker = replay.snapshot_marker;
        let entries = if is_replaced { Vec::new() } else { replay.into_entries() };
        let maybe_lost = wal.maybe_lost();
        Ok(RecoveredLog {
            wal,
            hard_state,
            entries,
            snapshot_marker,
            maybe_lost,
            committed,
            damage: harmless_damage,
        })
    }

    /// Returns the highest committed position according to the ring, segment trailers and base.
    fn last_committed(&self) -> LogPosition {
        self.ring.unwrap_or_default().committed.max(self.replay.committed).max(self.base)
    }

    /// Returns the index of the log's first entry.
    fn first_index(&self) -> LogIndex {
        let start = self.replay.start().index.next();
        let is_cut = self.read_segments.first().is_none_or(|oldest| oldest.first != start);
        match self.skipped_segments.front() {
            Some(skipped) if !is_cut => skipped.first.min(start),
            _ => start,
        }
    }

    fn resume(
        mut self,
        first: LogIndex,
        last: LogPosition,
        hard_state: HardState,
        maybe_lost: LogPosition,
    ) -> (Wal, LogReplay) {
        let mut segments = self.skipped_segments;
        segments.extend(self.read_segments);
        // A killed process leaves unsynced bytes and names in the page cache. Sync them before
        // serving state that depends on them.
        if let Some(newest) = segments.back() {
            self.repairs.push(DiskOp::Sync { file: newest.file() });
        }
        self.repairs.push(DiskOp::SyncDirectory);
        let newest = segments.back().map_or(0, |newest| newest.sequence);
        let resume = WalResumeState {
            segments,
            open: self.open,
            next_sequence: newest + 1,
            chain: self.chain.unwrap_or(0),
            first,
            last,
            hard_state,
            maybe_lost,
            ring: self.ring,
            repairs: self.repairs,
        };
        (Wal::resume(self.config, resume), self.replay)
    }
}

/// Returns the start of the longest suffix with consecutive sequence numbers.
fn contiguous_suffix_start(segments: &[SegmentId]) -> usize {
    let gap = segments.windows(2).rposition(|pair| pair[0].sequence + 1 != pair[1].sequence);
    gap.map_or(0, |gap| gap + 1)
}
