//! A shadow of a member's disk: what its log is known to hold, whatever happens.
//!
//! The shadow reads the frames out of the disk jobs as they are issued, and believes them when the
//! job is done *and* the file was synced behind them. It shares nothing with the member but the
//! frame format, so it also sees a batch that forgets its sync.
//!
//! After a loss of power the disk may hold more than was synced, up to everything that was issued.
//! How much, the member's own recovery tells; that it is not less than the shadow knows is what the
//! oracles check then. What it found is still not durable: a process that was killed leaves it in
//! the page cache only. The first sync after the start makes it so.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use synod_base::{
    ClusterId, HardState, LogIndex, LogPosition, MemberId, Term, Ticket, checksum, decode_all,
};
use synod_replica::DiskJob;
use synod_wal::{DiskOp, FileName, FrameCodec, FrameKind};

/// What the log says, read from frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShadowRecord {
    Entry(LogPosition),
    HardState(HardState),
    /// The log ends here, or goes on from here.
    Last(LogPosition),
    /// A snapshot up to here is durable.
    Marker(LogPosition),
    /// Entries up to here may be lost.
    Unknown(LogPosition),
}

/// What a log holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShadowLog {
    pub(crate) hard_state: HardState,
    /// The entry before the first one held; a snapshot covers it.
    pub(crate) base: LogPosition,
    /// Terms of the entries behind the base.
    terms: Vec<Term>,
    pub(crate) marker: LogPosition,
    pub(crate) unknown: LogPosition,
}

/// A step of a disk job, as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShadowStep {
    /// A record was written to this segment.
    Write(u64, ShadowRecord),
    /// The segment was synced.
    Sync(u64),
    /// A snapshot got its name.
    RenameSnapshot(LogIndex),
    SyncDirectory,
}

/// A job on its way.
#[derive(Clone, Debug)]
struct ShadowJob {
    ticket: Ticket,
    steps: Vec<ShadowStep>,
}

/// A member's disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShadowDisk {
    cluster: Option<ClusterId>,
    pub(crate) durable: ShadowLog,
    /// Whom the member voted for, durably, by term.
    votes: BTreeMap<Term, MemberId>,
    log_jobs: VecDeque<ShadowJob>,
    snapshot_jobs: VecDeque<ShadowJob>,
    unsynced: Vec<(u64, ShadowRecord)>,
    /// Found at the start, and not synced since.
    recovered: Vec<(u64, ShadowRecord)>,
    unsynced_renames: Vec<LogIndex>,
    /// Durable snapshots.
    snapshots: BTreeSet<LogIndex>,
    /// The last entry that the member has told a leader it holds.
    pub(crate) acked: LogPosition,
}

/// The log could not be what it is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EntryBeforeTermError {
    pub(crate) entry: LogPosition,
    pub(crate) term: Term,
}

impl ShadowLog {
    pub(crate) fn last(&self) -> LogPosition {
        match self.terms.last() {
            Some(term) => LogPosition::new(*term, self.last_index()),
            None => self.base,
        }
    }

    fn last_index(&self) -> LogIndex {
        LogIndex::new(self.base.index.get() + self.terms.len() as u64)
    }

    /// The term of an entry that is held, or of the base; `None` where it is not known.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base.index {
            let is_known = self.base.term > Term::ZERO || index == LogIndex::ZERO;
            return is_known.then_some(self.base.term);
        }
        let offset = index.get().checked_sub(self.base.index.get() + 1)?;
        self.terms.get(usize::try_from(offset).ok()?).copied()
    }

    /// Whether the entry is held, or covered by what the log goes on from, or may be and is never
    /// denied.
    pub(crate) fn holds(&self, entry: LogPosition) -> bool {
        entry.index < self.base.index
            || entry.index == self.base.index && self.term_at(entry.index).is_none()
            || self.term_at(entry.index) == Some(entry.term)
            || self.unknown >= entry
    }

    /// Applies a record.
    ///
    /// # Errors
    /// When it is an entry of a term that the log has not heard of: the entry is still applied.
    fn apply(&mut self, record: ShadowRecord) -> Result<(), EntryBeforeTermError> {
        match record {
            ShadowRecord::Entry(entry) => {
                if entry.index != self.last_index().next() {
                    // After damage not everything is known of what the log goes on from.
                    self.truncate(LogPosition::new(
                        self.term_at(previous_index(entry.index)).unwrap_or_default(),
                        previous_index(entry.index),
                    ));
                }
                self.terms.push(entry.term);
                let term = self.hard_state.term;
                if entry.term > term {
                    return Err(EntryBeforeTermError { entry, term });
                }
            }
            ShadowRecord::HardState(state) => self.hard_state = state,
            ShadowRecord::Last(last) => self.truncate(last),
            ShadowRecord::Marker(position) => self.marker = self.marker.max(position),
            ShadowRecord::Unknown(position) => self.unknown = position,
        }
        Ok(())
    }

    fn truncate(&mut self, last: LogPosition) {
        if self.term_at(last.index) == Some(last.term) {
            let kept = last.index.get() - self.base.index.get();
            self.terms.truncate(usize::try_from(kept).expect("a run's log is short"));
        } else {
            (self.base, self.terms) = (last, Vec::new());
        }
    }
}

