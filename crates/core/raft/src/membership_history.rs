//! Tracks the memberships in the log.
//!
//! A membership takes effect as soon as its entry is appended (Raft §6), so truncating the entry
//! must revert it. Uncommitted memberships are therefore kept in a stack on top of the latest
//! committed one.

use alloc::vec::Vec;

use synod_base::LogIndex;

use crate::{EntryPayload, LogEntry, Membership};

/// The latest committed membership and the ones appended after it.
#[derive(Debug)]
pub(crate) struct MembershipHistory {
    committed: (LogIndex, Membership),
    uncommitted: Vec<(LogIndex, Membership)>,
}

impl MembershipHistory {
    pub(crate) const fn new(index: LogIndex, membership: Membership) -> Self {
        Self { committed: (index, membership), uncommitted: Vec::new() }
    }

    /// Returns the effective membership, which may be uncommitted.
    pub(crate) fn current(&self) -> &Membership {
        &self.newest().1
    }

    /// Returns the log index of the effective membership.
    pub(crate) fn current_index(&self) -> LogIndex {
        self.newest().0
    }

    /// Returns the latest membership known to be committed.
    pub(crate) const fn committed(&self) -> &Membership {
        &self.committed.1
    }

    pub(crate) fn on_append(&mut self, entry: &LogEntry) {
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.uncommitted.push((entry.index(), membership.clone()));
        }
    }

    /// Reverts the memberships at or after `from`.
    pub(crate) fn on_truncate(&mut self, from: LogIndex) {
        while self.uncommitted.last().is_some_and(|(index, _)| *index >= from) {
            self.uncommitted.pop();
        }
    }

    /// Commits the memberships up to `commit`.
    pub(crate) fn on_commit(&mut self, commit: LogIndex) {
        let count = self.uncommitted.partition_point(|(index, _)| *index <= commit);
        if let Some(newest) = self.uncommitted.drain(..count).next_back() {
            self.committed = newest;
        }
    }

    /// Replaces the memberships up to `index` with the snapshot's. Later ones remain only if
    /// `is_log_kept`.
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
