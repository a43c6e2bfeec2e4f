//! Memberships change one after the other: at most one entry that changes the membership is in a
//! leader's log and not committed (Raft §6; Ongaro's correction of 2015 for leaders that are new).

use synod_base::{LogIndex, LogPosition};
use synod_raft::RaftRole;

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Follows the changes that leaders append.
#[derive(Debug, Default)]
pub(crate) struct MembershipChangeOracle {
    /// Of each leader: its term, and the changes in its log that were not committed when appended.
    pending: std::collections::BTreeMap<synod_base::MemberId, (LogPosition, Vec<LogIndex>)>,
}

impl Oracle for MembershipChangeOracle {
    const NAME: &'static str = "membership";

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let (state, member) = (view.state, view.member);
        if state.role != RaftRole::Leader {
            self.pending.remove(&member);
            return Ok(());
        }
        let committed = cx.cluster.committed.max(state.commit);
        if view.became_leader() {
            self.pending.remove(&member);
        }
        let start = LogPosition::new(state.term, committed);
        let (scanned, pending) = self.pending.entry(member).or_insert((start, Vec::new()));
        let mut index = scanned.index;
        while index < state.last.index {
            index = index.next();
            if view.log.entry(index).is_some_and(|entry| entry.is_membership) {
                pending.push(index);
            }
        }
        scanned.index = index;
        pending.retain(|index| *index > committed);
        if let [first, second, ..] = pending[..] {
            let message = format!(
                "{} has appended a membership at {second} while the one at {first} is not committed",
                member_name(member)
            );
            return Err(OracleError::member(member, message));
        }
        Ok(())
    }
}
