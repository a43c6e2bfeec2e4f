//! Reading the log back after a start.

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

/// The log, ready for more, and what it remembers.
#[derive(Debug)]
pub struct RecoveredLog {
    /// Goes on where the durable log ends. Its first batch also repairs on disk what has to be.
    pub wal: Wal,
    /// Term and vote.
    pub hard_state: HardState,
    /// The entries after the base, in order.
    pub entries: Vec<WalEntry>,
    /// The newest snapshot said to be durable.
    pub marker: Option<LogIndex>,
    /// The member may have acknowledged entries up to here that it no longer has; zero when the log
    /// reaches as far.
    pub maybe_lost: LogPosition,
    /// The last entry known to be committed, the base at least. Later ones may be committed too, and a damaged
    /// log may end before it.
    pub committed: LogPosition,
    /// What was found damaged. The log is cut before it, unless nothing of it was needed.
    pub damage: Option<RecoverError>,
}

/// Reads the log back: hand it each file that it asks for, then [`finish`](Self::finish).
#[derive(Debug)]
pub struct WalRecovery {
    config: WalConfig,
    base: LogPosition,
    on_damage: DamagePolicy,
    needs_ring: bool,
    ring: Option<AckRing>,
    acknowledged: Option<AckRecord>,
    /// Older segments, needed only to be removed later.
    skipped: VecDeque<SegmentId>,
    unread: VecDeque<SegmentId>,
    read: Vec<SegmentId>,
    replay: LogReplay,
    /// The last frame's checksum; `None` when the next segment has nothing to be compared with.
    chain: Option<u64>,
    open: Option<OpenSegment>,
    /// The part of the last segment that was read that the disk perhaps does not have.
    unverified: Range<usize>,
    repairs: Vec<DiskOp>,
}

impl WalRecovery {
    /// A recovery from the directory's `files`, of the entries after `base`, the snapshot that the
    /// state starts from (zero for none).
    ///
    /// # Errors
    /// When damage is to be refused and the files' names show that the segment is missing with
    /// which the log must go on from the snapshot.
    pub fn new(
        config: WalConfig,
        base: LogPosition,
        files: &[FileName],
        on_damage: DamagePolicy,
    ) -> Result<Self, RecoverError> {
        let mut segments: Vec<SegmentId> = Vec::new();
        let mut repairs = Vec::new();
        for file in files {
            match *file {
                FileName::Segment { sequence, first } => {
                    segments.push(SegmentId { sequence, first })
                }
                FileName::SegmentDraft { .. } => repairs.push(DiskOp::Remove { file: *file }),
                _ => (),
            }
        }
        segments.sort_by_key(|segment| segment.sequence);
        let needed = first_needed_segment(segments.iter(), base.index);
        let oldest = segments.get(needed);
        if let Some(late) = oldest.filter(|oldest| oldest.first > base.index.next())
            && on_damage == DamagePolicy::Refuse
        {
            let index = base.index.next();
            return Err(RecoverError::MissingSegment { index, before: late.file() });
        }
        // Removals are not ordered by the disk: what lies before a gap is a leftover of a cut.
        let suffix_start = contiguous_suffix_start(&segments[..segments.len().min(needed + 1)]);
        repairs
            .extend(segments[..suffix_start].iter().map(|old| DiskOp::Remove { file: old.file() }));
        let needs_ring = files.contains(&FileName::Ring);
        if !needs_ring && !segments.is_empty() {
            repairs.extend(create_ring());
        }
        let ring = (needs_ring || !segments.is_empty()).then(AckRing::default);
        Ok(Self {
            config,
            base,
            on_damage,
            needs_ring,
            ring,
            acknowledged: None,
            skipped: segments[suffix_start..needed].iter().copied().collect(),
            unread: segments[needed..].iter().copied().collect(),
            read: Vec::new(),
            replay: LogReplay::new(base, on_damage),
            chain: None,
            open: None,
            unverified: 0..0,
            repairs,
        })
    }

    /// The file to read next, if any: a segment, or the ring.
    #[must_use]
    pub fn next_file(&self) -> Option<FileName> {
        if self.needs_ring {
            return Some(FileName::Ring);
        }
        self.unread.front().map(SegmentId::file)
    }

