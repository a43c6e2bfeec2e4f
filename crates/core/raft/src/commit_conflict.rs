//! Noticing a leader that lacks committed entries.
//!
//! No leader that was elected by Raft's rules does (§5.4). But the rules trust disks: voters that got an old copy
//! of theirs back elect one. A member that still has the entries must keep them, since it may be the only one.

use synod_base::{LogIndex, LogPosition, MemberId};

use crate::journal::RaftJournal;

/// A leader has other entries where this member knows what is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitConflict {
    pub leader: MemberId,
    /// The first entry that the leader is seen to lack.
    pub first: LogIndex,
    /// Whether the leader is seen to have all entries before `first`.
    pub has_earlier: bool,
    /// The last entry that this member knows to be committed.
    pub last: LogIndex,
}

impl CommitConflict {
    /// Compares positions of the leader's log, which follow each other, with what is committed.
    pub(crate) fn find(
        journal: &RaftJournal,
        leader: MemberId,
        position: impl IntoIterator<Item = LogPosition>,
    ) -> Option<Self> {
        let committed = journal.known_committed();
        let mut has_earlier = false;
        for position in position {
            // Terms never fall along a log, so entries that have left memory can be denied too.
            if position.index > committed.index {
                let (first, last) = (committed.index, committed.index);
                let conflict = Self { leader, first, has_earlier, last };
                return (position.term < committed.term).then_some(conflict);
            }
            let local = journal.log().position_of(position.index);
            if local.map_or(position.term > committed.term, |local| local != position) {
                return Some(Self {
                    leader,
                    first: position.index,
                    has_earlier,
                    last: committed.index,
                });
            }
            has_earlier = local.is_some();
        }
        None
    }
}
