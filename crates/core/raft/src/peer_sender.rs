//! What a leader sends to one follower, by what it knows of that follower's log.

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
    /// The leader's newest round.
    pub(crate) round: u64,
    pub(crate) journal: &'a RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl PeerSender<'_> {
    /// Sends entries, a probe, the news of a commit, or the beginning of a snapshot.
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

    /// A sign of life that any log at or behind `matched` accepts at once, whatever its disk is
    /// busy with: so rounds are confirmed fast.
    pub(crate) fn heartbeat(&mut self) {
        let FollowerProgress { matched, sent_commit, .. } = *self.progress;
        self.progress.sent_commit = sent_commit.max(self.journal.commit().min(matched));
        let prev = self.journal.log().position_of(matched).unwrap_or(LogPosition::ZERO);
        let in_flight = self.progress.in_flight_bytes();
        self.progress.pacer.start_sample(self.round, in_flight, self.context.now);
        self.send_entries(prev, Vec::new());
    }

    /// Asks whether overdue entries have come, or takes up a snapshot that stands still.
    pub(crate) fn check_for_loss(&mut self) {
        if self.progress.is_overdue(self.context.now, self.context.reply_timeout()) {
            mark!(RaftLossSuspected);
            // If what to ask about is gone, so is what may have to be sent again: the flush begins a
            // snapshot.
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

    /// Followers apply what they know to be committed, so watchers there should not wait for the
    /// next heartbeat. While entries are on their way to be committed, more will be said soon: by
    /// the message with the next entries, or here once the last of them is.
    fn notify_commit(&mut self) {
        let last = self.journal.last();
        if self.progress.sent_commit < last.index && self.journal.commit() == last.index {
            self.progress.sent_commit = last.index;
            self.context.send(self.journal, self.to, MessageBody::Committed { last });
        }
    }

    /// Begins with the newest snapshot, or waits for one that reaches what is in memory.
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
        let (commit, shared) = (self.journal.commit(), self.journal.fully_replicated());
        let body = MessageBody::AppendEntries {
            prev,
            entries,
            commit,
            fully_replicated: shared,
            round: self.round,
        };
        self.context.send(self.journal, self.to, body);
    }

    /// The entries of one message, and their bytes.
    fn next_entries(&self) -> (Vec<LogEntry>, usize) {
        let log = self.journal.log();
        let limit = self.context.options.append_bytes_max;
        let bytes_max = self.progress.pacer.message_bytes(self.progress.in_flight_bytes(), limit);
        log.copy(self.progress.next, log.last().index, bytes_max)
    }

    /// The position before the next entry, unless it is gone.
    fn prev_position(&self) -> Option<LogPosition> {
        let before = LogIndex::new(self.progress.next.get() - 1);
        self.journal.log().position_of(before)
    }
}