impl ShadowDisk {
    /// The member whose frames these are belongs to this cluster.
    pub(crate) fn set_cluster(&mut self, cluster: ClusterId) {
        self.cluster = Some(cluster);
    }

    /// A job on the log's lane was issued.
    pub(crate) fn issue_log(&mut self, job: &DiskJob) {
        let steps = self.decode_job(job);
        for step in &steps {
            if let ShadowStep::Write(_, ShadowRecord::Last(last)) = step {
                // What lies behind was given up on purpose.
                if self.acked.index > last.index {
                    self.acked = *last;
                }
            }
        }
        self.log_jobs.push_back(ShadowJob { ticket: job.ticket, steps });
    }

    /// A job on the snapshots' lane was issued.
    pub(crate) fn issue_snapshot(&mut self, job: &DiskJob) {
        let steps = self.decode_job(job);
        self.snapshot_jobs.push_back(ShadowJob { ticket: job.ticket, steps });
    }

    /// A job on the log's lane is done.
    ///
    /// # Errors
    /// See [`ShadowLog::apply`].
    pub(crate) fn complete_log(&mut self, ticket: Ticket) -> Result<(), EntryBeforeTermError> {
        let mut result = Ok(());
        while self.log_jobs.front().is_some_and(|job| job.ticket <= ticket) {
            let job = self.log_jobs.pop_front().expect("it is there");
            result = result.and(self.apply_steps(&job.steps));
        }
        result
    }

    /// A job on the snapshots' lane is done.
    pub(crate) fn complete_snapshot(&mut self, ticket: Ticket) {
        while self.snapshot_jobs.front().is_some_and(|job| job.ticket <= ticket) {
            let job = self.snapshot_jobs.pop_front().expect("it is there");
            // Nothing of the log is written on this lane.
            let _: Result<(), EntryBeforeTermError> = self.apply_steps(&job.steps);
        }
    }

    /// A job on the snapshots' lane failed: nothing rests on what was done of it.
    pub(crate) fn fail_snapshot(&mut self, ticket: Ticket) {
        self.snapshot_jobs.retain(|job| job.ticket != ticket);
    }

    /// Whether the member has durably voted for `candidate`, or can't vote in that term any more.
    pub(crate) fn has_voted(&self, term: Term, candidate: MemberId) -> bool {
        self.durable.hard_state.term > term || self.votes.get(&term) == Some(&candidate)
    }

    /// Whether everything up to `index` is durable, in the log or in the snapshot that it goes on
    /// from.
    pub(crate) fn is_durable_through(&self, index: LogIndex) -> bool {
        let base = self.durable.base.index;
        let has_base_snapshot =
            base == LogIndex::ZERO || self.snapshots.range(base..).next().is_some();
        self.durable.last().index >= index && has_base_snapshot
    }

    /// Whether the entry is durable, or was found at the start.
    pub(crate) fn is_durable_or_recovered(&self, entry: LogPosition) -> bool {
        self.durable.holds(entry)
            || self.recovered.iter().any(|(_, found)| *found == ShadowRecord::Entry(entry))
    }

    /// The last entry that a start may count on: it is durable, or has a later segment behind it. A segment
    /// is begun when the one before it was synced, also if the job that does both is never done.
    pub(crate) fn sealed_last(&self) -> LogPosition {
        let mut image = self.durable.clone();
        let mut sealed = image.last();
        let mut newest = None;
        for (segment, record) in self.in_flight_records() {
            let is_later = newest.is_some_and(|newest| segment > newest);
            if is_later && image.last_index() > sealed.index {
                sealed = image.last();
            }
            newest = newest.max(Some(segment));
            // The order of records is another oracle's concern, when they become durable.
            let _: Result<(), EntryBeforeTermError> = image.apply(record);
        }
        sealed
    }

