//! Durability before send: no message leaves before what it promises is durable (Raft figure 2:
//! "updated on stable storage before responding to RPCs").
//!
//! Most ways to lose acknowledged data break this rule, and the rule can be checked at each message
//! without any crash: a message that left too early is wrong even when nothing bad comes of it.

use synod_base::{LogPosition, MemberId};
use synod_raft::{AppendOutcome, MessageBody, RaftMessage};
use synod_record::Observation;

use crate::cluster::Glimpse;
use crate::oracle::{Context, Objection, Oracle, name_of};

/// Holds each message against the disk of its sender.
#[derive(Debug, Default)]
pub(crate) struct Durability;

impl Oracle for Durability {
    const NAME: &'static str = "durability";

    fn observe(&mut self, cx: &Context<'_>, seen: &Observation<'_>) -> Result<(), Objection> {
        let Observation::Released { from, to, message } = *seen else { return Ok(()) };
        match flaw(cx, from, to, message) {
            None => Ok(()),
            Some(flaw) => {
                let what = format!("{} sent {flaw}", name_of(from));
                Err(Objection::members(from, to, what))
            }
        }
    }

    /// A sole voter sends nobody anything: its clients are whom it promises to.
    fn glimpse(&mut self, cx: &Context<'_>, glimpse: &Glimpse<'_>) -> Result<(), Objection> {
        let (state, member) = (glimpse.state, glimpse.member);
        let membership = glimpse.log.membership();
        let is_sole = membership.voters() == [member] && !membership.is_joint();
        let commit = glimpse.before.map(|before| before.commit).unwrap_or_default();
        if !is_sole || state.commit == commit {
            return Ok(());
        }
        let Some(known) = cx.cluster.get(member) else { return Ok(()) };
        // A cluster that has just shrunk to one may still learn of what others have.
        let was_sole = known.membership.voters() == [member] && !known.membership.is_joint();
        let durable = match glimpse.before {
            Some(_) => known.shadow.durable.last(),
            None => known.shadow.sealed_last(),
        };
        if was_sole && state.commit > durable.index && state.snapshot.index < state.commit {
            let name = name_of(member);
            let what =
                format!("{name} committed {} alone when only {durable} was durable", state.commit);
            return Err(Objection::member(member, what));
        }
        Ok(())
    }
}

fn flaw(cx: &Context<'_>, from: MemberId, to: MemberId, message: &RaftMessage) -> Option<String> {
    let shadow = &cx.cluster.get(from)?.shadow;
    let (term, durable) = (message.term, shadow.durable.hard_state);
    let is_would_be = matches!(
        message.body,
        MessageBody::PreVote { .. } | MessageBody::PreVoteResponse { granted: true }
    );
    if term > durable.term && !is_would_be {
        let label = label(&message.body);
        return Some(format!("{label} of term {term} when only term {} was durable", durable.term));
    }
    match &message.body {
        MessageBody::RequestVote { .. } if !shadow.has_voted(term, from) => {
            Some(format!("a request for votes in term {term} before its own vote was durable"))
        }
        MessageBody::VoteResponse { granted: true } if !shadow.has_voted(term, to) => {
            Some(format!("its vote in term {term} to {} before it was durable", name_of(to)))
        }
        // In a newer term the log may have been cut since; the older leader has no use for it.
        MessageBody::AppendResponse { outcome: AppendOutcome::Matched { last }, .. }
            if term == durable.term && !shadow.reaches(*last) =>
        {
            let LogPosition { index, .. } = shadow.durable.last();
            Some(format!("Matched {last} before entry {last} was durable (only {index} was)"))
        }
        MessageBody::SnapshotResponse { is_done: true, snapshot, .. }
            if term == durable.term && !shadow.reaches(snapshot.index) =>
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
