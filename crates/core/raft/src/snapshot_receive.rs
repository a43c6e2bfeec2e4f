//! Receives a snapshot (Raft §7).
//!
//! Chunks are accepted only in order, and each reply carries the number of bytes stored. Once the
//! file is complete, verified and durable, it replaces the log up to its position. If the log
//! contains the snapshot's last entry, later entries are kept, since they may have been
//! acknowledged. A snapshot of entries that are already committed locally has no effect.

use synod_base::{Bytes, LogPosition, MemberId, Term, Time, mark};

use crate::context::RaftContext;
use crate::journal::{RaftJournal, is_plausible};
use crate::{MessageBody, RaftOutput, SnapshotMeta};

/// The snapshot that is being received, if any.
#[derive(Debug)]
pub(crate) struct SnapshotReceiveState {
    incoming: Option<PartialSnapshot>,
    /// Chunks are ignored until this time, because they cannot be stored.
    paused_until: Time,
}

#[derive(Debug)]
struct PartialSnapshot {
    meta: SnapshotMeta,
    stored_bytes: u64,
}

/// Emits writes for incoming chunks and reports progress to the leader.
pub(crate) struct SnapshotChunkHandler<'a> {
    pub(crate) receive_state: &'a mut SnapshotReceiveState,
    pub(crate) leader: Option<MemberId>,
    pub(crate) journal: &'a RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl SnapshotReceiveState {
    pub(crate) const fn new() -> Self {
        Self { incoming: None, paused_until: Time::ZERO }
    }

    pub(crate) fn discard(&mut self) {
        self.incoming = None;
    }

    pub(crate) fn pause_until(&mut self, until: Time) {
        *self = Self { incoming: None, paused_until: until };
    }
}

impl SnapshotChunkHandler<'_> {
    /// Handles a [valid](is_valid_chunk) chunk from the leader.
    pub(crate) fn on_chunk(&mut self, snapshot: SnapshotMeta, offset: u64, bytes: Bytes) {
        let position = snapshot.position;
        if position.index <= self.journal.commit() {
            mark!(RaftSnapshotUnneeded);
            return self.send_done(position, snapshot.len);
        }
        // Send no reply while paused, so that the leader assumes a slow link and backs off.
        if self.context.now < self.receive_state.paused_until {
            return;
        }
        let incoming = match self.receive_state.incoming.take() {
            Some(incoming) if incoming.meta == snapshot => incoming,
            _ => PartialSnapshot { meta: snapshot, stored_bytes: 0 },
        };
        let incoming = self.receive_state.incoming.insert(incoming);
        if offset == incoming.stored_bytes && !bytes.is_empty() {
            incoming.stored_bytes += bytes.len() as u64;
            let snapshot = incoming.meta.clone();
            self.context.outputs.push(RaftOutput::WriteSnapshot { snapshot, offset, bytes });
        } else {
            mark!(RaftChunkOutOfOrder);
        }
        let stored_bytes = incoming.stored_bytes;
        self.send_progress(position, stored_bytes);
    }

    pub(crate) fn on_progress(&mut self, snapshot: LogPosition, stored_bytes: u64) {
        let is_current = |incoming: &&mut PartialSnapshot| incoming.meta.position == snapshot;
        let Some(incoming) = self.receive_state.incoming.as_mut().filter(is_current) else {
            return;
        };
        assert!(stored_bytes <= incoming.meta.len, "stored bytes exceed the snapshot size");
        incoming.stored_bytes = incoming.stored_bytes.max(stored_bytes);
        self.send_progress(snapshot, stored_bytes);
    }

    /// Returns the snapshot if it is the expected one, complete and intact.
    pub(crate) fn on_received(
        &mut self,
        snapshot: LogPosition,
        is_intact: bool,
    ) -> Option<SnapshotMeta> {
        let is_complete = |incoming: &mut PartialSnapshot| {
            incoming.meta.position == snapshot && incoming.stored_bytes == incoming.meta.len
        };
        let incoming = self.receive_state.incoming.take_if(is_complete)?;
        if !is_intact {
            mark!(RaftSnapshotDamaged);
            self.send_progress(snapshot, 0);
            return None;
        }
        Some(incoming.meta)
    }

    /// Reports the transfer as finished, once the log is durable up to the snapshot.
    pub(crate) fn send_done(&mut self, snapshot: LogPosition, len: u64) {
        let Some(leader) = self.leader else { return };
        let after = self.journal.entry_ticket(snapshot.index);
        let body = MessageBody::SnapshotResponse { snapshot, next: len, is_done: true };
        self.context.send_after(self.journal, leader, body, after);
    }

    fn send_progress(&mut self, snapshot: LogPosition, stored_bytes: u64) {
        let Some(leader) = self.leader else { return };
        let body = MessageBody::SnapshotResponse { snapshot, next: stored_bytes, is_done: false };
        self.context.send(self.journal, leader, body);
    }
}

/// Returns whether a leader of `term` could have this snapshot, and the chunk is within its bounds.
pub(crate) fn is_valid_chunk(meta: &SnapshotMeta, offset: u64, bytes: &Bytes, term: Term) -> bool {
    offset.checked_add(bytes.len() as u64).is_some_and(|end| end <= meta.len)
        && is_plausible(meta.position.index, 0)
        && meta.position > LogPosition::ZERO
        && meta.position.term <= term
        && meta.len > 0
        && !meta.membership.voters().is_empty()
}
