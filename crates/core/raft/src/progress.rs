//! What a leader knows of one member's log.
//!
//! A follower is *probed* with one message at a time until the place where its log leaves the
//! leader's is found; then entries are *replicated* to it, several messages at a time, bounded in
//! number and bytes; and it is sent a *snapshot* when the entries that it lacks are gone.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{LogIndex, MemberId, Time, mark};

use crate::pacer::Pacer;
use crate::snapshot_send::SnapshotSender;
use crate::{ProgressState, ProgressView, RaftOptions};

/// One member's log, as far as is known.
#[derive(Debug)]
pub(crate) struct FollowerProgress {
    /// The member has this entry and all before it, durably.
    pub(crate) matched: LogIndex,
    /// The next entry to send.
    pub(crate) next: LogIndex,
    /// The newest round that it answered.
    pub(crate) round: u64,
    /// The commit index that it was told.
    pub(crate) sent_commit: LogIndex,
    pub(crate) state: ReplicationState,
    /// It was sent a snapshot and has yet to catch up from there: the log behind this entry is kept
    /// for it, or it would need the next snapshot when it has this one.
    pub(crate) catch_up_from: Option<LogIndex>,
    /// When it was heard last.
    pub(crate) last_seen: Time,
    /// What the link to it bears. Heartbeats are timed, since their answers wait for no disk.
    pub(crate) pacer: Pacer,
}

/// How entries are sent to it.
#[derive(Debug)]
pub(crate) enum ReplicationState {
    /// One message at a time: whether the logs meet before `next` is not known.
    Probe {
        /// When the last one was sent, while its answer is awaited.
        sent_at: Option<Time>,
        /// The last one may be lost: the next carries no entries.
        is_retry: bool,
    },
    /// As fast as the window allows.
    Replicate(InFlightWindow),
    /// A snapshot first; `None` while there is none that helps.
    Snapshot(Option<SnapshotSender>),
}

/// Messages with entries that were not answered yet.
#[derive(Debug, Default)]
pub(crate) struct InFlightWindow {
    appends: VecDeque<InFlightAppend>,
    bytes: usize,
}

#[derive(Debug)]
struct InFlightAppend {
    last: LogIndex,
    bytes: usize,
    sent_at: Time,
}

impl InFlightWindow {
    fn can_send(&self, options: &RaftOptions) -> bool {
        self.appends.len() < options.in_flight_max.max(1)
            && (self.appends.is_empty() || self.bytes < options.in_flight_bytes_max)
    }

    fn push(&mut self, last: LogIndex, bytes: usize, sent_at: Time) {
        self.appends.push_back(InFlightAppend { last, bytes, sent_at });
        self.bytes += bytes;
    }

    fn release(&mut self, matched: LogIndex) {
        while self.appends.front().is_some_and(|append| append.last <= matched) {
            let append = self.appends.pop_front().expect("there is a first flight");
            self.bytes -= append.bytes.min(self.bytes);
        }
    }
}

impl FollowerProgress {
    /// A member of which nothing is known; its log is tried at `next`.
    pub(crate) fn new(next: LogIndex) -> Self {
        Self {
            matched: LogIndex::ZERO,
            next,
            round: 0,
            sent_commit: LogIndex::ZERO,
            state: ReplicationState::Probe { sent_at: None, is_retry: false },
            catch_up_from: None,
            last_seen: Time::ZERO,
            pacer: Pacer::NEW,
        }
    }

    pub(crate) const fn view(&self) -> ProgressView {
        let state = match self.state {
            ReplicationState::Probe { .. } => ProgressState::Probe,
            ReplicationState::Replicate(_) => ProgressState::Replicate,
            ReplicationState::Snapshot(_) => ProgressState::Snapshot,
        };
        ProgressView { matched: self.matched, next: self.next, state }
    }

    /// Whether it is replicated to, and its window has room for another message.
    pub(crate) fn can_send(&self, options: &RaftOptions) -> bool {
        matches!(&self.state, ReplicationState::Replicate(window) if window.can_send(options))
            && self.pacer.can_send(self.in_flight_bytes())
    }

    /// Bytes of entries or of a snapshot that are on their way to it.
    pub(crate) fn in_flight_bytes(&self) -> usize {
        match &self.state {
            ReplicationState::Replicate(window) => window.bytes,
            ReplicationState::Snapshot(Some(sender)) => sender.in_flight_bytes(),
            ReplicationState::Probe { .. } | ReplicationState::Snapshot(None) => 0,
        }
    }

