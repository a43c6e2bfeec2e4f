//! Cutting snapshots: the state at one entry, written in chunks while later entries apply.
//!
//! The keyspaces pin their state; each step encodes one chunk of it and waits for the disk, so that
//! nobody waits long behind a snapshot. The file is made under a draft name and renamed when all
//! of it is durable. Two snapshots are kept, and the log from the older one on: should the newer
//! one turn out to be damaged, the older one and the log still hold everything. Every member cuts
//! its own; what it hands to others are these files.

use alloc::vec;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use synod_base::{LogIndex, LogPosition, Ticket, Time, encode_to_vec};
use synod_keyspace::{Command, SnapshotCursor, SnapshotLost};
use synod_wal::{DiskOp, FileName, FrameKind, Record};

use crate::pace::Hurry;
use crate::records::{RecordFile, Records, syncs};
use crate::snapshot::{Frames, SnapshotFile, SnapshotHeader, SnapshotTrailer};
use crate::warning::Warning;
use crate::{Answer, DiskJob, Error, Lane, Output, Replica, Token};

/// Snapshots kept.
const KEPT: usize = 2;

/// A snapshot that a follower was given a part of so recently is kept beside them: losing it would
/// make the follower start over.
const STREAMED_FOR: Duration = Duration::from_secs(30);

/// The snapshot being cut, and those that are there.
#[derive(Debug, Default)]
pub(crate) struct Cutter {
    /// Bytes of entries since the last cut began that came to something.
    pub(crate) grown: u64,
    pub(crate) cutting: Option<Cutting>,
    /// So many cuts in a row took too long for what was written meanwhile.
    pub(crate) lost: u32,
    /// Who asked for a snapshot while none could be cut.
    wanted: Vec<Token>,
    /// Durable snapshots, oldest first.
    kept: Vec<Kept>,
    /// Files that go when the next snapshot is durable.
    stale: Vec<FileName>,
    last_ticket: Ticket,
}

/// A durable snapshot.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(crate) index: LogIndex,
    /// `None` for one that was found at the start and not read.
    pub(crate) file: Option<SnapshotFile>,
    /// When a part of it was last read for a follower.
    pub(crate) streamed: Option<Time>,
}

impl Kept {
    pub(crate) fn new(index: LogIndex, file: Option<SnapshotFile>) -> Self {
        Self { index, file, streamed: None }
    }

    fn is_streamed(&self, now: Time) -> bool {
        self.streamed.is_some_and(|read| now.since(read) < STREAMED_FOR)
    }
}

#[derive(Debug)]
pub(crate) struct Cutting {
    header: SnapshotHeader,
    /// The files of records as they were then.
    records: Vec<RecordFile>,
    cursor: SnapshotCursor,
    chunks: u64,
    pub(crate) frames: Frames,
    /// About how long the file will be.
    pub(crate) len_expected: u64,
    /// Bytes of entries before it began, since the last that came to something.
    grown_before: u64,
    /// Since when it takes the disk before the log does; `None` when it does not.
    pub(crate) hurry: Option<Hurry>,
    /// The log has waited for it.
    pub(crate) has_slowed: bool,
    /// How far it is synced.
    synced: u64,
    /// The job on its way.
    ticket: Ticket,
    /// That job is done, and the next waits for the log.
    is_waiting: bool,
    /// Whether that job is the last.
    is_last: bool,
    /// Who waits for it.
    tokens: Vec<Token>,
}

impl Cutter {
    /// A cutter over the snapshots found at the start.
    pub(crate) fn over(kept: Vec<Kept>, stale: Vec<FileName>, grown: u64) -> Self {
        Self { grown, kept, stale, ..Self::default() }
    }

    /// The log has grown by an entry of this many bytes.
    pub(crate) fn log_grew(&mut self, bytes: usize) {
        self.grown = self.grown.saturating_add(bytes as u64);
    }

