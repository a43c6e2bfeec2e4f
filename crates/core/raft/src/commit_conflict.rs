//! Detects a leader that lacks committed entries.
//!
//! Raft's election rules prevent this (§5.4), but they assume that disks keep their data. Voters
//! restored from an old copy of their disks can elect such a leader. A member that still has the
//! entries must keep them, since it may hold the only copy.

use synod_base::{LogIndex, LogPosition, MemberId};

use crate::journal::RaftJournal;

/// A conflict between the leader's log and entries that this member knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitConflict {
    pub leader: MemberId,
    /// The first entry that the leader is known to lack.
    pub first: LogIndex,
    /// Whether the leader is known to have all entries before `first`.
    pub has_earlier_entries: bool,
    /// The last entry that this member knows to be committed.
    pub last: LogIndex,
}

impl CommitConflict {
    /// Checks consecutive `positions` of the leader's log against the committed entries.
    pub(crate) fn find(
        journal: &RaftJournal,
        leader: MemberId,
        positions: impl IntoIterator<Item = LogPosition>,
    ) -> Option<Self> {
        let committed = journal.known_committed();
        let mut has_earlier_entries = false;
        for position in positions {
            // Terms never decrease along a log, so conflicts are detectable even for compacted
            // entries.
            if position.index > committed.index {
                let (first, last) = (committed.index, committed.index);
                let conflict = Self { leader, first, has_earlier_entries, last };
                return (position.term < committed.term).then_some(conflict);
            }
            let local = journal.log().position_of(position.index);
            if local.map_or(position.term > committed.term, |local| local != position) {
                return Some(Self {
                    leader,
                    first: position.index,
                    has_earlier_entries,
                    last: committed.index,
                });
            }
            has_earlier_entries = local.is_some();
        }
        None
    }
}
