//! Reading the log back after a start.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use synod_base::{HardState, LogIndex, LogPosition, mark};

use crate::doubts::{COMPARED, copy, doubtful};
use crate::frame::{Flaw, Frame, FrameKind, FrameStream};
use crate::newest_state::NewestState;
use crate::replay::{Replay, decode_payload};
use crate::ring::{Acknowledged, Ring};
use crate::segment::{End, Reach, SegmentBytes, SegmentHeader};
use crate::wal::{OpenSegment, Resume, Segment, create_ring, needed_from};
use crate::{Config, DiskOp, Entry, FileName, OnDamage, Record, RecoverError, Wal};

/// The log, ready for more, and what it remembers.
#[derive(Debug)]
pub struct Recovered {
    /// Goes on where the durable log ends. Its first batch also repairs on disk what has to be.
    pub wal: Wal,
    /// Term and vote.
    pub hard_state: HardState,
    /// The entries after the base, in order.
    pub entries: Vec<Entry>,
    /// The newest snapshot said to be durable.
    pub marker: Option<LogIndex>,
    /// The member may have acknowledged entries up to here that it no longer has; zero when the log
    /// reaches as far.
    pub unknown: LogPosition,
    /// The last entry known to be committed, the base at least. Later ones may be committed too, and a damaged
    /// log may end before it.
    pub committed: LogPosition,
    /// What was found damaged. The log is cut before it, unless nothing of it was needed.
    pub damage: Option<RecoverError>,
}

/// Reads the log back: hand it each file that it asks for, then [`finish`](Self::finish).
#[derive(Debug)]
pub struct Recovery {
    config: Config,
    base: LogPosition,
    on_damage: OnDamage,
    wants_ring: bool,
    ring: Option<Ring>,
    acknowledged: Option<Acknowledged>,
    /// Older segments, needed only to be removed later.
    skipped: VecDeque<Segment>,
    wanted: VecDeque<Segment>,
    read: Vec<Segment>,
    replay: Replay,
    /// The last frame's checksum; `None` when the next segment has nothing to be compared with.
    chain: Option<u64>,
    open: Option<OpenSegment>,
    /// The part of the last segment that was read that the disk perhaps does not have.
    doubtful: Range<usize>,
    repairs: Vec<DiskOp>,
}

impl Recovery {
    /// A recovery from the directory's `files`, of the entries after `base`, the snapshot that the
    /// state starts from (zero for none).
    ///
    /// # Errors
    /// When damage is to be refused and the files' names show that the segment is missing with
    /// which the log must go on from the snapshot.
    pub fn new(
        config: Config,
        base: LogPosition,
        files: &[FileName],
        on_damage: OnDamage,
    ) -> Result<Self, RecoverError> {
        let mut segments: Vec<Segment> = Vec::new();
        let mut repairs = Vec::new();
        for file in files {
            match *file {
                FileName::Segment { sequence, first } => segments.push(Segment { sequence, first }),
                FileName::SegmentDraft { .. } => repairs.push(DiskOp::Remove { file: *file }),
                _ => (),
            }
        }
        segments.sort_by_key(|segment| segment.sequence);
        let needed = needed_from(segments.iter(), base.index);
        let oldest = segments.get(needed);
        if let Some(late) = oldest.filter(|oldest| oldest.first > base.index.next())
            && on_damage == OnDamage::Refuse
        {
            let index = base.index.next();
            return Err(RecoverError::MissingSegment { index, before: late.file() });
        }
        // Removals are not ordered by the disk: what lies before a gap is a leftover of a cut.
        let run = dense_run(&segments[..segments.len().min(needed + 1)]);
        repairs.extend(segments[..run].iter().map(|old| DiskOp::Remove { file: old.file() }));
        let wants_ring = files.contains(&FileName::Ring);
        if !wants_ring && !segments.is_empty() {
            repairs.extend(create_ring());
        }
        let ring = (wants_ring || !segments.is_empty()).then(Ring::default);
        Ok(Self {
            config,
            base,
            on_damage,
            wants_ring,
            ring,
            acknowledged: None,
            skipped: segments[run..needed].iter().copied().collect(),
            wanted: segments[needed..].iter().copied().collect(),
            read: Vec::new(),
            replay: Replay::new(base, on_damage),
            chain: None,
            open: None,
            doubtful: 0..0,
            repairs,
        })
    }