    /// Whether the job is one of the cut under way.
    pub(crate) fn is_cut_by(&self, ticket: Ticket) -> bool {
        self.cutting.as_ref().is_some_and(|cutting| cutting.ticket == ticket)
    }

    /// Ends the cut for good; answers who waits for a snapshot.
    pub(crate) fn give_up(&mut self) -> Vec<Token> {
        let mut tokens = self.cutting.take().map(|cutting| cutting.tokens).unwrap_or_default();
        tokens.append(&mut self.wanted);
        tokens
    }

    /// The durable snapshot at `index`.
    pub(crate) fn kept(&mut self, index: LogIndex) -> Option<&mut Kept> {
        self.kept.iter_mut().find(|kept| kept.index == index)
    }

    /// A snapshot has become durable. It takes the place of one at the same entry.
    pub(crate) fn keep(&mut self, kept: Kept) {
        self.kept.retain(|other| other.index != kept.index);
        let at = self.kept.partition_point(|other| other.index < kept.index);
        self.kept.insert(at, kept);
    }

    /// A snapshot that is of no use goes with the next that is durable.
    pub(crate) fn remove_later(&mut self, index: LogIndex) {
        self.stale.push(FileName::Snapshot(index));
    }

    /// A durable snapshot turned out to be damaged: another one is wanted in its place.
    fn on_damaged(&mut self, index: LogIndex) {
        self.kept.retain(|kept| kept.index != index);
        self.grown = u64::MAX;
    }

    /// The ticket of the next job of the snapshots' lane.
    pub(crate) fn next_ticket(&mut self) -> Ticket {
        self.last_ticket = self.last_ticket.next();
        self.last_ticket
    }

    /// The files of records that snapshots need; `None` when one was not read.
    pub(crate) fn records_needed(&self) -> Option<Vec<RecordFile>> {
        let mut needed = Vec::new();
        for kept in &self.kept {
            needed.extend_from_slice(&kept.file.as_ref()?.records);
        }
        needed.extend(self.cutting.iter().flat_map(|cutting| cutting.records.iter().copied()));
        Some(needed)
    }

    /// Bytes of the newest snapshot, without records; zero when none is known.
    fn newest_len(&self) -> u64 {
        let newest = self.kept.last().and_then(|kept| kept.file.as_ref());
        newest.and_then(|file| file.ends.last()).copied().unwrap_or(0)
    }

    pub(crate) fn newest(&self) -> Option<LogIndex> {
        self.kept.last().map(|kept| kept.index)
    }

    /// What removes the snapshots that nobody needs any more.
    fn remove_old(&mut self, now: Time) -> Vec<DiskOp> {
        let old = self.kept.len().saturating_sub(KEPT);
        let mut at = 0;
        let stale = &mut self.stale;
        self.kept.retain(|kept| {
            at += 1;
            let stays = at > old || kept.is_streamed(now);
            if !stays {
                stale.push(FileName::Snapshot(kept.index));
            }
            stays
        });
        // A file at the place of a damaged one has its name.
        let kept = &self.kept;
        let is_kept =
            |file: &FileName| kept.iter().any(|kept| FileName::Snapshot(kept.index) == *file);
        let stale = mem::take(&mut self.stale).into_iter().filter(|file| !is_kept(file));
        let mut ops: Vec<DiskOp> = stale.map(|file| DiskOp::Remove { file }).collect();
        if !ops.is_empty() {
            ops.push(DiskOp::SyncDirectory);
        }
        ops
    }

    /// Gives up all snapshots but this one. Answers whether there were others that could go.
    pub(crate) fn forget_others(&mut self, newest: LogIndex, now: Time) -> bool {
        let count = self.kept.len();
        let stale = &mut self.stale;
        self.kept.retain(|kept| {
            let stays = kept.index == newest || kept.is_streamed(now);
            if !stays {
                stale.push(FileName::Snapshot(kept.index));
            }
            stays
        });
        self.kept.len() < count
    }

