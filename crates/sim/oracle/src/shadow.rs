//! A shadow disk: an independent model of the durable contents of a member's log.
//!
//! The shadow decodes frames from disk jobs as they are issued. It counts them as durable once the
//! job is done *and* the file was synced after them. It shares only the frame format with the
//! member, so it also catches a batch that omits its sync.
//!
//! After a crash, the disk may hold anything between the synced and the issued writes. The member's
//! recovery shows how much, and the oracles check that it includes all durable data. Recovered data
//! is not durable until the first sync after the start, because a killed process may have left it
//! in the page cache.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use synod_base::{
    ClusterId, HardState, LogIndex, LogPosition, MemberId, Term, Ticket, checksum, decode_all,
};
use synod_replica::DiskJob;
use synod_wal::{DiskOp, FileName, FrameCodec, FrameKind};

/// A decoded log frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShadowRecord {
    Entry(LogPosition),
    HardState(HardState),
    /// The log is truncated or reset to this position.
    Truncate(LogPosition),
    /// A snapshot up to here is durable.
    SnapshotMarker(LogPosition),
    /// Entries up to here may be lost.
    MaybeLost(LogPosition),
}

/// The state that results from a sequence of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShadowLog {
    pub(crate) hard_state: HardState,
    /// The entry before the first one held; a snapshot covers it.
    pub(crate) base: LogPosition,
    /// The terms of the entries after `base`.
    terms: Vec<Term>,
    pub(crate) snapshot_marker: LogPosition,
    pub(crate) lost_up_to: LogPosition,
}

/// A disk operation that affects durability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShadowStep {
    /// A record was written to this segment.
    Write(u64, ShadowRecord),
    /// The segment was synced.
    Sync(u64),
    /// A snapshot was renamed into place.
    RenameSnapshot(LogIndex),
    SyncDirectory,
}

/// A disk job in flight.
#[derive(Clone, Debug)]
struct ShadowJob {
    ticket: Ticket,
    steps: Vec<ShadowStep>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ShadowDisk {
    cluster: Option<ClusterId>,
    pub(crate) durable: ShadowLog,
    /// The member's durable vote in each term.
    votes: BTreeMap<Term, MemberId>,
    log_jobs: VecDeque<ShadowJob>,
    snapshot_jobs: VecDeque<ShadowJob>,
    unsynced: Vec<(u64, ShadowRecord)>,
    /// Records recovered on startup and not synced since.
    recovered: Vec<(u64, ShadowRecord)>,
    unsynced_renames: Vec<LogIndex>,
    /// Durable snapshots.
    snapshots: BTreeSet<LogIndex>,
    /// The last entry that the member has acknowledged to a leader.
    pub(crate) acked: LogPosition,
}

/// An entry became durable before its term did.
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