    /// Tells the pace how long the messages took that an acknowledgement up to `last` answers.
    pub(crate) fn record_rtts(&mut self, last: LogIndex, now: Time, options: &RaftOptions) {
        let ReplicationState::Replicate(window) = &self.state else { return };
        for append in window.appends.iter().take_while(|append| append.last <= last) {
            self.pacer.on_delivered(append.bytes, now.since(append.sent_at), options);
        }
    }

    /// Entries up to `last` were replicated to it.
    pub(crate) fn on_sent(&mut self, last: LogIndex, bytes: usize, now: Time) {
        if let ReplicationState::Replicate(window) = &mut self.state {
            window.push(last, bytes, now);
        }
        self.next = last.next();
    }

    /// The member has everything up to `last`. Returns whether that is news.
    pub(crate) fn on_matched(&mut self, last: LogIndex) -> bool {
        let has_advanced = last > self.matched;
        if has_advanced {
            self.matched = last;
        }
        self.next = self.next.max(self.matched.next());
        self.catch_up_from = self.catch_up_from.map(|from| from.max(last));
        match &mut self.state {
            ReplicationState::Probe { .. } if last.next() >= self.next => self.replicate(),
            ReplicationState::Replicate(window) => window.release(last),
            ReplicationState::Snapshot(Some(sender)) if last >= sender.position().index => {
                mark!(RaftSnapshotOvertaken);
                self.next = self.matched.next();
                self.replicate();
            }
            ReplicationState::Probe { .. } | ReplicationState::Snapshot(_) => {}
        }
        has_advanced
    }

    /// The logs do not meet at `prev`; the member's may still match up to where `next` is.
    pub(crate) fn on_mismatch(&mut self, prev: LogIndex, next: LogIndex) {
        match &self.state {
            // A peer may name any number, so it is not counted on from.
            ReplicationState::Probe { .. } if prev.get() != self.next.get() - 1 => {
                mark!(RaftMismatchStale)
            }
            ReplicationState::Replicate(_) if prev <= self.matched => mark!(RaftMismatchStale),
            // It has lost what it acknowledged and does not know. Or the answer is an old one: then it
            // says again what it has.
            ReplicationState::Probe { .. } if prev == self.matched && prev > LogIndex::ZERO => {
                self.on_entries_lost(next);
            }
            ReplicationState::Probe { .. } | ReplicationState::Replicate(_) => {
                self.probe_at(next.max(self.matched.next()));
            }
            ReplicationState::Snapshot(_) => {}
        }
    }

    /// The member has lost entries: it may have nothing of what it acknowledged.
    pub(crate) fn on_entries_lost(&mut self, next: LogIndex) {
        mark!(RaftMatchForgotten);
        self.matched = LogIndex::ZERO;
        self.probe_at(next);
    }

    /// The member knows more to be committed than the leader has. The next probe carries entries, by which it
    /// can [tell](crate::Denial).
    pub(crate) fn on_ahead(&mut self, now: Time, reply_timeout: Duration) {
        if matches!(self.state, ReplicationState::Probe { sent_at: Some(sent_at), .. } if now.since(sent_at) >= reply_timeout)
        {
            self.probe_at(self.next);
        }
    }

    /// A message of this member came although a probe is unanswered: it may be lost.
    pub(crate) fn on_contact(&mut self, now: Time, reply_timeout: Duration) {
        self.last_seen = now;
        if let ReplicationState::Probe { sent_at: Some(sent_at), .. } = self.state
            && now.since(sent_at) >= reply_timeout
        {
            mark!(RaftProbeRetried);
            self.state = ReplicationState::Probe { sent_at: None, is_retry: true };
        }
    }

    /// Whether entries were sent so long ago that their loss should be found out.
    pub(crate) fn is_overdue(&self, now: Time, reply_timeout: Duration) -> bool {
        matches!(&self.state, ReplicationState::Replicate(window)
            if window.appends.front().is_some_and(|append| now.since(append.sent_at) >= reply_timeout))
    }

    /// Goes back to one message at a time.
    pub(crate) fn probe_at(&mut self, next: LogIndex) {
        self.next = next;
        self.state = ReplicationState::Probe { sent_at: None, is_retry: false };
    }

    fn replicate(&mut self) {
        self.state = ReplicationState::Replicate(InFlightWindow::default());
    }
}

