//! Writes a snapshot of the state at one entry, in chunks, while later entries apply.
//!
//! The keyspaces pin their state. Each step encodes one chunk and waits for the disk, so a snapshot
//! never delays requests for long. The file is written under a draft name and renamed once it is
//! durable. Every member writes its own snapshots, and sends these same files to other members.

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

/// Tracks the snapshot being written, and when the next one is due.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    /// Bytes of entries appended since the start of the last snapshot that did not fail.
    log_growth: u64,
    active: Option<SnapshotInProgress>,
    /// Number of consecutive snapshots that were aborted because writes outpaced them.
    aborts: u32,
    /// Snapshot requests that arrived while no snapshot could start.
    queued: Vec<RequestToken>,
}

#[derive(Debug)]
struct SnapshotInProgress {
    header: SnapshotHeader,
    /// The record files as of the snapshot's start.
    records: Vec<RecordFile>,
    cursor: SnapshotCursor,
    chunks: u64,
    frames: FrameTracker,
    pace: SnapshotPace,
    /// The writer's `log_growth` at the start, which is added back if the snapshot fails.
    prior_log_growth: u64,
    /// The length of the file at its last sync.
    synced_bytes: u64,
    /// The latest disk job.
    ticket: Ticket,
    /// Whether that job is done and the next one waits for the log.
    is_waiting: bool,
    /// Whether that job is the last.
    is_last: bool,
    /// The requests that wait for this snapshot.
    tokens: Vec<RequestToken>,
}

impl SnapshotWriter {
    /// `log_growth` is the size of the entries after the newest snapshot.
    pub(crate) fn new(log_growth: u64) -> Self {
        Self { log_growth, active: None, aborts: 0, queued: Vec::new() }
    }

    /// Records that an entry of `bytes` was appended.
    pub(crate) fn on_append(&mut self, bytes: usize) {
        self.log_growth = self.log_growth.saturating_add(bytes as u64);
    }

    /// Returns whether the job belongs to the snapshot in progress.
    pub(crate) fn owns_job(&self, ticket: Ticket) -> bool {
        self.active.as_ref().is_some_and(|snapshot| snapshot.ticket == ticket)
    }

    /// Drops the snapshot in progress, and returns all waiting requests.
    pub(crate) fn drain(&mut self) -> Vec<RequestToken> {
        let mut tokens = self.active.take().map(|snapshot| snapshot.tokens).unwrap_or_default();
        tokens.append(&mut self.queued);
        tokens
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Returns whether the log has grown enough for a snapshot. The threshold scales with the last
    /// snapshot's size, so a large state is not rewritten after every few writes.
    pub(crate) fn is_due(&self, options: &MachineOptions, retained: &RetainedSnapshots) -> bool {
        self.log_growth >= options.snapshot_after_bytes.max(2 * retained.newest_len())
    }

    /// Makes a snapshot due regardless of log growth.
    pub(crate) fn make_due(&mut self) {
        self.log_growth = u64::MAX;
    }

    /// Returns whether a snapshot of `state` can start.
    ///
    /// A newly added member applies some entries before it learns the membership. A snapshot from
    /// that time would list no members, and could not be installed.
    pub(crate) fn can_start(&self, state: &MachineState) -> bool {
        self.active.is_none()
            && state.applied.index > LogIndex::ZERO
            && !state.records.is_stalled()
            && !state.membership.voters().is_empty()
    }

    /// Returns the record files that the snapshot in progress references.
    pub(crate) fn records_needed(&self) -> &[RecordFile] {
        self.active.as_ref().map_or(&[], |snapshot| &snapshot.records)
    }

    /// Returns the limit on pending log bytes: `configured_max`, or less while writes are
    /// throttled.
    pub(crate) fn pending_bytes_max(&self, configured_max: usize) -> usize {
        self.active
            .as_ref()
            .map_or(configured_max, |snapshot| snapshot.pace.pending_bytes_max(configured_max))
    }
}

impl SnapshotInProgress {
    fn draft(&self) -> FileName {
        FileName::SnapshotDraft(self.header.position.index)
    }

    /// Returns the write that appends one frame.
    fn write(&mut self, kind: FrameKind, payload: &[u8]) -> DiskOp {
        let (offset, bytes) = self.header.encode_frame(&mut self.frames, kind, payload);
        DiskOp::Write { file: self.draft(), offset, bytes }
    }
}

/// The [`SnapshotWriter`], with the parts of the machine that it needs.
pub(crate) struct SnapshotWriteContext<'a, M> {
    pub(crate) writer: &'a mut SnapshotWriter,
    pub(crate) options: &'a MachineOptions,
    pub(crate) cluster: ClusterId,
    pub(crate) state: &'a mut MachineState,
    pub(crate) retained_snapshots: &'a mut RetainedSnapshots,
    pub(crate) trimmer: &'a mut HistoryTrimmer,
    pub(crate) out: &'a mut MachineOutbox<M>,
}