    /// The least end of the log that a restart may find: cuts on their way may have happened.
    pub(crate) fn min_recoverable_last(&self) -> LogPosition {
        let mut least = self.durable.last();
        for (_, record) in self.in_flight_records() {
            if let ShadowRecord::Last(last) = record
                && last.index < least.index
            {
                least = last;
            }
        }
        least
    }

    /// Whether an end of the doubt about lost entries is on its way.
    pub(crate) fn may_clear_unknown(&self) -> bool {
        self.in_flight_records()
            .any(|(_, record)| record == ShadowRecord::Unknown(LogPosition::ZERO))
    }

    /// The member has restarted undamaged: of what was on its way, as much is there as agrees with
    /// what it found. The first sync makes that durable.
    pub(crate) fn recover(
        &mut self,
        position_at: &dyn Fn(LogIndex) -> Option<LogPosition>,
        state: StartupState,
    ) {
        let records: Vec<(u64, ShadowRecord)> = self.in_flight_records().collect();
        self.clear_jobs();
        let mut image = self.durable.clone();
        let agrees = |image: &ShadowLog| {
            let last = image.last();
            last.index <= state.last.index
                && position_at(last.index).is_none_or(|position| position == last)
                && may_become(image.hard_state, state.hard_state)
        };
        let (mut best, mut end) = (0, LogIndex::ZERO);
        if agrees(&image) {
            end = image.last_index();
        }
        for (count, (_, record)) in (1..).zip(&records) {
            // The order of records is another oracle's concern, when they become durable.
            let _: Result<(), EntryBeforeTermError> = image.apply(*record);
            // What agrees and ends earlier is a cut that did not reach the disk.
            if agrees(&image) && image.last_index() >= end {
                (best, end) = (count, image.last_index());
            }
        }
        self.recovered = records;
        self.recovered.truncate(best);
        if state.base.index > end {
            // A snapshot whose name was on its way is there, ahead of the log.
            let newest = self.recovered.last().map_or(0, |(segment, _)| *segment);
            self.recovered.push((newest, ShadowRecord::Last(state.base)));
        }
        if !self.snapshots.contains(&state.base.index) {
            self.unsynced_renames.push(state.base.index);
        }
    }

    /// The member has restarted from a damaged disk: durable is what it found.
    pub(crate) fn rebuild(
        &mut self,
        position_at: &dyn Fn(LogIndex) -> Option<LogPosition>,
        state: StartupState,
    ) {
        self.clear_jobs();
        self.recovered.clear();
        // Of a damaged disk more is believed to be durable than may be.
        self.snapshots.extend(self.unsynced_renames.drain(..));
        let mut index = state.base.index;
        self.durable.base = state.base;
        self.durable.terms.clear();
        while index < state.last.index {
            index = index.next();
            let Some(position) = position_at(index) else { break };
            self.durable.terms.push(position.term);
        }
        self.durable.hard_state = state.hard_state;
        self.durable.unknown = state.unknown;
        // A newer snapshot may have been what was damaged.
        self.durable.marker = state.base;
        self.snapshots.insert(state.base.index);
        self.record_vote();
    }

    /// Records that may be on disk, with their segments.
    fn in_flight_records(&self) -> impl Iterator<Item = (u64, ShadowRecord)> {
        let written = self.recovered.iter().chain(&self.unsynced).copied();
        let steps = self.log_jobs.iter().flat_map(|job| &job.steps);
        written.chain(steps.filter_map(|step| match step {
            ShadowStep::Write(segment, record) => Some((*segment, *record)),
            _ => None,
        }))
    }

    fn clear_jobs(&mut self) {
        self.log_jobs.clear();
        self.snapshot_jobs.clear();
        self.unsynced.clear();
        // A name that was on its way may be there, and is durable with the next sync of names.
    }