    /// The log up to here is needed no more: the older of two snapshots stands there.
    fn log_needed_after(&self) -> Option<LogIndex> {
        let at = self.kept.len().checked_sub(KEPT)?;
        Some(self.kept[at].index)
    }
}

impl Cutting {
    fn draft(&self) -> FileName {
        FileName::SnapshotDraft(self.header.position.index)
    }

    /// A write of one frame at the end.
    fn write(&mut self, kind: FrameKind, payload: &[u8]) -> DiskOp {
        let (offset, bytes) = self.header.frame(&mut self.frames, kind, payload);
        DiskOp::Write { file: self.draft(), offset, bytes }
    }
}

impl Replica {
    pub(crate) fn on_snapshot(&mut self, token: Token) {
        let index = self.applied.index;
        match &mut self.cutter.cutting {
            Some(cutting) if cutting.header.position.index == index => {
                return cutting.tokens.push(token);
            }
            // That one stands at an earlier entry than the one asked for.
            Some(_) => return self.cutter.wanted.push(token),
            None => {}
        }
        if !self.is_cuttable() {
            return self.cutter.wanted.push(token);
        }
        // One at this very entry is there already, and is as good.
        if self.cutter.newest() == Some(index) {
            return self.reply(token, Ok(Answer::Snapshot { index }));
        }
        self.begin_snapshot(vec![token]);
    }

    /// A durable snapshot turned out to be damaged: another one takes its place. In an idle group
    /// that takes an entry to cut it at.
    pub(crate) fn replace_snapshot(&mut self, now: Time, index: LogIndex) {
        self.cutter.on_damaged(index);
        if self.applied.index == index {
            self.propose_own(now, Command::Noop);
        }
    }

    /// Whether a snapshot can be cut on request. A new leader has yet to apply what its log holds:
    /// one of the state before that would surprise whoever asks.
    fn is_cuttable(&self) -> bool {
        self.applied.index > LogIndex::ZERO
            && !self.records.is_stalled()
            && self.knows_members()
            && (!self.is_leader() || self.leases.is_running())
    }

    /// A member that was added later has entries before the first of them tells it who the members
    /// are. A snapshot then would say that there are none, and nobody could take it.
    fn knows_members(&self) -> bool {
        !self.membership.voters().is_empty()
    }

    pub(crate) fn begin_snapshot_when_due(&mut self, now: Time) {
        if !self.cutter.wanted.is_empty() && self.cutter.cutting.is_none() && self.is_cuttable() {
            self.begin_wanted_snapshot();
        }
        // A large state is not written again for every little that is written to it.
        let after_bytes = self.options.snapshot_after_bytes.max(2 * self.cutter.newest_len());
        let is_due = self.cutter.grown >= after_bytes || self.raft.status().wants_snapshot;
        let is_due = !self.setbacks.is_pausing(now) && is_due;
        if is_due && self.cutter.cutting.is_none() && self.can_cut_newer() {
            self.begin_snapshot(Vec::new());
        }
    }

    /// Whether a snapshot can be cut that no one asked for. A leader may need one before it can commit,
    /// and so apply, an entry of its own term.
    fn can_cut_newer(&self) -> bool {
        // Not at the same entry again: the protocol core tells snapshots apart by their entries.
        let is_newer = self.raft.status().snapshot.index < self.applied.index;
        is_newer && self.knows_members() && !self.records.is_stalled()
    }

