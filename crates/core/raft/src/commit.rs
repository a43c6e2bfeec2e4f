//! Advances the leader's commit index (Raft §5.3, §5.4.2).
//!
//! An entry is committed once a quorum has it on disk. The leader counts like any other voter, once
//! its own write is durable. Only entries of the current term are committed by counting replicas;
//! earlier entries are committed with them.

use synod_base::{LogIndex, MemberId};

use crate::journal::RaftJournal;
use crate::quorum;
use crate::role::LeaderState;

/// Commits the entries that a quorum has stored. `id` is the leader. Returns whether the commit
/// index advanced.
#[must_use]
pub(crate) fn advance(
    id: MemberId,
    leader_state: &mut LeaderState,
    journal: &mut RaftJournal,
) -> bool {
    if !core::mem::take(&mut leader_state.needs_commit_check) {
        return false;
    }
    let durable = journal.durable();
    let follower_matches = leader_state.progress.iter().map(|(_, progress)| progress.matched);
    journal.advance_fully_replicated(follower_matches.fold(durable, LogIndex::min));
    let matched = |member| {
        if member == id {
            return durable.get();
        }
        leader_state.progress.get(member).map_or(0, |progress| progress.matched.get())
    };
    let index = LogIndex::new(quorum::highest_reached(journal.membership(), matched));
    if index <= journal.commit() || index < leader_state.term_start {
        return false;
    }
    leader_state.uncommitted_bytes =
        leader_state.uncommitted_bytes.saturating_sub(uncommitted_bytes_up_to(journal, index));
    journal.commit_up_to(index);
    true
}

/// Returns the size of the current term's uncommitted entries up to `last`.
fn uncommitted_bytes_up_to(journal: &RaftJournal, last: LogIndex) -> usize {
    let entries = journal.log().iter_from(journal.commit().next());
    let entries = entries.take_while(|entry| entry.index() <= last);
    entries.filter(|entry| entry.term() == journal.term()).map(|entry| entry.payload.size()).sum()
}
