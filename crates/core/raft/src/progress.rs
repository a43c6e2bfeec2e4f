//! What a leader knows of one member's log.
//!
//! A follower is *probed* with one message at a time until the place where its log leaves the
//! leader's is found; then entries are *replicated* to it, several messages at a time, bounded in
//! number and bytes; and it is sent a *snapshot* when the entries that it lacks are gone.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{LogIndex, MemberId, Time, mark};

use crate::pace::Pace;
use crate::snapshot_send::SnapshotSend;
use crate::{Options, ProgressState, ProgressView};

/// One member's log, as far as is known.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The member has this entry and all before it, durably.
    pub(crate) matched: LogIndex,
    /// The next entry to send.
    pub(crate) next: LogIndex,
    /// The newest round that it answered.
    pub(crate) round: u64,
    /// The commit index that it was told.
    pub(crate) told_commit: LogIndex,
    pub(crate) state: State,
    /// It was sent a snapshot and has yet to catch up from there: the log behind this entry is kept
    /// for it, or it would need the next snapshot when it has this one.
    pub(crate) catches_up_from: Option<LogIndex>,
    /// When it was heard last.
    pub(crate) heard: Time,
    /// What the link to it bears. Heartbeats are timed, since their answers wait for no disk.
    pub(crate) pace: Pace,
}

/// How entries are sent to it.
#[derive(Debug)]
pub(crate) enum State {
    /// One message at a time: whether the logs meet before `next` is not known.
    Probe {
        /// When the last one was sent, while its answer is awaited.
        sent: Option<Time>,
        /// The last one may be lost: the next carries no entries.
        is_retry: bool,
    },
    /// As fast as the window allows.
    Replicate(Window),
    /// A snapshot first; `None` while there is none that helps.
    Snapshot(Option<SnapshotSend>),
}

/// Messages with entries that were not answered yet.
#[derive(Debug, Default)]
pub(crate) struct Window {
    flights: VecDeque<Flight>,
    bytes: usize,
}

#[derive(Debug)]
struct Flight {
    last: LogIndex,
    bytes: usize,
    sent: Time,
}

impl Window {
    fn has_room(&self, options: &Options) -> bool {
        self.flights.len() < options.in_flight_max.max(1)
            && (self.flights.is_empty() || self.bytes < options.in_flight_bytes_max)
    }

    fn push(&mut self, last: LogIndex, bytes: usize, sent: Time) {
        self.flights.push_back(Flight { last, bytes, sent });
        self.bytes += bytes;
    }

    fn release(&mut self, matched: LogIndex) {
        while self.flights.front().is_some_and(|flight| flight.last <= matched) {
            let flight = self.flights.pop_front().expect("there is a first flight");
            self.bytes -= flight.bytes.min(self.bytes);
        }
    }
}

impl Progress {
    /// A member of which nothing is known; its log is tried at `next`.
    pub(crate) fn new(next: LogIndex) -> Self {
        Self {
            matched: LogIndex::ZERO,
            next,
            round: 0,
            told_commit: LogIndex::ZERO,
            state: State::Probe { sent: None, is_retry: false },
            catches_up_from: None,
            heard: Time::ZERO,
            pace: Pace::NEW,
        }
    }

    pub(crate) const fn view(&self) -> ProgressView {
        let state = match self.state {
            State::Probe { .. } => ProgressState::Probe,
            State::Replicate(_) => ProgressState::Replicate,
            State::Snapshot(_) => ProgressState::Snapshot,
        };
        ProgressView { matched: self.matched, next: self.next, state }
    }

    /// Whether it is replicated to, and its window has room for another message.
    pub(crate) fn has_room(&self, options: &Options) -> bool {
        matches!(&self.state, State::Replicate(window) if window.has_room(options))
            && self.pace.has_room(self.load())
    }

    /// Bytes of entries or of a snapshot that are on their way to it.
    pub(crate) fn load(&self) -> usize {
        match &self.state {
            State::Replicate(window) => window.bytes,
            State::Snapshot(Some(send)) => send.load(),
            State::Probe { .. } | State::Snapshot(None) => 0,
        }
    }

