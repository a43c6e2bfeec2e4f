//! Memberships change one after the other: at most one entry that changes the membership is in a
//! leader's log and not committed (Raft §6; Ongaro's correction of 2015 for leaders that are new).

use synod_base::{LogIndex, LogPosition};
use synod_raft::RaftRole;

use crate::cluster::Glimpse;
use crate::oracle::{Context, Objection, Oracle, name_of};

/// Follows the changes that leaders append.
#[derive(Debug, Default)]
pub(crate) struct MembershipChanges {
    /// Of each leader: its term, and the changes in its log that were not committed when appended.
    pending: std::collections::BTreeMap<synod_base::MemberId, (LogPosition, Vec<LogIndex>)>,
}

impl Oracle for MembershipChanges {
    const NAME: &'static str = "membership";

    fn glimpse(&mut self, cx: &Context<'_>, glimpse: &Glimpse<'_>) -> Result<(), Objection> {
        let (state, member) = (glimpse.state, glimpse.member);
        if state.role != RaftRole::Leader {
            self.pending.remove(&member);
            return Ok(());
        }
        let committed = cx.cluster.committed.max(state.commit);
        if glimpse.takes_over() {
            self.pending.remove(&member);
        }
        let start = LogPosition::new(state.term, committed);
        let (scanned, pending) = self.pending.entry(member).or_insert((start, Vec::new()));
        let mut index = scanned.index;
        while index < state.last.index {
            index = index.next();
            if glimpse.log.entry(index).is_some_and(|entry| entry.is_membership) {
                pending.push(index);
            }
        }
        scanned.index = index;
        pending.retain(|index| *index > committed);
        if let [first, second, ..] = pending[..] {
            let what = format!(
                "{} has appended a membership at {second} while the one at {first} is not committed",
                name_of(member)
            );
            return Err(Objection::member(member, what));
        }
        Ok(())
    }
}