    /// The file to read next, if any: a segment, or the ring.
    #[must_use]
    pub fn next_file(&self) -> Option<FileName> {
        if self.wants_ring {
            return Some(FileName::Ring);
        }
        self.wanted.front().map(Segment::file)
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
        if self.wants_ring {
            self.wants_ring = false;
            if unreadable.is_some() {
                // A slot is a part of a page, which the kernel would have to read first.
                self.repairs.extend(create_ring());
            }
            let (ring, acknowledged) = Ring::read(self.config.cluster, bytes)?;
            (self.ring, self.acknowledged) = (Some(ring), acknowledged);
            return Ok(());
        }
        let segment = self.wanted.pop_front().expect("a file was asked for");
        let content = SegmentBytes {
            file: segment.file(),
            stream: FrameStream::segment(self.config.cluster, segment.sequence),
            bytes,
            is_sealed: !self.wanted.is_empty(),
            reach: self.reach(segment.sequence),
            unreadable,
        };
        if let Some(before) = self.read.last()
            && before.sequence + 1 != segment.sequence
        {
            let index = self.replay.last().index.next();
            self.replay.on_damage(RecoverError::MissingSegment { index, before: segment.file() });
        }
        self.read.push(segment);
        self.open = None;
        self.doubtful = 0..0;
        match self.open_header(segment, &content)? {
            Ok((header, frame)) => self.read_records(&content, &header, &frame)?,
            Err(damage) => self.on_damage(&content, 0, damage),
        }
        Ok(())
    }

    /// The part of the segment taken last that was perhaps read from the kernel's cache and is nowhere
    /// else. If the disk itself has other bytes there, [`write_anew`](Self::write_anew) is to be called.
    #[must_use]
    pub fn doubtful(&self) -> Range<usize> {
        self.doubtful.clone()
    }

    /// The disk does not have all of the segment taken last, whose content this is: the log is to go on
    /// from a copy.
    ///
    /// # Panics
    /// When no segment was taken.
    pub fn write_anew(&mut self, bytes: &[u8]) {
        mark!(WalCacheNotBelieved);
        let file = self.read.last().expect("a segment was taken").file();
        // What lies behind damage is evidence, and is kept; a torn end is not.
        let is_whole = self.replay.is_damaged();
        let end = if is_whole { bytes.len() } else { self.doubtful.end };
        self.repairs.extend(copy(file, bytes.len(), &bytes[..end]));
    }

    /// The entries read so far behind the base.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        self.replay.entries_behind_base()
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
    pub fn move_base(&mut self, base: LogPosition) {
        self.replay.move_base(base);
        self.base = base;
    }