    fn begin_snapshot(&mut self, tokens: Vec<Token>) {
        let cursor = self.keyspaces.begin_snapshot();
        let header = SnapshotHeader {
            cluster: self.identity.cluster,
            group: self.options.group,
            position: LogPosition::new(self.applied.term, cursor.applied_index()),
            membership: self.membership.clone(),
        };
        let grown_before = mem::take(&mut self.cutter.grown);
        let ticket = self.cutter.next_ticket();
        let payload = encode_to_vec(&header);
        let mut cutting = Cutting {
            header,
            records: self.records.files(),
            cursor,
            chunks: 0,
            frames: Frames::default(),
            // Rather too much: writers that are slowed would wait for all that comes after it at once.
            len_expected: self.keyspaces.snapshot_len() / 8 * 9,
            grown_before,
            hurry: None,
            has_slowed: false,
            synced: 0,
            ticket,
            is_waiting: false,
            is_last: false,
            tokens,
        };
        let create = DiskOp::Create { file: cutting.draft(), len: 0 };
        let mut ops = vec![create, cutting.write(FrameKind::SnapshotHeader, &payload)];
        if !cutting.records.is_empty() {
            let payload = encode_to_vec(&cutting.records);
            ops.push(cutting.write(FrameKind::SnapshotRecords, &payload));
        }
        self.hurry(&mut cutting);
        self.cutter.cutting = Some(cutting);
        self.send_snapshot_job(ticket, ops);
    }

    /// The job is one of the snapshot being cut, or nothing follows it.
    pub(crate) fn on_cut_durable(&mut self, now: Time, ticket: Ticket) {
        let Some(mut cutting) = self.cutter.cutting.take_if(|cutting| cutting.ticket == ticket)
        else {
            return;
        };
        if cutting.is_last {
            self.end_snapshot(now, cutting);
        } else if cutting.is_hurried() || self.wal.is_settled() {
            self.continue_snapshot(now, cutting);
        } else {
            // While the log is busy each of its batches makes way for one chunk, so that a
            // snapshot takes a share of the disk and not as much as it can get.
            cutting.is_waiting = true;
            self.cutter.cutting = Some(cutting);
        }
    }

    /// A batch of the log is durable: the snapshot may go on.
    pub(crate) fn resume_snapshot(&mut self, now: Time) {
        if let Some(cutting) = self.cutter.cutting.take_if(|cutting| cutting.is_waiting) {
            self.continue_snapshot(now, cutting);
        }
    }

    /// The log waits for the room that a new snapshot makes. So the snapshot does not wait for the log.
    pub(crate) fn cut_for_room(&mut self, now: Time) {
        if self.cutter.cutting.is_none() && self.can_cut_newer() {
            self.begin_snapshot(Vec::new());
        }
        let used = self.room_used();
        if let Some(cutting) = &mut self.cutter.cutting {
            cutting.hurry_from(used);
        }
        self.resume_snapshot(now);
    }

    fn continue_snapshot(&mut self, now: Time, mut cutting: Cutting) {
        let bytes_max = self.options.snapshot_chunk_bytes;
        let ticket = self.cutter.next_ticket();
        cutting.ticket = ticket;
        cutting.is_waiting = false;
        self.hurry(&mut cutting);
        let sync_after_bytes = cutting.sync_after_bytes(self.cutter.lost);
        let file = cutting.draft();
        let ops = match self.keyspaces.next_chunk(&mut cutting.cursor, bytes_max) {
            Ok(Some(chunk)) => {
                cutting.chunks += 1;
                let mut ops = vec![cutting.write(FrameKind::SnapshotChunk, &chunk)];
                if cutting.frames.len() - cutting.synced >= sync_after_bytes {
                    cutting.synced = cutting.frames.len();
                    ops.push(DiskOp::Sync { file });
                }
                ops
            }
            Ok(None) => {
                self.keyspaces.end_snapshot(&cutting.cursor);
                self.schedule_trim(now);
                cutting.is_last = true;
                let digest = cutting.cursor.digest();
                let trailer = SnapshotTrailer { chunks: cutting.chunks, digest };
                let to = FileName::Snapshot(cutting.header.position.index);
                let write = cutting.write(FrameKind::SnapshotTrailer, &encode_to_vec(&trailer));
                // The others were synced when they were full, by earlier jobs of this lane.
                let growing = Records::growing(&cutting.records).map(RecordFile::name);
                let mut ops = vec![write, DiskOp::Sync { file }];
                ops.extend(syncs(growing));
                ops.extend([DiskOp::Rename { from: file, to }, DiskOp::SyncDirectory]);
                ops
            }
            // The keyspaces let go of the pinned state rather than hold too much memory for it.
            // What has grown before the cut counts again: if it was due, the next begins at once.
            Err(SnapshotLost) => {
                self.cutter.lost = self.cutter.lost.saturating_add(1);
                self.cutter.grown = self.cutter.grown.saturating_add(cutting.grown_before);
                self.schedule_trim(now);
                self.warn(Warning::Overtaken);
                return self.drop_cut(cutting);
            }
        };
        self.cutter.cutting = Some(cutting);
        self.send_snapshot_job(ticket, ops);
    }

