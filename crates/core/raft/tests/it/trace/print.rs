//! Formats messages and outputs for traces.

use std::fmt::Write;

use synod_base::MemberId;
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, Membership, MessageBody, PersistRequest, RaftMessage,
    RaftOutput,
};

pub(crate) fn member_name(member: MemberId) -> String {
    format!("n{}", member.get())
}

pub(crate) fn entries(entries: &[LogEntry]) -> String {
    let all: Vec<String> = entries
        .iter()
        .map(|entry| {
            let payload = match &entry.payload {
                EntryPayload::Command(command) => command.bytes.to_text_lossy(),
                EntryPayload::Membership(members) => membership(members),
                EntryPayload::Noop => "noop".to_owned(),
            };
            format!("{}={payload}", entry.position)
        })
        .collect();
    format!("[{}]", all.join(" "))
}

pub(crate) fn membership(membership: &Membership) -> String {
    let list = |members: &[MemberId]| {
        members.iter().map(|member| member_name(*member)).collect::<Vec<_>>().join(",")
    };
    let mut text = format!("voters({})", list(membership.voters()));
    if membership.is_joint() {
        write!(text, "+outgoing({})", list(membership.outgoing())).expect("write to String");
    }
    if !membership.learners().is_empty() {
        write!(text, "+learners({})", list(membership.learners())).expect("write to String");
    }
    text
}

pub(crate) fn message(message: &RaftMessage) -> String {
    let term = message.term;
    match &message.body {
        MessageBody::AppendEntries { prev, entries: sent, commit, fully_replicated: _, round } => {
            format!("append t{term} prev {prev} {} commit {commit} round {round}", entries(sent))
        }
        MessageBody::AppendResponse { outcome, round } => match outcome {
            AppendOutcome::Matched { last } => format!("matched t{term} {last} round {round}"),
            AppendOutcome::Mismatch { prev, hint, has_lost_entries } => {
                let damaged = if *has_lost_entries { " damaged" } else { "" };
                format!("mismatch t{term} at {prev} hint {hint}{damaged} round {round}")
            }
        },
        MessageBody::Committed { last } => format!("committed t{term} {last}"),
        MessageBody::Forward { first, commands, .. } => {
            let texts = commands.iter().map(|command| command.bytes.to_text_lossy());
            format!("forward t{term} from #{first} [{}]", texts.collect::<Vec<_>>().join(" "))
        }
        MessageBody::ForwardMissing { next, .. } => format!("forward-missing t{term} from #{next}"),
        MessageBody::PreVote { last } => format!("pre-vote t{term} last {last}"),
        MessageBody::PreVoteResponse { granted } => format!("pre-vote-answer t{term} {granted}"),
        MessageBody::ReadIndex { .. } => format!("read-index t{term}"),
        MessageBody::ReadIndexResponse { index, .. } => {
            format!("read-index-answer t{term} {index}")
        }
        MessageBody::RequestVote { last, is_transfer } => {
            let transfer = if *is_transfer { " transfer" } else { "" };
            format!("request-vote t{term} last {last}{transfer}")
        }
        MessageBody::SnapshotChunk { snapshot, offset, bytes, .. } => {
            let end = offset + bytes.len() as u64;
            format!("snapshot t{term} {} bytes {offset}..{end}", snapshot.position)
        }
        MessageBody::SnapshotResponse { snapshot, next, is_done } => {
            let done = if *is_done { " done" } else { "" };
            format!("snapshot-answer t{term} {snapshot} next {next}{done}")
        }
        MessageBody::TimeoutNow => format!("timeout-now t{term}"),
        MessageBody::Records { .. } | MessageBody::RecordsWanted { .. } => {
            format!("records t{term}")
        }
        MessageBody::VoteResponse { granted } => format!("vote t{term} {granted}"),
    }
}

/// Formats an output as one line.
pub(crate) fn output(output: &RaftOutput) -> String {
    match output {
        RaftOutput::Apply { entries: applied } => format!("apply {}", entries(applied)),
        RaftOutput::Changed { token } => format!("changed ({})", token.get()),
        RaftOutput::InstallSnapshot { snapshot } => format!("install {}", snapshot.position),
        RaftOutput::Persist(persisted) => persist(persisted),
        RaftOutput::ReadReady { token, index } => format!("read ({}) at {index}", token.get()),
        RaftOutput::ReadSnapshot { to, snapshot, offset, .. } => {
            format!("read-snapshot {snapshot} from {offset} for {}", member_name(*to))
        }
        RaftOutput::Rejected { token, error } => format!("refused ({}): {error}", token.get()),
        RaftOutput::Send { to, message: sent, after } => {
            let after = after.map(|ticket| format!(" after #{ticket}")).unwrap_or_default();
            format!("-> {} {}{after}", member_name(*to), message(sent))
        }
        RaftOutput::Transferred { token, to } => {
            format!("transferred ({}) to {}", token.get(), member_name(*to))
        }
        RaftOutput::WriteSnapshot { snapshot, offset, bytes } => {
            let end = offset + bytes.len() as u64;
            format!("write-snapshot {} bytes {offset}..{end}", snapshot.position)
        }
    }
}

fn persist(persist: &PersistRequest) -> String {
    let mut text = format!("persist #{}", persist.ticket);
    if let Some(state) = persist.hard_state {
        let vote =
            state.vote.map(|vote| format!(" vote {}", member_name(vote))).unwrap_or_default();
        write!(text, " term {}{vote}", state.term).expect("write to String");
    }
    if let Some(last) = persist.truncate_to {
        write!(text, " last {last}").expect("write to String");
    }
    if persist.is_repaired {
        text.push_str(" known");
    }
    if !persist.entries.is_empty() {
        write!(text, " {}", entries(&persist.entries)).expect("write to String");
    }
    text
}
