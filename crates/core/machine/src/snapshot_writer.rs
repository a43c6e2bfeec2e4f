//! Cutting snapshots: the state at one entry, written in chunks while later entries apply.
//!
//! The keyspaces pin their state; each step encodes one chunk of it and waits for the disk, so that
//! nobody waits long behind a snapshot. The file is made under a draft name and renamed when all
//! of it is durable. Every member cuts its own; what it hands to others are these files.

use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use synod_base::{ClusterId, LogIndex, LogPosition, Ticket, Time, encode_to_vec};
use synod_keyspace::{SnapshotAbortedError, SnapshotCursor};
use synod_wal::{DiskOp, FileName, FrameKind};

use crate::notice::MachineNotice;
use crate::options::MachineOptions;
use crate::outbox::MachineOutbox;
use crate::output::{Error, MachineResponse};
use crate::pace::{SnapshotPace, headroom_used};
use crate::records::{RecordFile, RecordStore, sync_ops};
use crate::request::RequestToken;
use crate::retained::{RetainedSnapshot, RetainedSnapshots};
use crate::snapshot::{FrameTracker, SnapshotHeader, SnapshotTrailer};
use crate::state::MachineState;
use crate::trim::HistoryTrimmer;
use crate::warning::MachineWarning;

/// The snapshot being cut, and what makes the next one due.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    /// Bytes of entries since the last cut began that came to something.
    log_growth: u64,
    active: Option<SnapshotInProgress>,
    /// So many cuts in a row took too long for what was written meanwhile.
    aborts: u32,
    /// Who asked for a snapshot while none could be cut.
    queued: Vec<RequestToken>,
}

#[derive(Debug)]
struct SnapshotInProgress {
    header: SnapshotHeader,
    /// The files of records as they were then.
    records: Vec<RecordFile>,
    cursor: SnapshotCursor,
    chunks: u64,
    frames: FrameTracker,
    pace: SnapshotPace,
    /// Bytes of entries before it began, since the last that came to something.
    prior_log_growth: u64,
    /// How far it is synced.
    synced: u64,
    /// The job on its way.
    ticket: Ticket,
    /// That job is done, and the next waits for the log.
    is_waiting: bool,
    /// Whether that job is the last.
    is_last: bool,
    /// Who waits for it.
    tokens: Vec<RequestToken>,
}

impl SnapshotWriter {
    /// The log holds `grown` bytes of entries behind the newest snapshot.
    pub(crate) fn new(log_growth: u64) -> Self {
        Self { log_growth, active: None, aborts: 0, queued: Vec::new() }
    }

    /// The log has grown by an entry of this many bytes.
    pub(crate) fn on_append(&mut self, bytes: usize) {
        self.log_growth = self.log_growth.saturating_add(bytes as u64);
    }

    /// Whether the job is one of the cut under way.
    pub(crate) fn owns_job(&self, ticket: Ticket) -> bool {
        self.active.as_ref().is_some_and(|snapshot| snapshot.ticket == ticket)
    }

    /// Ends the cut for good; answers who waits for a snapshot.
    pub(crate) fn drain(&mut self) -> Vec<RequestToken> {
        let mut tokens = self.active.take().map(|snapshot| snapshot.tokens).unwrap_or_default();
        tokens.append(&mut self.queued);
        tokens
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Whether the log has grown enough. A large state is not written again for every little that is written to it.
    pub(crate) fn is_due(&self, options: &MachineOptions, retained: &RetainedSnapshots) -> bool {
        self.log_growth >= options.snapshot_after_bytes.max(2 * retained.newest_len())
    }

    /// A snapshot is due however little the log has grown.
    pub(crate) fn make_due(&mut self) {
        self.log_growth = u64::MAX;
    }

    /// Whether a snapshot of this state can begin.
    ///
    /// A member that was added later has entries before the first of them tells it who the members
    /// are. A snapshot then would say that there are none, and nobody could take it.
    pub(crate) fn can_start(&self, state: &MachineState) -> bool {
        self.active.is_none()
            && state.applied.index > LogIndex::ZERO
            && !state.records.is_stalled()
            && !state.membership.voters().is_empty()
    }

    /// The files of records that the cut under way names.
    pub(crate) fn records_needed(&self) -> &[RecordFile] {
        self.active.as_ref().map_or(&[], |snapshot| &snapshot.records)
    }

    /// What is left of the `usual` bytes that may wait to become durable.
    pub(crate) fn pending_bytes_max(&self, usual: usize) -> usize {
        self.active.as_ref().map_or(usual, |snapshot| snapshot.pace.pending_bytes_max(usual))
    }
}

impl SnapshotInProgress {
    fn draft(&self) -> FileName {
        FileName::SnapshotDraft(self.header.position.index)
    }