    /// Tells the pace how long the messages took that an acknowledgement up to `last` answers.
    pub(crate) fn time_flights(&mut self, last: LogIndex, now: Time, options: &Options) {
        let State::Replicate(window) = &self.state else { return };
        for flight in window.flights.iter().take_while(|flight| flight.last <= last) {
            self.pace.on_carried(flight.bytes, now.since(flight.sent), options);
        }
    }

    /// Entries up to `last` were replicated to it.
    pub(crate) fn on_sent(&mut self, last: LogIndex, bytes: usize, now: Time) {
        if let State::Replicate(window) = &mut self.state {
            window.push(last, bytes, now);
        }
        self.next = last.next();
    }

    /// The member has everything up to `last`. Returns whether that is news.
    pub(crate) fn on_matched(&mut self, last: LogIndex) -> bool {
        let is_news = last > self.matched;
        if is_news {
            self.matched = last;
        }
        self.next = self.next.max(self.matched.next());
        self.catches_up_from = self.catches_up_from.map(|from| from.max(last));
        match &mut self.state {
            State::Probe { .. } if last.next() >= self.next => self.replicate(),
            State::Replicate(window) => window.release(last),
            State::Snapshot(Some(send)) if last >= send.position().index => {
                mark!(RaftSnapshotOvertaken);
                self.next = self.matched.next();
                self.replicate();
            }
            State::Probe { .. } | State::Snapshot(_) => {}
        }
        is_news
    }

    /// The logs do not meet at `prev`; the member's may still match up to where `next` is.
    pub(crate) fn on_mismatch(&mut self, prev: LogIndex, next: LogIndex) {
        match &self.state {
            // A peer may name any number, so it is not counted on from.
            State::Probe { .. } if prev.get() != self.next.get() - 1 => mark!(RaftMismatchStale),
            State::Replicate(_) if prev <= self.matched => mark!(RaftMismatchStale),
            // It has lost what it acknowledged and does not know. Or the answer is an old one: then it
            // says again what it has.
            State::Probe { .. } if prev == self.matched && prev > LogIndex::ZERO => {
                self.on_damage(next);
            }
            State::Probe { .. } | State::Replicate(_) => {
                self.probe_at(next.max(self.matched.next()));
            }
            State::Snapshot(_) => {}
        }
    }

    /// The member has lost entries: it may have nothing of what it acknowledged.
    pub(crate) fn on_damage(&mut self, next: LogIndex) {
        mark!(RaftMatchForgotten);
        self.matched = LogIndex::ZERO;
        self.probe_at(next);
    }

    /// The member knows more to be committed than the leader has. The next probe carries entries, by which it
    /// can [tell](crate::Denial).
    pub(crate) fn on_ahead(&mut self, now: Time, patience: Duration) {
        if matches!(self.state, State::Probe { sent: Some(sent), .. } if now.since(sent) >= patience)
        {
            self.probe_at(self.next);
        }
    }

    /// A message of this member came although a probe is unanswered: it may be lost.
    pub(crate) fn on_contact(&mut self, now: Time, patience: Duration) {
        self.heard = now;
        if let State::Probe { sent: Some(sent), .. } = self.state
            && now.since(sent) >= patience
        {
            mark!(RaftProbeRetried);
            self.state = State::Probe { sent: None, is_retry: true };
        }
    }

    /// Whether entries were sent so long ago that their loss should be found out.
    pub(crate) fn is_overdue(&self, now: Time, patience: Duration) -> bool {
        matches!(&self.state, State::Replicate(window)
            if window.flights.front().is_some_and(|flight| now.since(flight.sent) >= patience))
    }

    /// Goes back to one message at a time.
    pub(crate) fn probe_at(&mut self, next: LogIndex) {
        self.next = next;
        self.state = State::Probe { sent: None, is_retry: false };
    }

    fn replicate(&mut self) {
        self.state = State::Replicate(Window::default());
    }
}

