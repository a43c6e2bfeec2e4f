//! Checks that no message is sent before the state that it promises is durable (Raft figure 2:
//! "updated on stable storage before responding to RPCs").
//!
//! Most bugs that lose acknowledged data break this rule. The check needs no crash: a message sent
//! too early is a violation even if no data is lost.

use synod_base::{LogPosition, MemberId};
use synod_raft::{AppendOutcome, MessageBody, RaftMessage};
use synod_record::Observation;

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Checks each message against the oracle's model of the sender's disk (`ShadowDisk`).
#[derive(Debug, Default)]
pub(crate) struct DurabilityOracle;

impl Oracle for DurabilityOracle {
    const NAME: &'static str = "durability";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        let Observation::Released { from, to, message } = *observation else { return Ok(()) };
        match check_message(cx, from, to, message) {
            None => Ok(()),
            Some(problem) => {
                let message = format!("{} sent {problem}", member_name(from));
                Err(OracleError::members(from, to, message))
            }
        }
    }

    /// Checks the commits of a sole voter, which sends no Raft messages but acknowledges writes to
    /// clients.
    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let (state, member) = (view.state, view.member);
        let membership = view.log.membership();
        let is_sole_voter = membership.voters() == [member] && !membership.is_joint();
        let previous_commit = view.before.map(|before| before.commit).unwrap_or_default();
        if !is_sole_voter || state.commit == previous_commit {
            return Ok(());
        }
        let Some(tracked_member) = cx.cluster.get(member) else { return Ok(()) };
        // A cluster that has just shrunk to one voter may still commit entries that are durable on
        // the others.
        let was_sole_voter =
            tracked_member.membership.voters() == [member] && !tracked_member.membership.is_joint();
        let durable = match view.before {
            Some(_) => tracked_member.shadow.durable.last(),
            None => tracked_member.shadow.last_sealed_entry(),
        };
        if was_sole_voter && state.commit > durable.index && state.snapshot.index < state.commit {
            let name = member_name(member);
            let message =
                format!("{name} committed {} alone when only {durable} was durable", state.commit);
            return Err(OracleError::member(member, message));
        }
        Ok(())
    }
}

fn check_message(
    cx: &OracleContext<'_>,
    from: MemberId,
    to: MemberId,
    message: &RaftMessage,
) -> Option<String> {
    let shadow = &cx.cluster.get(from)?.shadow;
    let (term, durable) = (message.term, shadow.durable.hard_state);
    let is_prospective_term = matches!(
        message.body,
        MessageBody::PreVote { .. } | MessageBody::PreVoteResponse { granted: true }
    );
    if term > durable.term && !is_prospective_term {
        let label = label(&message.body);
        return Some(format!("{label} of term {term} when only term {} was durable", durable.term));
    }
    match &message.body {
        MessageBody::RequestVote { .. } if !shadow.has_voted(term, from) => {
            Some(format!("a request for votes in term {term} before its own vote was durable"))
        }
        MessageBody::VoteResponse { granted: true } if !shadow.has_voted(term, to) => {
            Some(format!("its vote in term {term} to {} before it was durable", member_name(to)))
        }
        // A newer term may have truncated the log since, and the old leader cannot use the reply.
        MessageBody::AppendResponse { outcome: AppendOutcome::Matched { last }, .. }
            if term == durable.term && !shadow.is_durable_through(*last) =>
        {
            let LogPosition { index, .. } = shadow.durable.last();
            Some(format!("Matched {last} before entry {last} was durable (only {index} was)"))
        }
        MessageBody::SnapshotResponse { is_done: true, snapshot, .. }
            if term == durable.term && !shadow.is_durable_through(snapshot.index) =>
        {
            let LogPosition { index, .. } = shadow.durable.last();
            Some(format!(
                "that snapshot {snapshot} is done before it was durable (only {index} was)"
            ))
        }
        _ => None,
    }
}

fn label(body: &MessageBody) -> &'static str {
    match body {
        MessageBody::AppendEntries { .. } => "AppendEntries",
        MessageBody::AppendResponse { .. } => "AppendResponse",
        MessageBody::Committed { .. } => "Committed",
        MessageBody::Forward { .. } => "Forward",
        MessageBody::ForwardMissing { .. } => "ForwardMissing",
        MessageBody::PreVote { .. } => "PreVote",
        MessageBody::PreVoteResponse { .. } => "PreVoteResponse",
        MessageBody::ReadIndex { .. } => "ReadIndex",
        MessageBody::ReadIndexResponse { .. } => "ReadIndexResponse",
        MessageBody::Records { .. } => "Records",
        MessageBody::RecordsWanted { .. } => "RecordsWanted",
        MessageBody::RequestVote { .. } => "RequestVote",
        MessageBody::SnapshotChunk { .. } => "SnapshotChunk",
        MessageBody::SnapshotResponse { .. } => "SnapshotResponse",
        MessageBody::TimeoutNow => "TimeoutNow",
        MessageBody::VoteResponse { .. } => "VoteResponse",
    }
}
