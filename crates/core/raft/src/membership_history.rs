//! The memberships along the log.
//!
//! A membership counts as soon as its entry is appended (Raft §6), so it goes when its entry is
//! truncated: the ones that may still go are kept in a stack above the newest committed one.

use alloc::vec::Vec;

use synod_base::LogIndex;

use crate::{EntryPayload, LogEntry, Membership};

/// The committed membership, and those appended behind it.
#[derive(Debug)]
pub(crate) struct MembershipHistory {
    committed: (LogIndex, Membership),
    uncommitted: Vec<(LogIndex, Membership)>,
}

impl MembershipHistory {
    pub(crate) const fn new(index: LogIndex, membership: Membership) -> Self {
        Self { committed: (index, membership), uncommitted: Vec::new() }
    }

    /// The membership that counts.
    pub(crate) fn current(&self) -> &Membership {
        &self.newest().1
    }

    /// Where the membership that counts was appended.
    pub(crate) fn current_index(&self) -> LogIndex {
        self.newest().0
    }

    /// The newest membership that is known to be committed.
    pub(crate) const fn committed(&self) -> &Membership {
        &self.committed.1
    }

    pub(crate) fn on_append(&mut self, entry: &LogEntry) {
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.uncommitted.push((entry.index(), membership.clone()));
        }
    }

    /// The log was truncated from this index on.
    pub(crate) fn on_truncate(&mut self, from: LogIndex) {
        while self.uncommitted.last().is_some_and(|(index, _)| *index >= from) {
            self.uncommitted.pop();
        }
    }

    /// Entries up to this index are committed.
    pub(crate) fn on_commit(&mut self, commit: LogIndex) {
        let count = self.uncommitted.partition_point(|(index, _)| *index <= commit);
        if let Some(newest) = self.uncommitted.drain(..count).next_back() {
            self.committed = newest;
        }
    }

    /// A snapshot replaces everything up to its index, and the log behind it unless it is kept.
    pub(crate) fn on_snapshot(
        &mut self,
        index: LogIndex,
        membership: Membership,
        is_log_kept: bool,
    ) {
        if is_log_kept {
            self.uncommitted.retain(|(entry_index, _)| *entry_index > index);
        } else {
            self.uncommitted.clear();
        }
        self.committed = (index, membership);
    }

    fn newest(&self) -> &(LogIndex, Membership) {
        self.uncommitted.last().unwrap_or(&self.committed)
    }
}

#[cfg(test)]
mod tests {
    use synod_base::{LogPosition, MemberId, Term};

    use super::*;

    fn sole_voter(member: u64) -> Membership {
        Membership::new([MemberId::new(member)])
    }

    fn entry(index: u64, member: u64) -> LogEntry {
        let position = LogPosition::new(Term::new(1), LogIndex::new(index));
        LogEntry { position, payload: EntryPayload::Membership(sole_voter(member)) }
    }

    #[test]
    fn truncation_restores_previous_membership() {
        let mut history = MembershipHistory::new(LogIndex::ZERO, sole_voter(1));
        history.on_append(&entry(3, 2));
        history.on_append(&entry(5, 3));
        assert_eq!(history.current(), &sole_voter(3));
        history.on_commit(LogIndex::new(4));
        assert_eq!(history.committed(), &sole_voter(2));
        history.on_truncate(LogIndex::new(5));
        assert_eq!(
            (history.current(), history.current_index()),
            (&sole_voter(2), LogIndex::new(3))
        );
    }

    #[test]
    fn snapshot_replaces_covered_memberships() {
        let mut history = MembershipHistory::new(LogIndex::ZERO, sole_voter(1));
        history.on_append(&entry(3, 2));
        history.on_append(&entry(8, 3));
        history.on_snapshot(LogIndex::new(5), sole_voter(4), true);
        assert_eq!(history.current(), &sole_voter(3));
        history.on_snapshot(LogIndex::new(6), sole_voter(5), false);
        assert_eq!(history.current(), &sole_voter(5));
    }
}
