//! How inputs and outputs are printed in a trace.

use std::fmt::Write;

use synod_base::MemberId;
use synod_raft::{AppendOutcome, Body, Entry, Membership, Message, Output, Payload, Persist};

pub(crate) fn name(member: MemberId) -> String {
    format!("n{}", member.get())
}

pub(crate) fn entries(entries: &[Entry]) -> String {
    let all: Vec<String> = entries
        .iter()
        .map(|entry| {
            let payload = match &entry.payload {
                Payload::Command(command) => command.bytes.to_text_lossy(),
                Payload::Membership(members) => membership(members),
                Payload::Noop => "noop".to_owned(),
            };
            format!("{}={payload}", entry.position)
        })
        .collect();
    format!("[{}]", all.join(" "))
}

pub(crate) fn membership(membership: &Membership) -> String {
    let list = |members: &[MemberId]| {
        members.iter().map(|member| name(*member)).collect::<Vec<_>>().join(",")
    };
    let mut text = format!("voters({})", list(membership.voters()));
    if membership.is_joint() {
        write!(text, "+outgoing({})", list(membership.outgoing())).expect("a string");
    }
    if !membership.learners().is_empty() {
        write!(text, "+learners({})", list(membership.learners())).expect("a string");
    }
    text
}

pub(crate) fn message(message: &Message) -> String {
    let term = message.term;
    match &message.body {
        Body::AppendEntries { prev, entries: sent, commit, shared: _, round } => {
            format!("append t{term} prev {prev} {} commit {commit} round {round}", entries(sent))
        }
        Body::AppendResponse { outcome, round } => match outcome {
            AppendOutcome::Matched { last } => format!("matched t{term} {last} round {round}"),
            AppendOutcome::Mismatch { prev, hint, is_damaged } => {
                let damaged = if *is_damaged { " damaged" } else { "" };
                format!("mismatch t{term} at {prev} hint {hint}{damaged} round {round}")
            }
        },
        Body::Committed { last } => format!("committed t{term} {last}"),
        Body::Forward { first, commands, .. } => {
            let texts = commands.iter().map(|command| command.bytes.to_text_lossy());
            format!("forward t{term} from #{first} [{}]", texts.collect::<Vec<_>>().join(" "))
        }
        Body::ForwardMissing { next, .. } => format!("forward-missing t{term} from #{next}"),
        Body::PreVote { last } => format!("pre-vote t{term} last {last}"),
        Body::PreVoteResponse { granted } => format!("pre-vote-answer t{term} {granted}"),
        Body::ReadIndex { .. } => format!("read-index t{term}"),
        Body::ReadIndexResponse { index, .. } => format!("read-index-answer t{term} {index}"),
        Body::RequestVote { last, is_transfer } => {
            let transfer = if *is_transfer { " transfer" } else { "" };
            format!("request-vote t{term} last {last}{transfer}")
        }
        Body::SnapshotChunk { snapshot, offset, bytes, .. } => {
            let end = offset + bytes.len() as u64;
            format!("snapshot t{term} {} bytes {offset}..{end}", snapshot.position)
        }
        Body::SnapshotResponse { snapshot, next, is_done } => {
            let done = if *is_done { " done" } else { "" };
            format!("snapshot-answer t{term} {snapshot} next {next}{done}")
        }
        Body::TimeoutNow => format!("timeout-now t{term}"),
        Body::Records { .. } | Body::RecordsWanted { .. } => format!("records t{term}"),
        Body::VoteResponse { granted } => format!("vote t{term} {granted}"),
    }
}

/// One line for an output.
pub(crate) fn output(output: &Output) -> String {
    match output {
        Output::Apply { entries: applied } => format!("apply {}", entries(applied)),
        Output::Changed { token } => format!("changed ({})", token.get()),
        Output::InstallSnapshot { snapshot } => format!("install {}", snapshot.position),
        Output::Persist(persisted) => persist(persisted),
        Output::ReadReady { token, index } => format!("read ({}) at {index}", token.get()),
        Output::ReadSnapshot { to, snapshot, offset, .. } => {
            format!("read-snapshot {snapshot} from {offset} for {}", name(*to))
        }
        Output::Refused { token, refusal } => format!("refused ({}): {refusal}", token.get()),
        Output::Send { to, message: sent, after } => {
            let after = after.map(|ticket| format!(" after #{ticket}")).unwrap_or_default();
            format!("-> {} {}{after}", name(*to), message(sent))
        }
        Output::Transferred { token, to } => {
            format!("transferred ({}) to {}", token.get(), name(*to))
        }
        Output::WriteSnapshot { snapshot, offset, bytes } => {
            let end = offset + bytes.len() as u64;
            format!("write-snapshot {} bytes {offset}..{end}", snapshot.position)
        }
    }
}

fn persist(persist: &Persist) -> String {
    let mut text = format!("persist #{}", persist.ticket);
    if let Some(state) = persist.hard_state {
        let vote = state.vote.map(|vote| format!(" vote {}", name(vote))).unwrap_or_default();
        write!(text, " term {}{vote}", state.term).expect("a string");
    }
    if let Some(last) = persist.last {
        write!(text, " last {last}").expect("a string");
    }
    if persist.is_known {
        text.push_str(" known");
    }
    if !persist.entries.is_empty() {
        write!(text, " {}", entries(&persist.entries)).expect("a string");
    }
    text
}