    /// Takes the whole content of [`next_file`](Self::next_file).
    ///
    /// # Errors
    /// When a newer release wrote it. Damage is reported by [`finish`](Self::finish), since a later
    /// segment may show that what is damaged no longer counts.
    ///
    /// # Panics
    /// When no file was asked for.
    pub fn on_segment(&mut self, bytes: &[u8]) -> Result<(), RecoverError> {
        self.on_file(bytes, None)
    }

    /// As [`on_segment`](Self::on_segment), for a file of which the disk can't read everything, from
    /// `unreadable` on. What can't be read must be given as bytes other than zero: it is damage.
    ///
    /// # Errors
    /// As `on_segment`.
    ///
    /// # Panics
    /// As `on_segment`.
    pub fn on_unreadable(&mut self, bytes: &[u8], unreadable: usize) -> Result<(), RecoverError> {
        self.on_file(bytes, Some(unreadable))
    }

    fn on_file(&mut self, bytes: &[u8], unreadable: Option<usize>) -> Result<(), RecoverError> {
        if self.needs_ring {
            self.needs_ring = false;
            if unreadable.is_some() {
                // A slot is a part of a page, which the kernel would have to read first.
                self.repairs.extend(create_ring());
            }
            let (ring, acknowledged) = AckRing::read(self.config.cluster, bytes)?;
            (self.ring, self.acknowledged) = (Some(ring), acknowledged);
            return Ok(());
        }
        let segment = self.unread.pop_front().expect("a file was asked for");
        let content = SegmentBytes {
            file: segment.file(),
            codec: FrameCodec::segment(self.config.cluster, segment.sequence),
            bytes,
            is_sealed: !self.unread.is_empty(),
            acknowledged: self.acknowledged_end(segment.sequence),
            unreadable,
        };
        if let Some(previous) = self.read.last()
            && previous.sequence + 1 != segment.sequence
        {
            let index = self.replay.last().index.next();
            self.replay.on_damage(RecoverError::MissingSegment { index, before: segment.file() });
        }
        self.read.push(segment);
        self.open = None;
        self.unverified = 0..0;
        match self.read_header(segment, &content)? {
            Ok((header, frame)) => self.read_records(&content, &header, &frame)?,
            Err(damage) => self.on_damage(&content, 0, damage),
        }
        Ok(())
    }

    /// The part of the segment taken last that was perhaps read from the kernel's cache and is nowhere
    /// else. If the disk itself has other bytes there, [`write_anew`](Self::rewrite_segment) is to be called.
    #[must_use]
    pub fn unverified_range(&self) -> Range<usize> {
        self.unverified.clone()
    }

    /// The disk does not have all of the segment taken last, whose content this is: the log is to go on
    /// from a copy.
    ///
    /// # Panics
    /// When no segment was taken.
    pub fn rewrite_segment(&mut self, bytes: &[u8]) {
        mark!(WalCacheNotBelieved);
        let file = self.read.last().expect("a segment was taken").file();
        // What lies behind damage is evidence, and is kept; a torn end is not.
        let keep_all = self.replay.is_damaged();
        let end = if keep_all { bytes.len() } else { self.unverified.end };
        self.repairs.extend(rewrite_ops(file, bytes.len(), &bytes[..end]));
    }

    /// The entries read so far behind the base.
    #[must_use]
    pub fn entries(&self) -> &[WalEntry] {
        self.replay.entries_after_base()
    }

    /// Up to here the entries read so far are known to be committed.
    #[must_use]
    pub fn committed(&self) -> LogPosition {
        self.replay.committed
    }

    /// The state has moved on to this entry, one of [`entries`](Self::entries) that is committed: it is
    /// the base now, and what lies before it takes no memory.
    ///
    /// # Panics
    /// When it is none of them.
    pub fn advance_base(&mut self, base: LogPosition) {
        self.replay.advance_base(base);
        self.base = base;
    }

    /// Ends the recovery once every file was read.
    ///
    /// # Errors
    /// When something is damaged, unless it can be repaired and is to be.
    ///
    /// # Panics
    /// When a file is still asked for.
    pub fn finish(mut self) -> Result<RecoveredLog, RecoverError> {
        assert!(self.next_file().is_none(), "every file was read");
        self.check_newest();
        self.check_gap_after_base();
        let (damage, harmless) = self.replay.take_damage();
        match damage {
            Some(damage) => self.finish_damaged(damage),
            None => self.finish_intact(harmless),
        }
    }