    /// Returns the term of a stored entry or of the base, if known.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base.index {
            let is_known = self.base.term > Term::ZERO || index == LogIndex::ZERO;
            return is_known.then_some(self.base.term);
        }
        let offset = index.get().checked_sub(self.base.index.get() + 1)?;
        self.terms.get(usize::try_from(offset).ok()?).copied()
    }

    /// Returns whether the entry is stored, covered by the base, or marked as possibly lost.
    pub(crate) fn holds(&self, entry: LogPosition) -> bool {
        entry.index < self.base.index
            || entry.index == self.base.index && self.term_at(entry.index).is_none()
            || self.term_at(entry.index) == Some(entry.term)
            || self.lost_up_to >= entry
    }

    /// Applies a record.
    ///
    /// # Errors
    /// Fails if an entry's term exceeds the hard state's term. The entry is still applied.
    fn apply(&mut self, record: ShadowRecord) -> Result<(), EntryBeforeTermError> {
        match record {
            ShadowRecord::Entry(entry) => {
                if entry.index != self.last_index().next() {
                    // After damage, the preceding entry's term may be unknown.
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
            ShadowRecord::Truncate(last) => self.truncate(last),
            ShadowRecord::SnapshotMarker(position) => {
                self.snapshot_marker = self.snapshot_marker.max(position);
            }
            ShadowRecord::MaybeLost(position) => self.lost_up_to = position,
        }
        Ok(())
    }

    fn truncate(&mut self, last: LogPosition) {
        if self.term_at(last.index) == Some(last.term) {
            let kept = last.index.get() - self.base.index.get();
            self.terms.truncate(usize::try_from(kept).expect("log length fits in usize"));
        } else {
            (self.base, self.terms) = (last, Vec::new());
        }
    }
}

impl ShadowDisk {
    /// Sets the cluster id, which is needed to decode frames.
    pub(crate) fn set_cluster(&mut self, cluster: ClusterId) {
        self.cluster = Some(cluster);
    }

    /// Records a job issued on the log lane.
    pub(crate) fn issue_log(&mut self, job: &DiskJob) {
        let steps = self.decode_job(job);
        for step in &steps {
            if let ShadowStep::Write(_, ShadowRecord::Truncate(last)) = step {
                // The member truncates later entries on purpose, so a restart need not recover them
                // even if they were acknowledged.
                if self.acked.index > last.index {
                    self.acked = *last;
                }
            }
        }
        self.log_jobs.push_back(ShadowJob { ticket: job.ticket, steps });
    }

    /// Records a job issued on the snapshot lane.
    pub(crate) fn issue_snapshot(&mut self, job: &DiskJob) {
        let steps = self.decode_job(job);
        self.snapshot_jobs.push_back(ShadowJob { ticket: job.ticket, steps });
    }

    /// Completes the log jobs up to `ticket`.
    ///
    /// # Errors
    /// See [`ShadowLog::apply`].
    pub(crate) fn complete_log(&mut self, ticket: Ticket) -> Result<(), EntryBeforeTermError> {
        let mut result = Ok(());
        while self.log_jobs.front().is_some_and(|job| job.ticket <= ticket) {
            let job = self.log_jobs.pop_front().expect("queue is not empty");
            result = result.and(self.apply_steps(&job.steps));
        }
        result
    }

    /// Completes the snapshot jobs up to `ticket`.
    pub(crate) fn complete_snapshot(&mut self, ticket: Ticket) {
        while self.snapshot_jobs.front().is_some_and(|job| job.ticket <= ticket) {
            let job = self.snapshot_jobs.pop_front().expect("queue is not empty");
            // Cannot fail, because this lane writes no log records.
            let _: Result<(), EntryBeforeTermError> = self.apply_steps(&job.steps);
        }
    }

    /// Discards a failed snapshot job, including any partial effects.
    pub(crate) fn fail_snapshot(&mut self, ticket: Ticket) {
        self.snapshot_jobs.retain(|job| job.ticket != ticket);
    }

    /// Returns whether the member has durably voted for `candidate`, or can no longer vote in that
    /// term.
    pub(crate) fn has_voted(&self, term: Term, candidate: MemberId) -> bool {
        self.durable.hard_state.term > term || self.votes.get(&term) == Some(&candidate)
    }

    /// Returns whether all entries up to `index` are durable, in the log or in its base snapshot.
    pub(crate) fn is_durable_through(&self, index: LogIndex) -> bool {
        let base = self.durable.base.index;
        let has_base_snapshot =
            base == LogIndex::ZERO || self.snapshots.range(base..).next().is_some();
        self.durable.last().index >= index && has_base_snapshot
    }

    pub(crate) fn is_durable_or_recovered(&self, entry: LogPosition) -> bool {
        self.durable.holds(entry)
            || self.recovered.iter().any(|(_, found)| *found == ShadowRecord::Entry(entry))
    }

    /// Returns the last entry that a starting member may rely on: it is durable or followed by a
    /// later segment. A segment is created only after its predecessor is synced, even if that job
    /// never completes.
    pub(crate) fn last_sealed_entry(&self) -> LogPosition {
        let mut log = self.durable.clone();
        let mut sealed = log.last();
        let mut newest_segment = None;
        for (segment, record) in self.in_flight_records() {
            let is_later = newest_segment.is_some_and(|newest_segment| segment > newest_segment);
            if is_later && log.last_index() > sealed.index {
                sealed = log.last();
            }
            newest_segment = newest_segment.max(Some(segment));
            // The order of records is checked when they become durable.
            let _: Result<(), EntryBeforeTermError> = log.apply(record);
        }
        sealed
    }

    /// Returns the earliest log end that a restart may recover, since in-flight truncations may
    /// have reached the disk.
    pub(crate) fn min_recoverable_last(&self) -> LogPosition {
        let mut min_last = self.durable.last();
        for (_, record) in self.in_flight_records() {
            if let ShadowRecord::Truncate(last) = record
                && last.index < min_last.index
            {
                min_last = last;
            }
        }
        min_last
    }

    /// Returns whether a record that clears `lost_up_to` is in flight.
    pub(crate) fn may_clear_lost_marker(&self) -> bool {
        self.in_flight_records()
            .any(|(_, record)| record == ShadowRecord::MaybeLost(LogPosition::ZERO))
    }

    /// Handles an undamaged restart. Keeps the prefix of in-flight records that matches the
    /// recovered state, which the first sync makes durable.
    pub(crate) fn recover(
        &mut self,
        position_at: &dyn Fn(LogIndex) -> Option<LogPosition>,
        state: StartupState,
    ) {
        let records: Vec<(u64, ShadowRecord)> = self.in_flight_records().collect();
        self.clear_jobs();
        let mut log = self.durable.clone();
        let matches_recovered = |log: &ShadowLog| {
            let last = log.last();
            last.index <= state.last.index
                && position_at(last.index).is_none_or(|position| position == last)
                && is_valid_transition(log.hard_state, state.hard_state)
        };
        let (mut prefix_len, mut prefix_last_index) = (0, LogIndex::ZERO);
        if matches_recovered(&log) {
            prefix_last_index = log.last_index();
        }
        for (count, (_, record)) in (1..).zip(&records) {
            // The order of records is checked when they become durable.
            let _: Result<(), EntryBeforeTermError> = log.apply(*record);
            // A matching but shorter log means that a truncation did not reach the disk.
            if matches_recovered(&log) && log.last_index() >= prefix_last_index {
                (prefix_len, prefix_last_index) = (count, log.last_index());
            }
        }
        self.recovered = records;
        self.recovered.truncate(prefix_len);
        if state.base.index > prefix_last_index {
            // An in-flight snapshot rename took effect, and the snapshot is ahead of the log.
            let newest_segment = self.recovered.last().map_or(0, |(segment, _)| *segment);
            self.recovered.push((newest_segment, ShadowRecord::Truncate(state.base)));
        }
        if !self.snapshots.contains(&state.base.index) {
            self.unsynced_renames.push(state.base.index);
        }
    }

    /// Handles a restart from a damaged disk, by treating the recovered state as durable.
    pub(crate) fn rebuild(
        &mut self,
        position_at: &dyn Fn(LogIndex) -> Option<LogPosition>,
        state: StartupState,
    ) {
        self.clear_jobs();
        self.recovered.clear();
        // This may overestimate the durable data of a damaged disk.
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
        self.durable.lost_up_to = state.lost_up_to;
        // Lower the marker to the recovered base, because a newer snapshot may have been damaged.
        self.durable.snapshot_marker = state.base;
        self.snapshots.insert(state.base.index);
        self.record_vote();
    }

    /// Returns the unsynced records that may be on disk, with their segments.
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
        // Keep unsynced renames: they may have taken effect, and the next directory sync makes them
        // durable.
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
                        let codec = FrameCodec::segment(cluster, segment);
                        if is_segment_copy(&codec, *file, bytes) {
                            continue;
                        }
                        read_frames(&codec, *offset, bytes, |record| {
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

/// The state that a member reports after startup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartupState {
    pub(crate) hard_state: HardState,
    pub(crate) base: LogPosition,
    pub(crate) last: LogPosition,
    pub(crate) lost_up_to: LogPosition,
}

fn segment_of(file: FileName) -> Option<u64> {
    match file {
        FileName::Segment { sequence, .. } | FileName::SegmentDraft { sequence, .. } => {
            Some(sequence)
        }
        _ => None,
    }
}

/// Returns whether the write copies an existing segment, whose records are already known. A new
/// segment starts with only its header.
fn is_segment_copy(codec: &FrameCodec, file: FileName, bytes: &[u8]) -> bool {
    matches!(file, FileName::SegmentDraft { .. })
        && codec.decode(bytes, 0).is_ok_and(|header| header.end < bytes.len())
}

fn read_frames(codec: &FrameCodec, offset: u64, bytes: &[u8], mut visit: impl FnMut(ShadowRecord)) {
    let mut cursor = 0;
    while let Ok(frame) = codec.decode(&bytes[cursor..], offset + cursor as u64) {
        let position = LogPosition::new(frame.head.term, frame.head.index);
        match frame.head.kind {
            FrameKind::Entry => visit(ShadowRecord::Entry(position)),
            FrameKind::HardState => {
                decode_all(frame.payload)
                    .into_iter()
                    .for_each(|value| visit(ShadowRecord::HardState(value)));
            }
            // A segment header records the log's end, which may reflect a truncation.
            FrameKind::Last | FrameKind::SegmentHeader => visit(ShadowRecord::Truncate(position)),
            FrameKind::SnapshotMarker => {
                decode_all(frame.payload)
                    .into_iter()
                    .for_each(|value| visit(ShadowRecord::SnapshotMarker(value)));
            }
            FrameKind::MaybeLost => {
                decode_all(frame.payload)
                    .into_iter()
                    .for_each(|value| visit(ShadowRecord::MaybeLost(value)));
            }
            _ => (),
        }
        cursor += frame.end;
        if cursor >= bytes.len() {
            return;
        }
    }
}

/// Hashes an entry's payload, seeded with its kind.
pub(crate) fn content_hash(kind: u64, bytes: &[u8]) -> u64 {
    checksum(kind, bytes)
}

/// Returns whether a hard state may change from `old` to `new`: the term never falls, and a vote
/// never changes within a term.
fn is_valid_transition(old: HardState, new: HardState) -> bool {
    old.term < new.term || old.term == new.term && (old.vote.is_none() || old.vote == new.vote)
}

fn previous_index(index: LogIndex) -> LogIndex {
    LogIndex::new(index.get().saturating_sub(1))
}