    fn apply_steps(&mut self, steps: &[ShadowStep]) -> Result<(), EntryBeforeTermError> {
        let mut result = Ok(());
        for step in steps {
            match *step {
                ShadowStep::Write(segment, record) => self.unsynced.push((segment, record)),
                ShadowStep::Sync(segment) => {
                    for (_, record) in std::mem::take(&mut self.recovered) {
                        result = result.and(self.durable.apply(record));
                        self.record_vote();
                    }
                    let mut rest = Vec::new();
                    for (record_segment, record) in std::mem::take(&mut self.unsynced) {
                        if record_segment == segment {
                            result = result.and(self.durable.apply(record));
                            self.record_vote();
                        } else {
                            rest.push((record_segment, record));
                        }
                    }
                    self.unsynced = rest;
                }
                ShadowStep::RenameSnapshot(snapshot) => self.unsynced_renames.push(snapshot),
                ShadowStep::SyncDirectory => self.snapshots.extend(self.unsynced_renames.drain(..)),
            }
        }
        result
    }

    fn record_vote(&mut self) {
        let HardState { term, vote } = self.durable.hard_state;
        if let Some(candidate) = vote {
            self.votes.insert(term, candidate);
        }
    }

    fn decode_job(&self, job: &DiskJob) -> Vec<ShadowStep> {
        let mut steps = Vec::new();
        for op in &job.ops {
            match op {
                DiskOp::Write { file, offset, bytes } => {
                    if let (Some(segment), Some(cluster)) = (segment_of(*file), self.cluster) {
                        let stream = FrameCodec::segment(cluster, segment);
                        if is_copy(&stream, *file, bytes) {
                            continue;
                        }
                        read_frames(&stream, *offset, bytes, |record| {
                            steps.push(ShadowStep::Write(segment, record));
                        });
                    }
                }
                DiskOp::Sync { file } => steps.extend(segment_of(*file).map(ShadowStep::Sync)),
                DiskOp::Rename { to: FileName::Snapshot(index), .. } => {
                    steps.push(ShadowStep::RenameSnapshot(*index));
                }
                DiskOp::SyncDirectory => steps.push(ShadowStep::SyncDirectory),
                _ => (),
            }
        }
        steps
    }
}

/// What a member says of itself when it has started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartupState {
    pub(crate) hard_state: HardState,
    pub(crate) base: LogPosition,
    pub(crate) last: LogPosition,
    pub(crate) unknown: LogPosition,
}

fn segment_of(file: FileName) -> Option<u64> {
    match file {
        FileName::Segment { sequence, .. } | FileName::SegmentDraft { sequence, .. } => {
            Some(sequence)
        }
        _ => None,
    }
}

/// Whether a segment is copied: a new one begins with its header alone. What a copy says was said before.
fn is_copy(stream: &FrameCodec, file: FileName, bytes: &[u8]) -> bool {
    matches!(file, FileName::SegmentDraft { .. })
        && stream.decode(bytes, 0).is_ok_and(|header| header.end < bytes.len())
}

fn read_frames(
    stream: &FrameCodec,
    offset: u64,
    bytes: &[u8],
    mut visit: impl FnMut(ShadowRecord),
) {
    let mut cursor = 0;
    while let Ok(frame) = stream.decode(&bytes[cursor..], offset + cursor as u64) {
        let position = LogPosition::new(frame.head.term, frame.head.index);
        match frame.head.kind {
            FrameKind::Entry => visit(ShadowRecord::Entry(position)),
            FrameKind::HardState => {
                decode_all(frame.payload)
                    .into_iter()
                    .for_each(|value| visit(ShadowRecord::HardState(value)));
            }
            // A segment begins where the log is: that may be behind a cut.
            FrameKind::Last | FrameKind::SegmentHeader => visit(ShadowRecord::Last(position)),
            FrameKind::SnapshotMarker => {
                decode_all(frame.payload)
                    .into_iter()
                    .for_each(|value| visit(ShadowRecord::Marker(value)));
            }
            FrameKind::MaybeLost => {
                decode_all(frame.payload)
                    .into_iter()
                    .for_each(|value| visit(ShadowRecord::Unknown(value)));
            }
            _ => (),
        }
        cursor += frame.end;
        if cursor >= bytes.len() {
            return;
        }
    }
}

/// The seed under which contents of entries are compared.
pub(crate) fn content_hash(kind: u64, bytes: &[u8]) -> u64 {
    checksum(kind, bytes)
}

/// Whether a member with this term and vote can have come to that one.
fn may_become(old: HardState, new: HardState) -> bool {
    old.term < new.term || old.term == new.term && (old.vote.is_none() || old.vote == new.vote)
}

fn previous_index(index: LogIndex) -> LogIndex {
    LogIndex::new(index.get().saturating_sub(1))
}