    /// Ends the recovery for a reader that takes the entries and never votes with this log. Damage that may have
    /// hit term and vote is then damage like any other.
    ///
    /// # Errors
    /// When something is damaged, and damage is to be refused.
    ///
    /// # Panics
    /// When a file is still asked for.
    pub fn finish_without_vote(mut self) -> Result<RecoveredLog, RecoverError> {
        assert!(self.next_file().is_none(), "every file was read");
        self.check_newest();
        self.check_gap_after_base();
        self.replay.hard_state.get_or_insert_default();
        match self.replay.take_damage() {
            (Some(unresolved), _) => self.finish_damaged(unresolved),
            (None, harmless) => self.finish_intact(harmless),
        }
    }

    fn acknowledged_end(&self, sequence: u64) -> Option<AcknowledgedEnd> {
        self.acknowledged.filter(|acknowledged| acknowledged.segment == sequence).map(
            |AckRecord { offset, chain, .. }| AcknowledgedEnd { offset: offset as usize, chain },
        )
    }

    /// Whether a start before this one has compared all that it read of the segment.
    fn was_verified(&self, file: FileName) -> bool {
        let FileName::Segment { sequence, .. } = file else { return false };
        self.acknowledged.is_some_and(|ring| ring.is_verified && ring.segment >= sequence)
    }