/// The progress of every other member, ascending.
#[derive(Debug, Default)]
pub(crate) struct ProgressTable(Vec<(MemberId, Progress)>);

impl ProgressTable {
    pub(crate) fn get(&self, member: MemberId) -> Option<&Progress> {
        let at = self.0.binary_search_by_key(&member, |(id, _)| *id).ok()?;
        Some(&self.0[at].1)
    }

    pub(crate) fn get_mut(&mut self, member: MemberId) -> Option<&mut Progress> {
        let at = self.0.binary_search_by_key(&member, |(id, _)| *id).ok()?;
        Some(&mut self.0[at].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (MemberId, &Progress)> {
        self.0.iter().map(|(member, progress)| (*member, progress))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (MemberId, &mut Progress)> {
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
            let entry =
                known.map_or_else(|_| (member, Progress::new(next)), |at| before.remove(at));
            self.0.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> LogIndex {
        LogIndex::new(index)
    }

    #[test]
    fn a_window_is_bounded_in_messages_and_bytes_but_lets_one_through() {
        let options = Options { in_flight_max: 2, in_flight_bytes_max: 10, ..Options::default() };
        let mut window = Window::default();
        window.push(at(1), 3, Time::ZERO);
        assert!(window.has_room(&options));
        window.push(at(2), 3, Time::ZERO);
        assert!(!window.has_room(&options), "two messages are under way");
        window.release(at(2));
        window.push(at(3), 30, Time::ZERO);
        assert!(!window.has_room(&options), "ten bytes are under way");
        window.release(at(3));
        assert!(window.has_room(&options));
    }

    #[test]
    fn answers_out_of_order_never_take_progress_back() {
        let mut progress = Progress::new(at(1));
        assert!(progress.on_matched(at(5)));
        assert!(!progress.on_matched(at(3)));
        progress.on_mismatch(at(4), at(2));
        assert_eq!((progress.matched, progress.next), (at(5), at(6)));
        assert!(matches!(progress.state, State::Replicate(_)));
    }

    #[test]
    fn a_mismatch_leads_to_one_probe_and_its_match_to_replication() {
        let mut progress = Progress::new(at(9));
        progress.on_mismatch(at(8), at(4));
        assert_eq!(progress.next, at(4));
        progress.on_mismatch(at(8), at(2));
        assert_eq!(progress.next, at(4), "the answer to an older probe says nothing");
        progress.on_mismatch(at(u64::MAX), at(2));
        assert_eq!(progress.next, at(4), "nor does one to no probe at all");
        progress.on_matched(at(2));
        assert!(matches!(progress.state, State::Probe { .. }), "the probe asked about 3");
        progress.on_matched(at(3));
        assert!(matches!(progress.state, State::Replicate(_)));
    }

    #[test]
    fn a_member_that_denies_what_it_acknowledged_has_lost_it() {
        let mut progress = Progress::new(at(6));
        progress.on_matched(at(5));
        progress.probe_at(at(6));
        progress.on_mismatch(at(5), at(2));
        assert_eq!((progress.matched, progress.next), (at(0), at(2)));
        progress.on_mismatch(at(1), at(1));
        assert_eq!(progress.next, at(1), "the search goes on");
    }

    #[test]
    fn members_keep_their_progress_across_changes() {
        let ids = |numbers: &[u64]| numbers.iter().map(|id| MemberId::new(*id)).collect::<Vec<_>>();
        let mut table = ProgressTable::default();
        table.reconcile(ids(&[1, 3]).into_iter(), at(4));
        table.get_mut(MemberId::new(3)).expect("it was added").matched = at(2);
        table.reconcile(ids(&[2, 3]).into_iter(), at(9));
        assert_eq!(table.get(MemberId::new(3)).map(|progress| progress.matched), Some(at(2)));
        assert_eq!(table.get(MemberId::new(2)).map(|progress| progress.next), Some(at(9)));
        assert!(table.get(MemberId::new(1)).is_none());
    }
}
