//! What a leader sends to one follower, by what it knows of that follower's log.

use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, MemberId, mark};

use crate::context::Context;
use crate::journal::Journal;
use crate::progress::{Progress, State};
use crate::snapshot_send::SnapshotSend;
use crate::{Body, Entry, SnapshotMeta};

pub(crate) struct Feed<'a> {
    pub(crate) to: MemberId,
    pub(crate) progress: &'a mut Progress,
    /// The leader's newest round.
    pub(crate) round: u64,
    pub(crate) journal: &'a Journal,
    pub(crate) context: &'a mut Context,
}

impl Feed<'_> {
    /// Sends entries, a probe, the news of a commit, or the beginning of a snapshot.
    pub(crate) fn advance(&mut self) {
        match self.progress.state {
            State::Probe { sent: None, is_retry } => self.probe(is_retry),
            State::Replicate(_) => self.fill_window(),
            State::Snapshot(None) => self.start_snapshot(),
            State::Probe { sent: Some(_), .. } | State::Snapshot(Some(_)) => {}
        }
        if let State::Snapshot(Some(send)) = &mut self.progress.state {
            send.read_on(&self.progress.pace, self.context);
        }
    }

    /// A sign of life that any log at or behind `matched` accepts at once, whatever its disk is
    /// busy with: so rounds are confirmed fast.
    pub(crate) fn heartbeat(&mut self) {
        let Progress { matched, told_commit, .. } = *self.progress;
        self.progress.told_commit = told_commit.max(self.journal.commit().min(matched));
        let prev = self.journal.log().position_of(matched).unwrap_or(LogPosition::ZERO);
        let load = self.progress.load();
        self.progress.pace.time(self.round, load, self.context.now);
        self.send_entries(prev, Vec::new());
    }

    /// Asks whether overdue entries have come, or takes up a snapshot that stands still.
    pub(crate) fn look_for_loss(&mut self) {
        if self.progress.is_overdue(self.context.now, self.context.patience()) {
            mark!(RaftLossSuspected);
            // If what to ask about is gone, so is what may have to be sent again: the flush begins a
            // snapshot.
            match self.prev() {
                Some(prev) => self.send_entries(prev, Vec::new()),
                None => self.progress.probe_at(self.progress.next),
            }
        }
        if let State::Snapshot(Some(send)) = &mut self.progress.state {
            send.revive(self.journal, self.context);
        }
    }

    fn probe(&mut self, is_retry: bool) {
        let Some(prev) = self.prev() else { return self.start_snapshot() };
        self.progress.state = State::Probe { sent: Some(self.context.now), is_retry: false };
        let entries = if is_retry { Vec::new() } else { self.next_entries().0 };
        self.send_entries(prev, entries);
    }

    fn fill_window(&mut self) {
        while self.progress.next <= self.journal.last().index {
            if !self.progress.has_room(&self.context.options) {
                mark!(RaftWindowFull);
                return;
            }
            let Some(prev) = self.prev() else { return self.start_snapshot() };
            let (entries, bytes) = self.next_entries();
            let last = entries.last().expect("there is an entry to send").index();
            self.progress.on_sent(last, bytes, self.context.now);
            self.progress.told_commit = self.journal.commit().min(last);
            self.send_entries(prev, entries);
        }
        self.progress.catches_up_from = None;
        self.tell_commit();
    }

    /// Followers apply what they know to be committed, so watchers there should not wait for the
    /// next heartbeat. While entries are on their way to be committed, more will be said soon: by
    /// the message with the next entries, or here once the last of them is.
    fn tell_commit(&mut self) {
        let last = self.journal.last();
        if self.progress.told_commit < last.index && self.journal.commit() == last.index {
            self.progress.told_commit = last.index;
            self.context.send(self.journal, self.to, Body::Committed { last });
        }
    }

    /// Begins with the newest snapshot, or waits for one that reaches what is in memory.
    fn start_snapshot(&mut self) {
        let helps = |meta: &&SnapshotMeta| meta.position.index >= self.journal.log().front().index;
        let Some(meta) = self.journal.snapshot().filter(helps) else {
            mark!(RaftSnapshotWanted);
            self.progress.state = State::Snapshot(None);
            return;
        };
        mark!(RaftSnapshotSent);
        let send = SnapshotSend::new(self.to, meta.clone(), self.context);
        self.progress.state = State::Snapshot(Some(send));
        self.progress.catches_up_from = Some(meta.position.index);
        self.progress.heard = self.context.now;
    }

    fn send_entries(&mut self, prev: LogPosition, entries: Vec<Entry>) {
        let (commit, shared) = (self.journal.commit(), self.journal.shared());
        let body = Body::AppendEntries { prev, entries, commit, shared, round: self.round };
        self.context.send(self.journal, self.to, body);
    }

    /// The entries of one message, and their bytes.
    fn next_entries(&self) -> (Vec<Entry>, usize) {
        let log = self.journal.log();
        let most = self.context.options.append_bytes_max;
        let bytes_max = self.progress.pace.message_bytes(self.progress.load(), most);
        log.copy(self.progress.next, log.last().index, bytes_max)
    }

    /// The position before the next entry, unless it is gone.
    fn prev(&self) -> Option<LogPosition> {
        let before = LogIndex::new(self.progress.next.get() - 1);
        self.journal.log().position_of(before)
    }
}
