//! The leader's view of each follower's log.
//!
//! The leader *probes* a follower with one message at a time until it finds where their logs
//! diverge. It then *replicates* entries with several messages in flight, limited in number and
//! size. If the entries that the follower needs are compacted, the leader sends a *snapshot*.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{LogIndex, MemberId, Time, mark};

use crate::pacer::Pacer;
use crate::snapshot_send::SnapshotSender;
use crate::{ProgressState, ProgressView, RaftOptions};

/// The replication progress of one follower.
#[derive(Debug)]
pub(crate) struct FollowerProgress {
    /// The last index that the follower has durably replicated.
    pub(crate) matched: LogIndex,
    /// The next entry to send.
    pub(crate) next: LogIndex,
    /// The latest heartbeat round that the follower acknowledged.
    pub(crate) round: u64,
    /// The commit index sent to the follower.
    pub(crate) sent_commit: LogIndex,
    pub(crate) state: ReplicationState,
    /// Set while the follower catches up from a snapshot. The leader retains the log after this
    /// index, or the follower would need another snapshot right after this one.
    pub(crate) catch_up_from: Option<LogIndex>,
    pub(crate) last_seen: Time,
    /// Limits the bytes in flight. It times heartbeats, since their replies do not wait for the
    /// disk.
    pub(crate) pacer: Pacer,
}

#[derive(Debug)]
pub(crate) enum ReplicationState {
    /// Sends one message at a time, until the logs are known to match before `next`.
    Probe {
        /// The send time of the outstanding probe, if any.
        sent_at: Option<Time>,
        /// Whether the last probe may be lost. A retry carries no entries.
        is_retry: bool,
    },
    /// Sends entries as fast as the window allows.
    Replicate(InFlightWindow),
    /// Sends a snapshot. `None` while no snapshot is recent enough.
    Snapshot(Option<SnapshotSender>),
}

/// Unacknowledged messages with entries.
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
            let append = self.appends.pop_front().expect("window is not empty");
            self.bytes -= append.bytes.min(self.bytes);
        }
    }
}

impl FollowerProgress {
    /// Starts probing a follower at `next`.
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

    /// Returns whether the state is `Replicate` and both the window and the pacer allow another
    /// message.
    pub(crate) fn can_send(&self, options: &RaftOptions) -> bool {
        matches!(&self.state, ReplicationState::Replicate(window) if window.can_send(options))
            && self.pacer.can_send(self.in_flight_bytes())
    }

    /// Returns the size of the unacknowledged entries or snapshot chunks.
    pub(crate) fn in_flight_bytes(&self) -> usize {
        match &self.state {
            ReplicationState::Replicate(window) => window.bytes,
            ReplicationState::Snapshot(Some(sender)) => sender.in_flight_bytes(),
            ReplicationState::Probe { .. } | ReplicationState::Snapshot(None) => 0,
        }
    }

    /// Reports the round-trip times of the messages up to `last` to the pacer.
    pub(crate) fn record_rtts(&mut self, last: LogIndex, now: Time, options: &RaftOptions) {
        let ReplicationState::Replicate(window) = &self.state else { return };
        for append in window.appends.iter().take_while(|append| append.last <= last) {
            self.pacer.on_delivered(append.bytes, now.since(append.sent_at), options);
        }
    }

    /// Records that entries up to `last` were sent.
    pub(crate) fn on_sent(&mut self, last: LogIndex, bytes: usize, now: Time) {
        if let ReplicationState::Replicate(window) = &mut self.state {
            window.push(last, bytes, now);
        }
        self.next = last.next();
    }

    /// Records that the follower has all entries up to `last`. Returns whether `matched` advanced.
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

    /// Handles a mismatch at `prev`. The logs may still match before `next`.
    pub(crate) fn on_mismatch(&mut self, prev: LogIndex, next: LogIndex) {
        match &self.state {
            // `prev` comes from the peer, so incrementing it could overflow.
            ReplicationState::Probe { .. } if prev.get() != self.next.get() - 1 => {
                mark!(RaftMismatchStale);
            }
            ReplicationState::Replicate(_) if prev <= self.matched => mark!(RaftMismatchStale),
            // Either the follower has lost acknowledged entries without noticing, or the reply is
            // stale. In the latter case, the next probe restores `matched`.
            ReplicationState::Probe { .. } if prev == self.matched && prev > LogIndex::ZERO => {
                self.on_entries_lost(next);
            }
            ReplicationState::Probe { .. } | ReplicationState::Replicate(_) => {
                self.probe_at(next.max(self.matched.next()));
            }
            ReplicationState::Snapshot(_) => {}
        }
    }

