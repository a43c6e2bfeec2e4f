//! What is committed is durable on a quorum: on a majority of the voters, and while the membership
//! is joint on a majority of each half (Raft §5.3, §6).
//!
//! A leader counts copies of entries of its own term only: a later leader may still overwrite others,
//! on however many members they are (§5.4.2, figure 8).
//!
//! The shadows of the disks tell what is durable where. Only leaders commit; others learn it. What a
//! member holds whose log may have lost entries counts as long as it does not deny them.

use synod_base::{LogIndex, LogPosition, MemberId};
use synod_raft::{Membership, RaftRole};

use crate::cluster::{Glimpse, State};
use crate::oracle::{Context, Objection, Oracle, name_of};

/// Counts the copies of what is newly committed.
#[derive(Debug, Default)]
pub(crate) struct CommitQuorum;

impl Oracle for CommitQuorum {
    const NAME: &'static str = "commit-quorum";

    fn glimpse(&mut self, cx: &Context<'_>, glimpse: &Glimpse<'_>) -> Result<(), Objection> {
        let (state, member) = (glimpse.state, glimpse.member);
        let membership = glimpse.log.membership();
        let is_sole = membership.voters() == [member] && !membership.is_joint();
        // What a sole voter takes for committed when it starts, the oracle of durability judges.
        if state.commit <= cx.cluster.committed || is_sole && glimpse.before.is_none() {
            return Ok(());
        }
        let leads = |state: &State| state.role == RaftRole::Leader;
        if !leads(state) && !glimpse.before.is_some_and(leads) {
            let what = format!(
                "{} takes {} for committed, but no leader has committed more than {}",
                name_of(member),
                state.commit,
                cx.cluster.committed
            );
            return Err(Objection::member(member, what));
        }
        let entry = position(glimpse, state.commit);
        let has_led = |before: &State| leads(before) && before.term == state.term;
        if leads(state) && glimpse.before.is_some_and(has_led) && entry.term < state.term {
            let (name, term) = (name_of(member), state.term);
            let what = format!("{name} committed entry {entry} in term {term} by its copies alone");
            return Err(Objection::member(member, what));
        }
        // A change of membership may have been appended after the commit, in the same step.
        let before = cx.cluster.get(member).map(|member| &member.membership);
        let now = glimpse.log.membership();
        let memberships = before.into_iter().chain([now]);
        if memberships.into_iter().any(|membership| is_quorum(cx, membership, entry)) {
            return Ok(());
        }
        let holders: Vec<String> =
            now.members().filter(|voter| holds(cx, *voter, entry)).map(name_of).collect();
        let what = format!(
            "{} committed entry {entry}, which is durable only on [{}] of voters [{}]{}",
            name_of(member),
            holders.join(" "),
            names(now.voters()),
            if now.is_joint() {
                format!(" and [{}]", names(now.outgoing()))
            } else {
                String::new()
            },
        );
        Err(Objection::member(member, what))
    }
}

fn position(glimpse: &Glimpse<'_>, index: LogIndex) -> LogPosition {
    // A sole voter forgets an entry as soon as it is applied.
    let applied = glimpse.state.applied;
    let position = glimpse.log.position_of(index);
    let known = position.or_else(|| (applied.index == index).then_some(applied));
    known.unwrap_or(LogPosition::new(glimpse.state.term, index))
}

fn is_quorum(cx: &Context<'_>, membership: &Membership, entry: LogPosition) -> bool {
    let half = |voters: &[MemberId]| {
        let count = voters.iter().filter(|voter| holds(cx, **voter, entry)).count();
        voters.is_empty() || count > voters.len() / 2
    };
    !membership.voters().is_empty() && half(membership.voters()) && half(membership.outgoing())
}

fn holds(cx: &Context<'_>, voter: MemberId, entry: LogPosition) -> bool {
    cx.cluster.get(voter).is_some_and(|member| member.shadow.durable.holds(entry))
}

fn names(members: &[MemberId]) -> String {
    let names: Vec<String> = members.iter().map(|member| name_of(*member)).collect();
    names.join(" ")
}
