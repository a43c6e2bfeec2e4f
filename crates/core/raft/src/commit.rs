//! How a leader finds out what is committed (Raft §5.3, §5.4.2).
//!
//! An entry is committed when a quorum has it on disk. The leader is one voter among the others, and
//! counts when its own write is durable. Only entries of its own term are committed by counting; those
//! before them go along.

use synod_base::{LogIndex, MemberId};

use crate::journal::RaftJournal;
use crate::quorum;
use crate::role::LeaderState;

/// Commits what a quorum has, on the leader `id`. Returns whether that is more than before.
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
    let others = leader_state.progress.iter().map(|(_, progress)| progress.matched);
    journal.advance_fully_replicated(others.fold(durable, LogIndex::min));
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

/// The bytes of the present term's entries that are not committed yet, up to `last`.
fn uncommitted_bytes_up_to(journal: &RaftJournal, last: LogIndex) -> usize {
    let entries = journal.log().iter_from(journal.commit().next());
    let entries = entries.take_while(|entry| entry.index() <= last);
    entries.filter(|entry| entry.term() == journal.term()).map(|entry| entry.payload.size()).sum()
}