    /// A write of one frame at the end.
    fn write(&mut self, kind: FrameKind, payload: &[u8]) -> DiskOp {
        let (offset, bytes) = self.header.encode_frame(&mut self.frames, kind, payload);
        DiskOp::Write { file: self.draft(), offset, bytes }
    }
}

pub(crate) struct SnapshotWriteContext<'a, M> {
    pub(crate) writer: &'a mut SnapshotWriter,
    pub(crate) options: &'a MachineOptions,
    pub(crate) cluster: ClusterId,
    pub(crate) state: &'a mut MachineState,
    pub(crate) retained: &'a mut RetainedSnapshots,
    pub(crate) trimmer: &'a mut HistoryTrimmer,
    pub(crate) out: &'a mut MachineOutbox<M>,
}

impl<M> SnapshotWriteContext<'_, M> {
    /// Somebody wants a snapshot of the present state, or of a later one.
    pub(crate) fn on_request(&mut self, token: RequestToken, may_start: bool) {
        let index = self.state.applied.index;
        if let Some(snapshot) = &mut self.writer.active
            && snapshot.header.position.index == index
        {
            snapshot.tokens.push(token);
        } else if !may_start || !self.writer.can_start(self.state) {
            self.writer.queued.push(token);
        } else if self.retained.newest() == Some(index) {
            // One at this very entry is there already, and is as good.
            self.out.reply(token, Ok(MachineResponse::Snapshot { index }));
        } else {
            self.start(vec![token], None);
        }
    }

    /// Serves those who asked while no snapshot could be cut.
    pub(crate) fn start_queued(&mut self) {
        if !self.writer.queued.is_empty() && self.writer.can_start(self.state) {
            for token in mem::take(&mut self.writer.queued) {
                self.on_request(token, true);
            }
        }
    }

    /// With an annex, the snapshot is sealed.
    pub(crate) fn start(&mut self, tokens: Vec<RequestToken>, metadata: Option<&[u8]>) {
        let cursor = self.state.keyspaces.start_snapshot();
        let header = SnapshotHeader {
            cluster: self.cluster,
            group: self.options.group,
            position: LogPosition::new(self.state.applied.term, cursor.applied_index()),
            membership: self.state.membership.clone(),
        };
        let prior_log_growth = mem::take(&mut self.writer.log_growth);
        let ticket = self.out.next_ticket();
        let payload = encode_to_vec(&header);
        let mut snapshot = SnapshotInProgress {
            header,
            records: self.state.records.files(),
            cursor,
            chunks: 0,
            frames: FrameTracker::default(),
            // Rather too much: writers that are slowed would wait for all that comes after it at once.
            pace: SnapshotPace::new(self.state.keyspaces.snapshot_len() / 8 * 9),
            prior_log_growth,
            synced: 0,
            ticket,
            is_waiting: false,
            is_last: false,
            tokens,
        };
        let create = DiskOp::Create { file: snapshot.draft(), len: 0 };
        let mut ops = vec![create, snapshot.write(FrameKind::SnapshotHeader, &payload)];
        ops.extend(metadata.map(|metadata| snapshot.write(FrameKind::SnapshotMetadata, metadata)));
        if !snapshot.records.is_empty() {
            let payload = encode_to_vec(&snapshot.records);
            ops.push(snapshot.write(FrameKind::SnapshotRecords, &payload));
        }
        self.prioritize_if_needed(&mut snapshot);
        self.writer.active = Some(snapshot);
        self.out.send_job_as(ticket, ops);
    }

    /// A job of the snapshots' lane is done. Answers whether it was the last of a cut.
    pub(crate) fn on_durable(&mut self, now: Time, ticket: Ticket, is_log_idle: bool) -> bool {
        let Some(mut snapshot) = self.writer.active.take_if(|snapshot| snapshot.ticket == ticket)
        else {
            return false;
        };
        if snapshot.is_last {
            self.finish(snapshot);
            return true;
        }
        if snapshot.pace.is_prioritized() || is_log_idle {
            self.continue_snapshot(now, snapshot);
        } else {
            // While the log is busy each of its batches makes way for one chunk, so that a
            // snapshot takes a share of the disk and not as much as it can get.
            snapshot.is_waiting = true;
            self.writer.active = Some(snapshot);
        }
        false
    }

    /// A batch of the log is durable: the snapshot may go on.
    pub(crate) fn resume(&mut self, now: Time) {
        if let Some(snapshot) = self.writer.active.take_if(|snapshot| snapshot.is_waiting) {
            self.continue_snapshot(now, snapshot);
        }
    }

    /// The log waits for the room that a new snapshot makes. So the snapshot does not wait for the log.
    pub(crate) fn prioritize(&mut self, now: Time) {
        let used = self.headroom_used();
        if let Some(snapshot) = &mut self.writer.active {
            snapshot.pace.prioritize(used, snapshot.frames.len());
        }
        self.resume(now);
    }

    /// Whether the next batch of the log waits for the snapshot.
    pub(crate) fn throttles_log(&mut self) -> bool {
        let Some(snapshot) = &self.writer.active else { return false };
        if !snapshot.pace.is_prioritized() {
            return false;
        }
        let used = self.headroom_used();
        let snapshot = self.writer.active.as_mut().expect("it was looked at");
        let is_ahead = snapshot.pace.is_log_ahead(used, snapshot.frames.len());
        if is_ahead && snapshot.pace.mark_throttled() {
            self.out.warn(MachineWarning::WritesSlowed);
        }
        is_ahead
    }

    /// Hurries the cut if it follows a lost one, or has fallen behind.
    fn prioritize_if_needed(&self, snapshot: &mut SnapshotInProgress) {
        let (used, len) = (self.headroom_used(), snapshot.frames.len());
        if self.writer.aborts > 0 || snapshot.pace.is_behind(used, len) {
            snapshot.pace.prioritize(used, len);
        }
    }

    fn headroom_used(&self) -> u64 {
        let held = self.state.keyspaces.held_thousandths();
        headroom_used(self.writer.log_growth, self.options.pending_bytes_max, held)
    }

    fn continue_snapshot(&mut self, now: Time, mut snapshot: SnapshotInProgress) {
        let bytes_max = self.options.snapshot_chunk_bytes;
        let ticket = self.out.next_ticket();
        snapshot.ticket = ticket;
        snapshot.is_waiting = false;
        self.prioritize_if_needed(&mut snapshot);
        let sync_after_bytes = snapshot.pace.sync_after_bytes(self.writer.aborts);
        let file = snapshot.draft();
        let ops = match self.state.keyspaces.next_chunk(&mut snapshot.cursor, bytes_max) {
            Ok(Some(chunk)) => {
                snapshot.chunks += 1;
                let mut ops = vec![snapshot.write(FrameKind::SnapshotChunk, &chunk)];
                if snapshot.frames.len() - snapshot.synced >= sync_after_bytes {
                    snapshot.synced = snapshot.frames.len();
                    ops.push(DiskOp::Sync { file });
                }
                ops
            }
            Ok(None) => {
                self.state.keyspaces.end_snapshot(&snapshot.cursor);
                self.trimmer.schedule(now, &mut self.state.keyspaces);
                snapshot.is_last = true;
                let digest = snapshot.cursor.digest();
                let trailer = SnapshotTrailer { chunks: snapshot.chunks, digest };
                let to = FileName::Snapshot(snapshot.header.position.index);
                let write = snapshot.write(FrameKind::SnapshotTrailer, &encode_to_vec(&trailer));
                // The others were synced when they were full, by earlier jobs of this lane.
                let active_files =
                    RecordStore::active_files(&snapshot.records).map(RecordFile::name);
                let mut ops = vec![write, DiskOp::Sync { file }];
                ops.extend(sync_ops(active_files));
                ops.extend([DiskOp::Rename { from: file, to }, DiskOp::SyncDirectory]);
                ops
            }
            // The keyspaces let go of the pinned state rather than hold too much memory for it.
            // What has grown before the cut counts again: if it was due, the next begins at once.
            Err(SnapshotAbortedError) => {
                self.writer.aborts = self.writer.aborts.saturating_add(1);
                self.writer.log_growth =
                    self.writer.log_growth.saturating_add(snapshot.prior_log_growth);
                self.trimmer.schedule(now, &mut self.state.keyspaces);
                self.out.warn(MachineWarning::SnapshotAborted);
                return self.discard(snapshot);
            }
        };
        self.writer.active = Some(snapshot);
        self.out.send_job_as(ticket, ops);
    }

    /// Ends the cut under way, if any, because the state it is cut from has been replaced.
    pub(crate) fn abandon(&mut self) {
        if let Some(snapshot) = self.writer.active.take() {
            if snapshot.is_last {
                // Its file may have its name by now, or will; it is older than what replaced it.
                self.retained.remove_later(snapshot.header.position.index);
                return self.reject_requests(snapshot.tokens);
            }
            self.discard(snapshot);
        }
    }

    fn discard(&mut self, snapshot: SnapshotInProgress) {
        self.out.remove_unfinished(snapshot.draft(), None);
        self.reject_requests(snapshot.tokens);
    }

    /// Ends the cut under way because it can't be stored; answers who waits for it.
    pub(crate) fn abort(&mut self, now: Time) -> Vec<RequestToken> {
        let snapshot = self.writer.active.take().expect("a job of it has failed");
        self.state.keyspaces.end_snapshot(&snapshot.cursor);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
        self.writer.log_growth = self.writer.log_growth.saturating_add(snapshot.prior_log_growth);
        let index = snapshot.header.position.index;
        let name = self.retained.unused_name(index).filter(|_| snapshot.is_last);
        self.out.remove_unfinished(snapshot.draft(), name);
        snapshot.tokens
    }

    fn reject_requests(&mut self, tokens: Vec<RequestToken>) {
        for token in tokens {
            self.out.reply(token, Err(Error::Busy));
        }
    }

    fn finish(&mut self, snapshot: SnapshotInProgress) {
        self.writer.aborts = 0;
        let index = snapshot.header.position.index;
        let file = snapshot.frames.into_file(snapshot.header, snapshot.records);
        for token in snapshot.tokens {
            self.out.reply(token, Ok(MachineResponse::Snapshot { index }));
        }
        self.out.notify(MachineNotice::SnapshotWritten(file.meta.clone()));
        self.retained.insert(RetainedSnapshot::new(index, Some(file)));
    }
}