/// The progress of every other member, ascending.
#[derive(Debug, Default)]
pub(crate) struct ProgressTable(Vec<(MemberId, FollowerProgress)>);

impl ProgressTable {
    pub(crate) fn get(&self, member: MemberId) -> Option<&FollowerProgress> {
        let index = self.0.binary_search_by_key(&member, |(id, _)| *id).ok()?;
        Some(&self.0[index].1)
    }

    pub(crate) fn get_mut(&mut self, member: MemberId) -> Option<&mut FollowerProgress> {
        let index = self.0.binary_search_by_key(&member, |(id, _)| *id).ok()?;
        Some(&mut self.0[index].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (MemberId, &FollowerProgress)> {
        self.0.iter().map(|(member, progress)| (*member, progress))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (MemberId, &mut FollowerProgress)> {
        self.0.iter_mut().map(|(member, progress)| (*member, progress))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps exactly these members; new ones are tried at `next`.
    pub(crate) fn reconcile(&mut self, members: impl Iterator<Item = MemberId>, next: LogIndex) {
        let mut before = core::mem::take(&mut self.0);
        for member in members {
            let known = before.binary_search_by_key(&member, |(id, _)| *id);
            let entry = known.map_or_else(
                |_| (member, FollowerProgress::new(next)),
                |index| before.remove(index),
            );
            self.0.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(index: u64) -> LogIndex {
        LogIndex::new(index)
    }

    #[test]
    fn window_limits_messages_and_bytes() {
        let options =
            RaftOptions { in_flight_max: 2, in_flight_bytes_max: 10, ..RaftOptions::default() };
        let mut window = InFlightWindow::default();
        window.push(index(1), 3, Time::ZERO);
        assert!(window.can_send(&options));
        window.push(index(2), 3, Time::ZERO);
        assert!(!window.can_send(&options), "two messages are under way");
        window.release(index(2));
        window.push(index(3), 30, Time::ZERO);
        assert!(!window.can_send(&options), "ten bytes are under way");
        window.release(index(3));
        assert!(window.can_send(&options));
    }

    #[test]
    fn ignores_reordered_replies() {
        let mut progress = FollowerProgress::new(index(1));
        assert!(progress.on_matched(index(5)));
        assert!(!progress.on_matched(index(3)));
        progress.on_mismatch(index(4), index(2));
        assert_eq!((progress.matched, progress.next), (index(5), index(6)));
        assert!(matches!(progress.state, ReplicationState::Replicate(_)));
    }

    #[test]
    fn probes_until_logs_match() {
        let mut progress = FollowerProgress::new(index(9));
        progress.on_mismatch(index(8), index(4));
        assert_eq!(progress.next, index(4));
        progress.on_mismatch(index(8), index(2));
        assert_eq!(progress.next, index(4), "the answer to an older probe says nothing");
        progress.on_mismatch(index(u64::MAX), index(2));
        assert_eq!(progress.next, index(4), "nor does one to no probe at all");
        progress.on_matched(index(2));
        assert!(
            matches!(progress.state, ReplicationState::Probe { .. }),
            "the probe asked about 3"
        );
        progress.on_matched(index(3));
        assert!(matches!(progress.state, ReplicationState::Replicate(_)));
    }

    #[test]
    fn mismatch_at_matched_index_resets_progress() {
        let mut progress = FollowerProgress::new(index(6));
        progress.on_matched(index(5));
        progress.probe_at(index(6));
        progress.on_mismatch(index(5), index(2));
        assert_eq!((progress.matched, progress.next), (index(0), index(2)));
        progress.on_mismatch(index(1), index(1));
        assert_eq!(progress.next, index(1), "the search goes on");
    }

    #[test]
    fn reconcile_keeps_existing_progress() {
        let ids = |numbers: &[u64]| numbers.iter().map(|id| MemberId::new(*id)).collect::<Vec<_>>();
        let mut table = ProgressTable::default();
        table.reconcile(ids(&[1, 3]).into_iter(), index(4));
        table.get_mut(MemberId::new(3)).expect("it was added").matched = index(2);
        table.reconcile(ids(&[2, 3]).into_iter(), index(9));
        assert_eq!(table.get(MemberId::new(3)).map(|progress| progress.matched), Some(index(2)));
        assert_eq!(table.get(MemberId::new(2)).map(|progress| progress.next), Some(index(9)));
        assert!(table.get(MemberId::new(1)).is_none());
    }
}
