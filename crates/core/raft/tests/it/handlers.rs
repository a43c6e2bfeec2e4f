//! What single steps do: one member, spoken to by hand.

mod election;
mod membership;
mod read;
mod replication;
mod snapshot;
mod transfer;

use std::time::Duration;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, MemberId, Term, Ticket, Time, checksum};
use synod_raft::{
    AppendOutcome, Body, Entry, Input, Membership, MembershipChange, Message, Options, Output,
    Outputs, Payload, Persist, ProgressState, Raft, Refusal, Restored, Role, SnapshotMeta, Token,
};

use crate::network::member;

fn at(term: u64, index: u64) -> LogPosition {
    LogPosition::new(Term::new(term), LogIndex::new(index))
}

fn index(number: u64) -> LogIndex {
    LogIndex::new(number)
}

fn noop(term: u64, index: u64) -> Entry {
    Entry { position: at(term, index), payload: Payload::Noop }
}

/// A member that is given inputs at a time of its own.
struct Bench {
    raft: Raft,
    now: Time,
    opened: Outputs,
}

impl Bench {
    /// Member 1 of this many voters, with a log of these terms.
    fn new(voters: u64, terms: &[u64]) -> Self {
        Self::with(voters, terms, LogPosition::ZERO, Options::default())
    }

    fn with(voters: u64, terms: &[u64], unknown: LogPosition, options: Options) -> Self {
        let entries: Vec<Entry> =
            terms.iter().enumerate().map(|(at, term)| noop(*term, at as u64 + 1)).collect();
        let term = terms.last().copied().unwrap_or(0).max(unknown.term.get());
        let restored = Restored {
            id: member(1),
            hard_state: HardState { term: Term::new(term), vote: None },
            snapshot: None,
            membership: Membership::new((1..=voters).map(member)),
            entries,
            unknown,
        };
        let (raft, opened) = Raft::open(Time::ZERO, options, 7, restored);
        Self { raft, now: Time::ZERO, opened }
    }

    fn step(&mut self, input: Input) -> Outputs {
        self.raft.step(self.now, input)
    }

    fn receive(&mut self, from: u64, term: u64, body: Body) -> Outputs {
        let message = Message { term: Term::new(term), body };
        self.step(Input::Receive { from: member(from), message })
    }

    fn append(
        &mut self,
        term: u64,
        prev: LogPosition,
        entries: Vec<Entry>,
        commit: u64,
    ) -> Outputs {
        let commit = index(commit);
        self.receive(
            2,
            term,
            Body::AppendEntries { prev, entries, commit, shared: LogIndex::ZERO, round: 1 },
        )
    }

    fn matched(&mut self, from: u64, last: u64, round: u64) -> Outputs {
        let outcome = AppendOutcome::Matched { last: index(last) };
        let term = self.raft.status().term.get();
        self.receive(from, term, Body::AppendResponse { outcome, round })
    }

    fn timeout(&mut self) -> Outputs {
        self.now = self.raft.next_timeout().expect("a timer is set");
        self.step(Input::Timeout)
    }

    fn durable(&mut self, outputs: &Outputs) -> Outputs {
        let ticket = persist(outputs).expect("something is to be made durable").ticket;
        self.step(Input::Durable { ticket })
    }

    /// Becomes the leader of its next term, its own entries durable.
    fn lead(&mut self) -> Outputs {
        self.timeout();
        let term = self.raft.status().term.get();
        self.receive(2, term + 1, Body::PreVoteResponse { granted: true });
        let outputs = self.receive(2, term + 1, Body::VoteResponse { granted: true });
        assert_eq!(self.raft.status().role, Role::Leader);
        self.durable(&outputs)
    }
}

fn persist(outputs: &Outputs) -> Option<&Persist> {
    outputs.iter().find_map(|output| match output {
        Output::Persist(persist) => Some(persist),
        _ => None,
    })
}

fn sent(outputs: &Outputs) -> Vec<(u64, Body, Option<Ticket>)> {
    let sent = outputs.iter().filter_map(|output| match output {
        Output::Send { to, message, after } => Some((to.get(), message.body.clone(), *after)),
        _ => None,
    });
    sent.collect()
}

fn outcomes(outputs: &Outputs) -> Vec<AppendOutcome> {
    let outcome = |(_, body, _)| match body {
        Body::AppendResponse { outcome, .. } => Some(outcome),
        _ => None,
    };
    sent(outputs).into_iter().filter_map(outcome).collect()
}