    /// Ends the recovery once every file was read.
    ///
    /// # Errors
    /// When something is damaged, unless it can be repaired and is to be.
    ///
    /// # Panics
    /// When a file is still asked for.
    pub fn finish(mut self) -> Result<Recovered, RecoverError> {
        assert!(self.next_file().is_none(), "every file was read");
        self.check_newest();
        self.check_joins_base();
        let (damage, harmless) = self.replay.take_damage();
        match damage {
            Some(damage) => self.finish_damaged(damage),
            None => self.finish_whole(harmless),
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
    pub fn finish_without_vote(mut self) -> Result<Recovered, RecoverError> {
        assert!(self.next_file().is_none(), "every file was read");
        self.check_newest();
        self.check_joins_base();
        self.replay.hard_state.get_or_insert_default();
        match self.replay.take_damage() {
            (Some(lasting), _) => self.finish_damaged(lasting),
            (None, past) => self.finish_whole(past),
        }
    }

    fn reach(&self, sequence: u64) -> Option<Reach> {
        self.acknowledged
            .filter(|acknowledged| acknowledged.segment == sequence)
            .map(|Acknowledged { offset, chain, .. }| Reach { offset: offset as usize, chain })
    }

    /// Whether a start before this one has compared all that it read of the segment.
    fn was_compared(&self, file: FileName) -> bool {
        let FileName::Segment { sequence, .. } = file else { return false };
        self.acknowledged.is_some_and(|ring| ring.is_compared && ring.segment >= sequence)
    }

    /// The header, or what is damaged about it.
    fn open_header<'a>(
        &mut self,
        segment: Segment,
        content: &SegmentBytes<'a>,
    ) -> Result<Result<(SegmentHeader, Frame<'a>), RecoverError>, RecoverError> {
        let file = content.file;
        let damaged = |what| Ok(Err(RecoverError::Damaged { file, offset: 0, what }));
        let frame = match content.frame_at(0) {
            Ok(frame) => frame,
            Err(Flaw::Blank | Flaw::Broken) => return damaged("no intact segment header"),
            Err(Flaw::Unsupported { kind, version }) => {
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
        frame: &Frame<'_>,
    ) -> Result<(), RecoverError> {
        let file = content.file;
        self.replay.on_header(header, frame.chain);
        if self.replay.is_damaged() {
            self.on_strays(content, frame.end);
            return Ok(());
        }
        let walk = content.walk(frame)?;
        let is_old = frame.head.batch != COMPARED && !self.was_compared(content.file);
        self.doubtful = doubtful(content, is_old, walk.end.offset());
        for (offset, frame) in &walk.frames {
            if let Err(damage) = self.replay.on_frame(file, *offset, frame) {
                self.on_damage(content, *offset, damage);
                return Ok(());
            }
        }
        self.chain = Some(walk.before.chain);
        let states = walk.before.states;
        match walk.end {
            End::Clean { offset } => self.go_on_at(offset, header.len, states),
            End::Damaged { offset, what } => {
                let damage = RecoverError::Damaged { file, offset: offset as u64, what };
                self.on_damage(content, offset, damage);
            }
            End::Sealed { offset, last, committed, .. } => {
                self.replay.committed = self.replay.committed.max(committed);
                if last != self.replay.last() {
                    let what = "the segment's end names another entry as its last";
                    let damage = RecoverError::Damaged { file, offset: offset as u64, what };
                    self.on_damage(content, offset, damage);
                }
            }
            End::Torn { offset, .. } if content.unreadable.is_some() => {
                // Nothing can be written beside what can't be read.
                self.repairs.extend(copy(file, content.bytes.len(), &content.bytes[..offset]));
                self.go_on_at(offset, header.len, states);
            }
            End::Torn { offset, dirty_until } => {
                mark!(WalTornTailCut);
                // Left in place, a whole record of the torn batch could later be taken for the
                // successor of a new one.
                let zeros = vec![0; dirty_until - offset];
                self.repairs.push(DiskOp::Write { file, offset: offset as u64, bytes: zeros });
                self.go_on_at(offset, header.len, states);
            }
        }
        Ok(())
    }

    fn go_on_at(&mut self, offset: usize, len: u32, states: u16) {
        let offset = u32::try_from(offset).expect("a segment stays below 4 GiB");
        self.open = Some(OpenSegment { offset, batch: offset, len, states });
    }

    fn on_damage(&mut self, content: &SegmentBytes<'_>, offset: usize, damage: RecoverError) {
        mark!(WalDamageFound);
        let damage = match content.unreadable.filter(|unreadable| *unreadable >= offset) {
            Some(unreadable) => {
                let (file, offset) = (content.file, unreadable as u64);
                RecoverError::Damaged { file, offset, what: "the disk can't read it" }
            }
            None => damage,
        };
        self.chain = None;
        self.replay.on_damage(damage);
        self.on_strays(content, offset);
    }

    /// Gathers what intact records behind damage say.
    fn on_strays(&mut self, content: &SegmentBytes<'_>, from: usize) {
        let mut newest = NewestState::default();
        let mut end = from;
        for (offset, frame) in content.strays(0) {
            newest.take(offset, &frame);
            if offset >= from {
                self.replay.on_stray(&frame);
                end = frame.end;
            }
        }
        if let Some(ring) = self.acknowledged.filter(|_| content.reach.is_some()) {
            newest.acknowledge(ring.states, ring.hard_state);
            end = end.max(ring.offset as usize);
        }
        // What is broken at the very end has nothing behind it that says what it was.
        let is_whole = content.is_blank_from(end);
        self.replay.hard_state = newest.known().filter(|_| is_whole);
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
    fn check_joins_base(&mut self) {
        if let Some(oldest) = self.read.first().map(Segment::file)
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

    fn finish_damaged(mut self, damage: RecoverError) -> Result<Recovered, RecoverError> {
        if let Some(acknowledged) = self.acknowledged {
            self.replay.fear(acknowledged.last);
            self.replay.fear(acknowledged.unknown);
        }
        if self.on_damage == OnDamage::Refuse {
            return Err(damage);
        }
        let Some(hard_state) = self.replay.hard_state else {
            return Err(RecoverError::Forgotten { damage: Box::new(damage) });
        };
        let joins = self.replay.contains(self.base);
        let last = if joins { self.replay.last() } else { self.base };
        let feared = self.replay.feared();
        let unknown = if feared > last { feared } else { LogPosition::ZERO };
        mark!(WalDamageRepaired);
        self.open = None;
        let committed = self.last_committed();
        let first = if joins { self.first() } else { self.base.index.next() };
        let (mut wal, replay) = self.resume(first, last, hard_state, unknown);
        wal.restart();
        let marker = replay.marker;
        let entries = if joins { replay.into_entries() } else { Vec::new() };
        Ok(Recovered { wal, hard_state, entries, marker, unknown, committed, damage: Some(damage) })
    }

    fn finish_whole(self, harmless: Option<RecoverError>) -> Result<Recovered, RecoverError> {
        let base = self.base;
        let last = self.replay.last();
        if last.index < base.index && self.on_damage == OnDamage::Refuse {
            return Err(RecoverError::EndsEarly { last: last.index, base: base.index });
        }
        // A snapshot was installed, and power failed before the log was told.
        let is_replaced = last.index < base.index || !self.replay.contains(base);
        let hard_state = self.replay.hard_state.expect("only damage makes it doubtful");
        let reached = if is_replaced { base } else { last };
        let unknown = self.replay.unknown();
        let (first, committed) = (self.first(), self.last_committed());
        let (mut wal, replay) = self.resume(first, last, hard_state, unknown);
        if is_replaced {
            mark!(WalSnapshotWins);
            wal.append(Record::Last(base));
        }
        if unknown <= reached && unknown != LogPosition::ZERO {
            // Or a later truncation would bring it back.
            wal.append(Record::Unknown(LogPosition::ZERO));
        }
        let marker = replay.marker;
        let entries = if is_replaced { Vec::new() } else { replay.into_entries() };
        let unknown = wal.unknown();
        Ok(Recovered { wal, hard_state, entries, marker, unknown, committed, damage: harmless })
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
        unknown: LogPosition,
    ) -> (Wal, Replay) {
        let mut segments = self.skipped;
        segments.extend(self.read);
        // A process that was killed leaves the newest bytes and names in the kernel's cache: what
        // was read is not yet durable, and the state about to be served rests on it.
        if let Some(newest) = segments.back() {
            self.repairs.push(DiskOp::Sync { file: newest.file() });
        }
        self.repairs.push(DiskOp::SyncDirectory);
        let newest = segments.back().map_or(0, |newest| newest.sequence);
        let resume = Resume {
            segments,
            open: self.open,
            next_sequence: newest + 1,
            chain: self.chain.unwrap_or(0),
            first,
            last,
            hard_state,
            unknown,
            ring: self.ring,
            repairs: self.repairs,
        };
        (Wal::resume(self.config, resume), self.replay)
    }
}

/// The position from which sequence numbers are dense up to the newest segment.
fn dense_run(segments: &[Segment]) -> usize {
    let gap = segments.windows(2).rposition(|pair| pair[0].sequence + 1 != pair[1].sequence);
    gap.map_or(0, |gap| gap + 1)
}