    /// The header, or what is damaged about it.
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
            return damaged("the file is shorter than its header says");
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
        let never_verified = frame.head.batch != VERIFIED && !self.was_verified(content.file);
        self.unverified = unverified_range(content, never_verified, scan.end.offset());
        for (offset, frame) in &scan.frames {
            if let Err(damage) = self.replay.on_frame(file, *offset, frame) {
                self.on_damage(content, *offset, damage);
                return Ok(());
            }
        }
        self.chain = Some(scan.chain_state.chain);
        let states = scan.chain_state.states;
        match scan.end {
            SegmentEnd::Clean { offset } => self.resume_at(offset, header.len, states),
            SegmentEnd::Damaged { offset, reason } => {
                let damage = RecoverError::Damaged { file, offset: offset as u64, reason };
                self.on_damage(content, offset, damage);
            }
            SegmentEnd::Sealed { offset, last, committed, .. } => {
                self.replay.committed = self.replay.committed.max(committed);
                if last != self.replay.last() {
                    let reason = "the segment's end names another entry as its last";
                    let damage = RecoverError::Damaged { file, offset: offset as u64, reason };
                    self.on_damage(content, offset, damage);
                }
            }
            SegmentEnd::Torn { offset, .. } if content.unreadable.is_some() => {
                // Nothing can be written beside what can't be read.
                self.repairs.extend(rewrite_ops(
                    file,
                    content.bytes.len(),
                    &content.bytes[..offset],
                ));
                self.resume_at(offset, header.len, states);
            }
            SegmentEnd::Torn { offset, dirty_until } => {
                mark!(WalTornTailCut);
                // Left in place, a whole record of the torn batch could later be taken for the
                // successor of a new one.
                let zeros = vec![0; dirty_until - offset];
                self.repairs.push(DiskOp::Write { file, offset: offset as u64, bytes: zeros });
                self.resume_at(offset, header.len, states);
            }
        }
        Ok(())
    }

    fn resume_at(&mut self, offset: usize, len: u32, states: u16) {
        let offset = u32::try_from(offset).expect("a segment stays below 4 GiB");
        self.open = Some(OpenSegment { offset, batch: offset, len, states });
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

    /// Gathers what intact records behind damage say.
    fn scan_after_damage(&mut self, content: &SegmentBytes<'_>, from: usize) {
        let mut newest = HardStateScan::default();
        let mut end = from;
        for (offset, frame) in content.intact_frames(0) {
            newest.record_frame(offset, &frame);
            if offset >= from {
                self.replay.on_frame_after_damage(&frame);
                end = frame.end;
            }
        }
        if let Some(ring) = self.acknowledged.filter(|_| content.acknowledged.is_some()) {
            newest.record_acknowledged(ring.states, ring.hard_state);
            end = end.max(ring.offset as usize);
        }
        // What is broken at the very end has nothing behind it that says what it was.
        let has_clean_tail = content.is_blank_from(end);
        self.replay.hard_state = newest.newest_state().filter(|_| has_clean_tail);
    }

    /// The segment that the ring speaks of must be there.
    fn check_newest(&mut self) {
        let newest = self.read.last().map_or(0, |segment| segment.sequence);
        if self.acknowledged.is_some_and(|ring| ring.segment > newest) {
            mark!(WalNewestSegmentMissing);
            let sequence = newest + 1;
            // The ring may be late, so term and vote are lost with the segment.
            self.replay.on_damage(RecoverError::MissingNewest { sequence });
        }
    }

    /// The log must go on from the snapshot.
    fn check_gap_after_base(&mut self) {
        if let Some(oldest) = self.read.first().map(SegmentId::file)
            && !self.replay.is_damaged()
            && self.replay.start().index > self.base.index
        {
            let index = self.base.index.next();
            let hard_state = self.replay.hard_state;
            self.replay.on_damage(RecoverError::MissingSegment { index, before: oldest });
            // Entries are missing, but nothing newer than what was read.
            self.replay.hard_state = hard_state;
        }
    }

    fn finish_damaged(mut self, damage: RecoverError) -> Result<RecoveredLog, RecoverError> {
        if let Some(acknowledged) = self.acknowledged {
            self.replay.observe(acknowledged.last);
            self.replay.observe(acknowledged.maybe_lost);
        }
        if self.on_damage == DamagePolicy::Refuse {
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
        let first = if contains_base { self.first() } else { self.base.index.next() };
        let (mut wal, replay) = self.resume(first, last, hard_state, maybe_lost);
        wal.restart_chain();
        let marker = replay.marker;
        let entries = if contains_base { replay.into_entries() } else { Vec::new() };
        Ok(RecoveredLog {
            wal,
            hard_state,
            entries,
            marker,
            maybe_lost,
            committed,
            damage: Some(damage),
        })
    }

    fn finish_intact(self, harmless: Option<RecoverError>) -> Result<RecoveredLog, RecoverError> {
        let base = self.base;
        let last = self.replay.last();
        if last.index < base.index && self.on_damage == DamagePolicy::Refuse {
            return Err(RecoverError::EndsEarly { last: last.index, base: base.index });
        }
        // A snapshot was installed, and power failed before the log was told.
        let is_replaced = last.index < base.index || !self.replay.contains(base);
        let hard_state = self.replay.hard_state.expect("only damage makes it doubtful");
        let reached = if is_replaced { base } else { last };
        let maybe_lost = self.replay.maybe_lost();
        let (first, committed) = (self.first(), self.last_committed());
        let (mut wal, replay) = self.resume(first, last, hard_state, maybe_lost);
        if is_replaced {
            mark!(WalSnapshotWins);
            wal.append(WalRecord::Last(base));
        }
        if maybe_lost <= reached && maybe_lost != LogPosition::ZERO {
            // Or a later truncation would bring it back.
            wal.append(WalRecord::MaybeLost(LogPosition::ZERO));
        }
        let marker = replay.marker;
        let entries = if is_replaced { Vec::new() } else { replay.into_entries() };
        let maybe_lost = wal.maybe_lost();
        Ok(RecoveredLog {
            wal,
            hard_state,
            entries,
            marker,
            maybe_lost,
            committed,
            damage: harmless,
        })
    }

    /// The last entry that the ring, a segment's end or the base shows to be committed.
    fn last_committed(&self) -> LogPosition {
        self.ring.unwrap_or_default().committed.max(self.replay.committed).max(self.base)
    }

    /// The first entry that the log holds.
    fn first(&self) -> LogIndex {
        let start = self.replay.start().index.next();
        let is_cut = self.read.first().is_none_or(|oldest| oldest.first != start);
        match self.skipped.front() {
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
        let mut segments = self.skipped;
        segments.extend(self.read);
        // A process that was killed leaves the newest bytes and names in the kernel's cache: what
        // was read is not yet durable, and the state about to be served rests on it.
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

/// The position from which sequence numbers are dense up to the newest segment.
fn contiguous_suffix_start(segments: &[SegmentId]) -> usize {
    let gap = segments.windows(2).rposition(|pair| pair[0].sequence + 1 != pair[1].sequence);
    gap.map_or(0, |gap| gap + 1)
}