    /// Resets the progress, since the follower may have lost any entry that it acknowledged.
    pub(crate) fn on_entries_lost(&mut self, next: LogIndex) {
        mark!(RaftMatchForgotten);
        self.matched = LogIndex::ZERO;
        self.probe_at(next);
    }

    /// Handles a follower that has committed past the end of the leader's log. The next probe
    /// carries entries, so that the follower can detect the [conflict](crate::CommitConflict).
    pub(crate) fn on_follower_ahead(&mut self, now: Time, reply_timeout: Duration) {
        if matches!(self.state, ReplicationState::Probe { sent_at: Some(sent_at), .. } if now.since(sent_at) >= reply_timeout)
        {
            self.probe_at(self.next);
        }
    }

    /// Records a message from the follower, and retries a probe that has timed out.
    pub(crate) fn on_contact(&mut self, now: Time, reply_timeout: Duration) {
        self.last_seen = now;
        if let ReplicationState::Probe { sent_at: Some(sent_at), .. } = self.state
            && now.since(sent_at) >= reply_timeout
        {
            mark!(RaftProbeRetried);
            self.state = ReplicationState::Probe { sent_at: None, is_retry: true };
        }
    }

    /// Returns whether the oldest message in flight has timed out.
    pub(crate) fn is_overdue(&self, now: Time, reply_timeout: Duration) -> bool {
        matches!(&self.state, ReplicationState::Replicate(window)
            if window.appends.front().is_some_and(|append| now.since(append.sent_at) >= reply_timeout))
    }

    /// Switches to probing at `next`.
    pub(crate) fn probe_at(&mut self, next: LogIndex) {
        self.next = next;
        self.state = ReplicationState::Probe { sent_at: None, is_retry: false };
    }

    fn replicate(&mut self) {
        self.state = ReplicationState::Replicate(InFlightWindow::default());
    }
}

/// The progress of every other member, sorted by id.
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

    /// Keeps exactly `members`. New members are probed at `next`.
    pub(crate) fn reconcile(&mut self, members: impl Iterator<Item = MemberId>, next: LogIndex) {
        let mut old_table = core::mem::take(&mut self.0);
        for member in members {
            let old_index = old_table.binary_search_by_key(&member, |(id, _)| *id);
            let entry = old_index.map_or_else(
                |_| (member, FollowerProgress::new(next)),
                |index| old_table.remove(index),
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
        assert!(!window.can_send(&options), "two messages are in flight");
        window.release(index(2));
        window.push(index(3), 30, Time::ZERO);
        assert!(!window.can_send(&options), "ten bytes are in flight");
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
        assert_eq!(progress.next, index(4), "a reply to an older probe is ignored");
        progress.on_mismatch(index(u64::MAX), index(2));
        assert_eq!(progress.next, index(4), "an unsolicited reply is ignored");
        progress.on_matched(index(2));
        assert!(
            matches!(progress.state, ReplicationState::Probe { .. }),
            "the probe is for index 3"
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
        assert_eq!(progress.next, index(1), "probing continues");
    }

    #[test]
    fn reconcile_keeps_existing_progress() {
        let ids = |numbers: &[u64]| numbers.iter().map(|id| MemberId::new(*id)).collect::<Vec<_>>();
        let mut table = ProgressTable::default();
        table.reconcile(ids(&[1, 3]).into_iter(), index(4));
        table.get_mut(MemberId::new(3)).expect("member exists").matched = index(2);
        table.reconcile(ids(&[2, 3]).into_iter(), index(9));
        assert_eq!(table.get(MemberId::new(3)).map(|progress| progress.matched), Some(index(2)));
        assert_eq!(table.get(MemberId::new(2)).map(|progress| progress.next), Some(index(9)));
        assert!(table.get(MemberId::new(1)).is_none());
    }
}