impl<M> SnapshotWriteContext<'_, M> {
    /// Handles a request for a snapshot of the current or a later state.
    pub(crate) fn on_request(&mut self, token: RequestToken, may_start: bool) {
        let index = self.state.applied.index;
        if let Some(snapshot) = &mut self.writer.active
            && snapshot.header.position.index == index
        {
            snapshot.tokens.push(token);
        } else if !may_start || !self.writer.can_start(self.state) {
            self.writer.queued.push(token);
        } else if self.retained_snapshots.newest() == Some(index) {
            // A snapshot at this entry already exists.
            self.out.reply(token, Ok(MachineResponse::Snapshot { index }));
        } else {
            self.start(vec![token], None);
        }
    }

    /// Handles the queued requests, if a snapshot can start now.
    pub(crate) fn start_queued(&mut self) {
        if !self.writer.queued.is_empty() && self.writer.can_start(self.state) {
            for token in mem::take(&mut self.writer.queued) {
                self.on_request(token, true);
            }
        }
    }

    /// Starts a snapshot, which is sealed if `metadata` is given.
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
            // Overestimate the length by an eighth. Throttled writes advance with the snapshot's
            // estimated progress, so they would stall if the file outgrew the estimate.
            pace: SnapshotPace::new(self.state.keyspaces.snapshot_len() / 8 * 9),
            prior_log_growth,
            synced_bytes: 0,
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
        self.out.send_job_with_ticket(ticket, ops);
    }

    /// Handles a finished job of the snapshot lane. Returns whether it completed a snapshot.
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
            // While the log is busy, write one chunk per log batch, to limit the snapshot's share
            // of the disk.
            snapshot.is_waiting = true;
            self.writer.active = Some(snapshot);
        }
        false
    }

    /// Resumes a waiting snapshot after a log batch has become durable.
    pub(crate) fn resume(&mut self, now: Time) {
        if let Some(snapshot) = self.writer.active.take_if(|snapshot| snapshot.is_waiting) {
            self.continue_snapshot(now, snapshot);
        }
    }

    /// Prioritizes the snapshot, because the log needs the disk space that it will free.
    pub(crate) fn prioritize(&mut self, now: Time) {
        let used = self.headroom_used();
        if let Some(snapshot) = &mut self.writer.active {
            snapshot.pace.prioritize(used, snapshot.frames.len());
        }
        self.resume(now);
    }

    /// Returns whether the next log batch must wait for the snapshot.
    pub(crate) fn throttles_log(&mut self) -> bool {
        let Some(snapshot) = &self.writer.active else { return false };
        if !snapshot.pace.is_prioritized() {
            return false;
        }
        let used = self.headroom_used();
        let snapshot = self.writer.active.as_mut().expect("checked above");
        let is_ahead = snapshot.pace.is_log_ahead(used, snapshot.frames.len());
        if is_ahead && snapshot.pace.mark_throttled() {
            self.out.warn(MachineWarning::WritesSlowed);
        }
        is_ahead
    }

    /// Prioritizes the snapshot if the previous one was aborted, or if it has fallen behind.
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
                if snapshot.frames.len() - snapshot.synced_bytes >= sync_after_bytes {
                    snapshot.synced_bytes = snapshot.frames.len();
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
                // Earlier jobs of this lane synced the other record files when they became full.
                let active_files =
                    RecordStore::active_files(&snapshot.records).map(RecordFile::name);
                let mut ops = vec![write, DiskOp::Sync { file }];
                ops.extend(sync_ops(active_files));
                ops.extend([DiskOp::Rename { from: file, to }, DiskOp::SyncDirectory]);
                ops
            }
            // The keyspaces released the pinned state because it held too much memory. Restore the
            // earlier log growth, so that a snapshot that was due restarts immediately.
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
        self.out.send_job_with_ticket(ticket, ops);
    }

    /// Abandons the snapshot in progress, if any, because the state was replaced.
    pub(crate) fn abandon(&mut self) {
        if let Some(snapshot) = self.writer.active.take() {
            if snapshot.is_last {
                // The file is or will be renamed, but it is older than the new state.
                self.retained_snapshots.remove_later(snapshot.header.position.index);
                return self.reject_requests(snapshot.tokens);
            }
            self.discard(snapshot);
        }
    }

    fn discard(&mut self, snapshot: SnapshotInProgress) {
        self.out.remove_unfinished(snapshot.draft(), None);
        self.reject_requests(snapshot.tokens);
    }

    /// Aborts the snapshot in progress after a disk failure, and returns the waiting requests.
    pub(crate) fn abort(&mut self, now: Time) -> Vec<RequestToken> {
        let snapshot = self.writer.active.take().expect("a snapshot is in progress");
        self.state.keyspaces.end_snapshot(&snapshot.cursor);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
        self.writer.log_growth = self.writer.log_growth.saturating_add(snapshot.prior_log_growth);
        let index = snapshot.header.position.index;
        let name = self.retained_snapshots.unused_name(index).filter(|_| snapshot.is_last);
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
        self.retained_snapshots.insert(RetainedSnapshot::new(index, Some(file)));
    }
}