    /// Ends the cut under way, if any, because the state it is cut from has been replaced.
    pub(crate) fn abandon_cut(&mut self) {
        if let Some(cutting) = self.cutter.cutting.take() {
            if cutting.is_last {
                // Its file may have its name by now, or will; it is older than what replaced it.
                self.cutter.remove_later(cutting.header.position.index);
                return self.refuse_cut(cutting.tokens);
            }
            self.drop_cut(cutting);
        }
    }

    fn drop_cut(&mut self, cutting: Cutting) {
        self.remove_unfinished(cutting.draft(), None);
        self.refuse_cut(cutting.tokens);
    }

    /// Ends the cut under way because it can't be stored; answers who waits for it.
    pub(crate) fn give_up_cut(&mut self, now: Time) -> Vec<Token> {
        let cutting = self.cutter.cutting.take().expect("a job of it has failed");
        self.keyspaces.end_snapshot(&cutting.cursor);
        self.schedule_trim(now);
        self.cutter.grown = self.cutter.grown.saturating_add(cutting.grown_before);
        let index = cutting.header.position.index;
        let is_new = self.cutter.kept(index).is_none();
        let name = (cutting.is_last && is_new).then_some(FileName::Snapshot(index));
        self.remove_unfinished(cutting.draft(), name);
        cutting.tokens
    }

    fn refuse_cut(&mut self, tokens: Vec<Token>) {
        for token in tokens {
            self.reply(token, Err(Error::Busy));
        }
    }

    fn end_snapshot(&mut self, now: Time, cutting: Cutting) {
        self.cutter.lost = 0;
        self.setbacks.end();
        let position = cutting.header.position;
        let (index, term) = (position.index, position.term);
        let file = cutting.frames.into_file(cutting.header, cutting.records);
        self.wal.append(Record::SnapshotMarker { index, term });
        for token in &cutting.tokens {
            self.reply(*token, Ok(Answer::Snapshot { index }));
        }
        let snapshot = file.meta.clone();
        self.cutter.keep(Kept::new(index, Some(file)));
        self.raft.take(now, synod_raft::Input::SnapshotCut { snapshot });
        self.remove_old_files(now);
    }

    /// Removes snapshots and segments that nobody needs any more.
    pub(crate) fn remove_old_files(&mut self, now: Time) {
        let mut ops = self.cutter.remove_old(now);
        if let Some(index) = self.cutter.log_needed_after() {
            ops.extend(self.wal.remove_until(index));
        }
        self.send_removal(ops);
        self.remove_retired();
    }

    fn begin_wanted_snapshot(&mut self) {
        for token in mem::take(&mut self.cutter.wanted) {
            self.on_snapshot(token);
        }
    }

    pub(crate) fn send_snapshot_job(&mut self, ticket: Ticket, ops: Vec<DiskOp>) {
        self.outputs.push(Output::Disk(DiskJob { lane: Lane::Snapshot, ticket, ops }));
    }
}
