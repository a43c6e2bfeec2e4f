//! Checks that committed entries are durable on a majority of the voters, or of both halves of a
//! joint membership (Raft §5.3, §6).
//!
//! A leader may count replicas only for entries of its own term. A later leader can still overwrite
//! older entries, however widely they are replicated (§5.4.2, figure 8).
//!
//! The shadow disks determine durability. Only leaders may advance the commit index. An entry that
//! a damaged member marks as possibly lost still counts as a replica.

use synod_base::{LogIndex, LogPosition, MemberId};
use synod_raft::{Membership, RaftRole};

use crate::cluster::{MemberView, RaftSummary};
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

#[derive(Debug, Default)]
pub(crate) struct CommitQuorumOracle;

impl Oracle for CommitQuorumOracle {
    const NAME: &'static str = "commit-quorum";

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let (state, member) = (view.state, view.member);
        let membership = view.log.membership();
        let is_sole_voter = membership.voters() == [member] && !membership.is_joint();
        // The durability oracle checks a sole voter's commit index on startup.
        if state.commit <= cx.cluster.max_commit_index || is_sole_voter && view.before.is_none() {
            return Ok(());
        }
        let is_leader = |state: &RaftSummary| state.role == RaftRole::Leader;
        if !is_leader(state) && !view.before.is_some_and(is_leader) {
            let message = format!(
                "{} considers {} committed, but no leader has committed more than {}",
                member_name(member),
                state.commit,
                cx.cluster.max_commit_index
            );
            return Err(OracleError::member(member, message));
        }
        let entry = entry_position(view, state.commit);
        let was_leader = |before: &RaftSummary| is_leader(before) && before.term == state.term;
        if is_leader(state) && view.before.is_some_and(was_leader) && entry.term < state.term {
            let (name, term) = (member_name(member), state.term);
            let message =
                format!("{name} committed entry {entry} in term {term} only by counting replicas");
            return Err(OracleError::member(member, message));
        }
        // A change of membership may have been appended after the commit, in the same step.
        let before = cx.cluster.get(member).map(|member| &member.membership);
        let current_membership = view.log.membership();
        let memberships = before.into_iter().chain([current_membership]);
        if memberships.into_iter().any(|membership| is_durable_on_quorum(cx, membership, entry)) {
            return Ok(());
        }
        let holders: Vec<String> = current_membership
            .members()
            .filter(|voter| is_durable_on(cx, *voter, entry))
            .map(member_name)
            .collect();
        let message = format!(
            "{} committed entry {entry}, which is durable only on [{}] of voters [{}]{}",
            member_name(member),
            holders.join(" "),
            names(current_membership.voters()),
            if current_membership.is_joint() {
                format!(" and [{}]", names(current_membership.outgoing()))
            } else {
                String::new()
            },
        );
        Err(OracleError::member(member, message))
    }
}

fn entry_position(view: &MemberView<'_>, index: LogIndex) -> LogPosition {
    // A sole voter drops an entry from memory as soon as it is applied.
    let applied = view.state.applied;
    let position = view.log.position_of(index);
    let known = position.or_else(|| (applied.index == index).then_some(applied));
    known.unwrap_or(LogPosition::new(view.state.term, index))
}

fn is_durable_on_quorum(
    cx: &OracleContext<'_>,
    membership: &Membership,
    entry: LogPosition,
) -> bool {
    let has_majority = |voters: &[MemberId]| {
        let count = voters.iter().filter(|voter| is_durable_on(cx, **voter, entry)).count();
        voters.is_empty() || count > voters.len() / 2
    };
    !membership.voters().is_empty()
        && has_majority(membership.voters())
        && has_majority(membership.outgoing())
}

fn is_durable_on(cx: &OracleContext<'_>, voter: MemberId, entry: LogPosition) -> bool {
    cx.cluster.get(voter).is_some_and(|member| member.shadow.durable.holds(entry))
}

fn names(members: &[MemberId]) -> String {
    let names: Vec<String> = members.iter().map(|member| member_name(*member)).collect();
    names.join(" ")
}
