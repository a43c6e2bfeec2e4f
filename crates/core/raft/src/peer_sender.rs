//! Sends entries, heartbeats and snapshots from the leader to one follower, based on the follower's
//! progress.

use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, MemberId, mark};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::progress::{FollowerProgress, ReplicationState};
use crate::snapshot_send::SnapshotSender;
use crate::{LogEntry, MessageBody, SnapshotMeta};

pub(crate) struct PeerSender<'a> {
    pub(crate) to: MemberId,
    pub(crate) progress: &'a mut FollowerProgress,
    /// The leader's latest heartbeat round.
    pub(crate) round: u64,
    pub(crate) journal: &'a RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl PeerSender<'_> {
    /// Sends entries, a probe or a commit notification, or advances a snapshot transfer.
    pub(crate) fn advance(&mut self) {
        match self.progress.state {
            ReplicationState::Probe { sent_at: None, is_retry } => self.probe(is_retry),
            ReplicationState::Replicate(_) => self.fill_window(),
            ReplicationState::Snapshot(None) => self.start_snapshot(),
            ReplicationState::Probe { sent_at: Some(_), .. }
            | ReplicationState::Snapshot(Some(_)) => {}
        }
        if let ReplicationState::Snapshot(Some(sender)) = &mut self.progress.state {
            sender.read_next_chunk(&self.progress.pacer, self.context);
        }
    }

    /// Sends a heartbeat at `matched`. The follower can accept it without waiting for its disk, so
    /// rounds are confirmed quickly.
    pub(crate) fn heartbeat(&mut self) {
        let FollowerProgress { matched, sent_commit, .. } = *self.progress;
        self.progress.sent_commit = sent_commit.max(self.journal.commit().min(matched));
        let prev = self.journal.log().position_of(matched).unwrap_or(LogPosition::ZERO);
        let in_flight = self.progress.in_flight_bytes();
        self.progress.pacer.start_sample(self.round, in_flight, self.context.now);
        self.send_entries(prev, Vec::new());
    }

    /// Probes for overdue entries, or resumes a stalled snapshot transfer.
    pub(crate) fn check_for_loss(&mut self) {
        if self.progress.is_overdue(self.context.now, self.context.reply_timeout()) {
            mark!(RaftLossSuspected);
            // If the previous position is compacted, so are the entries to resend, and the next
            // flush starts a snapshot transfer.
            match self.prev_position() {
                Some(prev) => self.send_entries(prev, Vec::new()),
                None => self.progress.probe_at(self.progress.next),
            }
        }
        if let ReplicationState::Snapshot(Some(sender)) = &mut self.progress.state {
            sender.resume_if_stalled(self.journal, self.context);
        }
    }

    fn probe(&mut self, is_retry: bool) {
        let Some(prev) = self.prev_position() else { return self.start_snapshot() };
        self.progress.state =
            ReplicationState::Probe { sent_at: Some(self.context.now), is_retry: false };
        let entries = if is_retry { Vec::new() } else { self.next_entries().0 };
        self.send_entries(prev, entries);
    }

    fn fill_window(&mut self) {
        while self.progress.next <= self.journal.last().index {
            if !self.progress.can_send(&self.context.options) {
                mark!(RaftWindowFull);
                return;
            }
            let Some(prev) = self.prev_position() else { return self.start_snapshot() };
            let (entries, bytes) = self.next_entries();
            let last = entries.last().expect("there is an entry to send").index();
            self.progress.on_sent(last, bytes, self.context.now);
            self.progress.sent_commit = self.journal.commit().min(last);
            self.send_entries(prev, entries);
        }
        self.progress.catch_up_from = None;
        self.notify_commit();
    }

    /// Notifies the follower once the whole log is committed, so that its watchers need not wait
    /// for the next heartbeat. While entries are uncommitted, the commit index follows soon anyway:
    /// with the next entries, or from here after the last one commits.
    fn notify_commit(&mut self) {
        let last = self.journal.last();
        if self.progress.sent_commit < last.index && self.journal.commit() == last.index {
            self.progress.sent_commit = last.index;
            self.context.send(self.journal, self.to, MessageBody::Committed { last });
        }
    }

    /// Starts sending the latest snapshot, or waits for one that leaves no gap before the in-memory
    /// log.
    fn start_snapshot(&mut self) {
        let is_usable =
            |meta: &&SnapshotMeta| meta.position.index >= self.journal.log().base().index;
        let Some(meta) = self.journal.snapshot().filter(is_usable) else {
            mark!(RaftSnapshotWanted);
            self.progress.state = ReplicationState::Snapshot(None);
            return;
        };
        mark!(RaftSnapshotSent);
        let sender = SnapshotSender::new(self.to, meta.clone(), self.context);
        self.progress.state = ReplicationState::Snapshot(Some(sender));
        self.progress.catch_up_from = Some(meta.position.index);
        self.progress.last_seen = self.context.now;
    }

    fn send_entries(&mut self, prev: LogPosition, entries: Vec<LogEntry>) {
        let (commit, fully_replicated) = (self.journal.commit(), self.journal.fully_replicated());
        let body = MessageBody::AppendEntries {
            prev,
            entries,
            commit,
            fully_replicated,
            round: self.round,
        };
        self.context.send(self.journal, self.to, body);
    }

    /// Returns the entries for the next message and their size in bytes.
    fn next_entries(&self) -> (Vec<LogEntry>, usize) {
        let log = self.journal.log();
        let limit = self.context.options.append_bytes_max;
        let bytes_max = self.progress.pacer.message_bytes(self.progress.in_flight_bytes(), limit);
        log.copy(self.progress.next, log.last().index, bytes_max)
    }

    /// Returns the position before the next entry, or `None` if it is compacted.
    fn prev_position(&self) -> Option<LogPosition> {
        let prev_index = LogIndex::new(self.progress.next.get() - 1);
        self.journal.log().position_of(prev_index)
    }
}
