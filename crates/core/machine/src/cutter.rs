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

use crate::kept::{Kept, KeptSnapshots};
use crate::notice::Notice;
use crate::options::Options;
use crate::outbox::Outbox;
use crate::output::{Answer, Error};
use crate::pace::{Pace, room_used};
use crate::records::{RecordFile, Records, syncs};
use crate::request::Token;
use crate::snapshot::{Frames, SnapshotHeader, SnapshotTrailer};
use crate::state::State;
use crate::trim::Trimmer;
use crate::warning::Warning;

/// The snapshot being cut, and what makes the next one due.
#[derive(Debug)]
pub(crate) struct Cutter {
    /// Bytes of entries since the last cut began that came to something.
    grown: u64,
    cutting: Option<Cutting>,
    /// So many cuts in a row took too long for what was written meanwhile.
    lost: u32,
    /// Who asked for a snapshot while none could be cut.
    wanted: Vec<Token>,
}

#[derive(Debug)]
struct Cutting {
    header: SnapshotHeader,
    /// The files of records as they were then.
    records: Vec<RecordFile>,
    cursor: SnapshotCursor,
    chunks: u64,
    frames: Frames,
    pace: Pace,
    /// Bytes of entries before it began, since the last that came to something.
    grown_before: u64,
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
    /// The log holds `grown` bytes of entries behind the newest snapshot.
    pub(crate) fn new(grown: u64) -> Self {
        Self { grown, cutting: None, lost: 0, wanted: Vec::new() }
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
    pub(crate) fn drain(&mut self) -> Vec<Token> {
        let mut tokens = self.cutting.take().map(|cutting| cutting.tokens).unwrap_or_default();
        tokens.append(&mut self.wanted);
        tokens
    }

    pub(crate) fn is_cutting(&self) -> bool {
        self.cutting.is_some()
    }

    /// Whether the log has grown enough. A large state is not written again for every little that is written to it.
    pub(crate) fn is_due(&self, options: &Options, kept: &KeptSnapshots) -> bool {
        self.grown >= options.snapshot_after_bytes.max(2 * kept.newest_len())
    }

    /// A snapshot is due however little the log has grown.
    pub(crate) fn make_due(&mut self) {
        self.grown = u64::MAX;
    }

    /// Whether a snapshot of this state can begin.
    ///
    /// A member that was added later has entries before the first of them tells it who the members
    /// are. A snapshot then would say that there are none, and nobody could take it.
    pub(crate) fn can_begin(&self, state: &State) -> bool {
        self.cutting.is_none()
            && state.applied.index > LogIndex::ZERO
            && !state.records.is_stalled()
            && !state.membership.voters().is_empty()
    }

    /// The files of records that the cut under way names.
    pub(crate) fn records_needed(&self) -> &[RecordFile] {
        self.cutting.as_ref().map_or(&[], |cutting| &cutting.records)
    }

    /// What is left of the `usual` bytes that may wait to become durable.
    pub(crate) fn pending_bytes_max(&self, usual: usize) -> usize {
        self.cutting.as_ref().map_or(usual, |cutting| cutting.pace.pending_bytes_max(usual))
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

pub(crate) struct Cut<'a, M> {
    pub(crate) cutter: &'a mut Cutter,
    pub(crate) options: &'a Options,
    pub(crate) cluster: ClusterId,
    pub(crate) state: &'a mut State,
    pub(crate) kept: &'a mut KeptSnapshots,
    pub(crate) trimmer: &'a mut Trimmer,
    pub(crate) out: &'a mut Outbox<M>,
}

impl<M> Cut<'_, M> {
    /// Somebody wants a snapshot of the present state, or of a later one.
    pub(crate) fn on_request(&mut self, token: Token, may_begin: bool) {
        let index = self.state.applied.index;
        if let Some(cutting) = &mut self.cutter.cutting
            && cutting.header.position.index == index
        {
            cutting.tokens.push(token);
        } else if !may_begin || !self.cutter.can_begin(self.state) {
            self.cutter.wanted.push(token);
        } else if self.kept.newest() == Some(index) {
            // One at this very entry is there already, and is as good.
            self.out.reply(token, Ok(Answer::Snapshot { index }));
        } else {
            self.begin(vec![token], None);
        }
    }

    /// Serves those who asked while no snapshot could be cut.
    pub(crate) fn begin_wanted(&mut self) {
        if !self.cutter.wanted.is_empty() && self.cutter.can_begin(self.state) {
            for token in mem::take(&mut self.cutter.wanted) {
                self.on_request(token, true);
            }
        }
    }

    /// With an annex, the snapshot is sealed.
    pub(crate) fn begin(&mut self, tokens: Vec<Token>, annex: Option<&[u8]>) {
        let cursor = self.state.keyspaces.start_snapshot();
        let header = SnapshotHeader {
            cluster: self.cluster,
            group: self.options.group,
            position: LogPosition::new(self.state.applied.term, cursor.applied_index()),
            membership: self.state.membership.clone(),
        };
        let grown_before = mem::take(&mut self.cutter.grown);
        let ticket = self.out.next_ticket();
        let payload = encode_to_vec(&header);
        let mut cutting = Cutting {
            header,
            records: self.state.records.files(),
            cursor,
            chunks: 0,
            frames: Frames::default(),
            // Rather too much: writers that are slowed would wait for all that comes after it at once.
            pace: Pace::new(self.state.keyspaces.snapshot_len() / 8 * 9),
            grown_before,
            synced: 0,
            ticket,
            is_waiting: false,
            is_last: false,
            tokens,
        };
        let create = DiskOp::Create { file: cutting.draft(), len: 0 };
        let mut ops = vec![create, cutting.write(FrameKind::SnapshotHeader, &payload)];
        ops.extend(annex.map(|annex| cutting.write(FrameKind::SnapshotAnnex, annex)));
        if !cutting.records.is_empty() {
            let payload = encode_to_vec(&cutting.records);
            ops.push(cutting.write(FrameKind::SnapshotRecords, &payload));
        }
        self.hurry(&mut cutting);
        self.cutter.cutting = Some(cutting);
        self.out.send_job_as(ticket, ops);
    }

    /// A job of the snapshots' lane is done. Answers whether it was the last of a cut.
    pub(crate) fn on_durable(&mut self, now: Time, ticket: Ticket, is_log_idle: bool) -> bool {
        let Some(mut cutting) = self.cutter.cutting.take_if(|cutting| cutting.ticket == ticket)
        else {
            return false;
        };
        if cutting.is_last {
            self.end(cutting);
            return true;
        }
        if cutting.pace.is_hurried() || is_log_idle {
            self.continue_snapshot(now, cutting);
        } else {
            // While the log is busy each of its batches makes way for one chunk, so that a
            // snapshot takes a share of the disk and not as much as it can get.
            cutting.is_waiting = true;
            self.cutter.cutting = Some(cutting);
        }
        false
    }

    /// A batch of the log is durable: the snapshot may go on.
    pub(crate) fn resume(&mut self, now: Time) {
        if let Some(cutting) = self.cutter.cutting.take_if(|cutting| cutting.is_waiting) {
            self.continue_snapshot(now, cutting);
        }
    }

    /// The log waits for the room that a new snapshot makes. So the snapshot does not wait for the log.
    pub(crate) fn hurry_for_room(&mut self, now: Time) {
        let used = self.room_used();
        if let Some(cutting) = &mut self.cutter.cutting {
            cutting.pace.hurry_from(used, cutting.frames.len());
        }
        self.resume(now);
    }

    /// Whether the next batch of the log waits for the snapshot.
    pub(crate) fn holds_log_back(&mut self) -> bool {
        let Some(cutting) = &self.cutter.cutting else { return false };
        if !cutting.pace.is_hurried() {
            return false;
        }
        let used = self.room_used();
        let cutting = self.cutter.cutting.as_mut().expect("it was looked at");
        let is_ahead = cutting.pace.is_log_ahead(used, cutting.frames.len());
        if is_ahead && cutting.pace.slow_writers() {
            self.out.warn(Warning::WritesSlowed);
        }
        is_ahead
    }

    /// Hurries the cut if it follows a lost one, or has fallen behind.
    fn hurry(&self, cutting: &mut Cutting) {
        let (used, len) = (self.room_used(), cutting.frames.len());
        if self.cutter.lost > 0 || cutting.pace.is_behind(used, len) {
            cutting.pace.hurry_from(used, len);
        }
    }

    fn room_used(&self) -> u64 {
        let held = self.state.keyspaces.held_thousandths();
        room_used(self.cutter.grown, self.options.pending_bytes_max, held)
    }

    fn continue_snapshot(&mut self, now: Time, mut cutting: Cutting) {
        let bytes_max = self.options.snapshot_chunk_bytes;
        let ticket = self.out.next_ticket();
        cutting.ticket = ticket;
        cutting.is_waiting = false;
        self.hurry(&mut cutting);
        let sync_after_bytes = cutting.pace.sync_after_bytes(self.cutter.lost);
        let file = cutting.draft();
        let ops = match self.state.keyspaces.next_chunk(&mut cutting.cursor, bytes_max) {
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
                self.state.keyspaces.end_snapshot(&cutting.cursor);
                self.trimmer.schedule(now, &mut self.state.keyspaces);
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
            Err(SnapshotAbortedError) => {
                self.cutter.lost = self.cutter.lost.saturating_add(1);
                self.cutter.grown = self.cutter.grown.saturating_add(cutting.grown_before);
                self.trimmer.schedule(now, &mut self.state.keyspaces);
                self.out.warn(Warning::Overtaken);
                return self.drop_cut(cutting);
            }
        };
        self.cutter.cutting = Some(cutting);
        self.out.send_job_as(ticket, ops);
    }

    /// Ends the cut under way, if any, because the state it is cut from has been replaced.
    pub(crate) fn abandon(&mut self) {
        if let Some(cutting) = self.cutter.cutting.take() {
            if cutting.is_last {
                // Its file may have its name by now, or will; it is older than what replaced it.
                self.kept.remove_later(cutting.header.position.index);
                return self.refuse_cut(cutting.tokens);
            }
            self.drop_cut(cutting);
        }
    }

    fn drop_cut(&mut self, cutting: Cutting) {
        self.out.remove_unfinished(cutting.draft(), None);
        self.refuse_cut(cutting.tokens);
    }

    /// Ends the cut under way because it can't be stored; answers who waits for it.
    pub(crate) fn give_up(&mut self, now: Time) -> Vec<Token> {
        let cutting = self.cutter.cutting.take().expect("a job of it has failed");
        self.state.keyspaces.end_snapshot(&cutting.cursor);
        self.trimmer.schedule(now, &mut self.state.keyspaces);
        self.cutter.grown = self.cutter.grown.saturating_add(cutting.grown_before);
        let index = cutting.header.position.index;
        let name = self.kept.unused_name(index).filter(|_| cutting.is_last);
        self.out.remove_unfinished(cutting.draft(), name);
        cutting.tokens
    }

    fn refuse_cut(&mut self, tokens: Vec<Token>) {
        for token in tokens {
            self.out.reply(token, Err(Error::Busy));
        }
    }

    fn end(&mut self, cutting: Cutting) {
        self.cutter.lost = 0;
        let index = cutting.header.position.index;
        let file = cutting.frames.into_file(cutting.header, cutting.records);
        for token in cutting.tokens {
            self.out.reply(token, Ok(Answer::Snapshot { index }));
        }
        self.out.notify(Notice::SnapshotCut(file.meta.clone()));
        self.kept.keep(Kept::new(index, Some(file)));
    }
}
