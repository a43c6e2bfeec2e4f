//! Checks that a leader's log has at most one uncommitted membership change (Raft §6; Ongaro's 2015
//! correction for new leaders).

use synod_base::{LogIndex, LogPosition};
use synod_raft::RaftRole;

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

#[derive(Debug, Default)]
pub(crate) struct MembershipChangeOracle {
    /// For each leader, the position scanned so far and the uncommitted changes in its log.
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
        let committed = cx.cluster.max_commit_index.max(state.commit);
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
