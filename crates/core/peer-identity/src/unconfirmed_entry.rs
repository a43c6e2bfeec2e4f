//! Detects the loss of a committed entry that this member knows only from a watermark.
//!
//! If a majority of the voters rolls back together, it elects a leader that lacks committed
//! entries. Raft stops a member that has those entries. A member that also lacks them has nothing
//! to preserve, but may be the only one able to report the loss.

use synod_base::LogPosition;
use synod_raft::Raft;

/// A committed entry, known from a watermark, that the local log has yet to confirm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnconfirmedEntry(Option<LogPosition>);

impl UnconfirmedEntry {
    /// Tracks `position`. An entry of a later term never replaces the tracked one, because it may
    /// come from a leader that lacks the tracked entry.
    pub(crate) fn track(&mut self, position: LogPosition) {
        if self.0.is_none_or(|pending| pending.term == position.term && pending < position) {
            self.0 = Some(position);
        }
    }

    /// Returns the tracked entry, once, if the committed log contradicts it.
    pub(crate) fn take_if_lost(&mut self, raft: &Raft) -> Option<LogPosition> {
        let (pending, commit) = (self.0?, raft.status().commit);
        // An entry that is no longer in memory cannot be compared.
        let local_entry = raft.position_of(commit.min(pending.index));
        let is_lost = local_entry.is_some_and(|local_entry| {
            local_entry.term > pending.term
                || local_entry.index == pending.index && local_entry.term != pending.term
        });
        if is_lost || commit >= pending.index {
            self.0 = None;
        }
        is_lost.then_some(pending)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use synod_base::{HardState, LogIndex, MemberId, Membership, Term, Time};
    use synod_raft::{RaftOptions, RestoredState};

    use super::*;

    fn entry((term, index): (u64, u64)) -> LogPosition {
        LogPosition::new(Term::new(term), LogIndex::new(index))
    }

    fn raft_committed_up_to(last: LogPosition) -> Raft {
        let restored = RestoredState {
            id: MemberId::new(1),
            hard_state: HardState { term: last.term, vote: None },
            snapshot: None,
            membership: Membership::new([1, 2, 3].map(MemberId::new)),
            entries: Vec::new(),
            lost_up_to: LogPosition::ZERO,
        };
        Raft::open_at(Time::ZERO, RaftOptions::default(), 0, restored, last).0
    }

    #[test]
    fn detects_entry_overwritten_by_later_term() {
        for (committed, is_lost) in
            [((2, 10), false), ((2, 30), false), ((3, 31), false), ((3, 11), true), ((3, 30), true)]
        {
            let mut unconfirmed = UnconfirmedEntry::default();
            [(2, 20), (2, 30), (3, 50)]
                .into_iter()
                .for_each(|position| unconfirmed.track(entry(position)));
            let raft = raft_committed_up_to(entry(committed));
            assert_eq!(
                unconfirmed.take_if_lost(&raft),
                is_lost.then(|| entry((2, 30))),
                "{committed:?}"
            );
            assert_eq!(unconfirmed.take_if_lost(&raft), None);
        }
    }
}
