//! Single-step tests that drive one member with hand-written inputs.

mod election;
mod membership;
mod read;
mod replication;
mod snapshot;
mod transfer;

use std::time::Duration;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, MemberId, Term, Ticket, Time, checksum};
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, Membership, MembershipChange, MessageBody,
    PersistRequest, ProgressState, Raft, RaftError, RaftInput, RaftMessage, RaftOptions,
    RaftOutput, RaftOutputs, RaftRole, RaftToken, RestoredState, SnapshotMeta,
};

use crate::simulation::member;

fn pos(term: u64, index: u64) -> LogPosition {
    LogPosition::new(Term::new(term), LogIndex::new(index))
}

fn index(number: u64) -> LogIndex {
    LogIndex::new(number)
}

fn noop(term: u64, index: u64) -> LogEntry {
    LogEntry { position: pos(term, index), payload: EntryPayload::Noop }
}

/// A Raft member with a manual clock.
struct RaftFixture {
    raft: Raft,
    now: Time,
    initial_outputs: RaftOutputs,
}

impl RaftFixture {
    /// Creates member 1 of `voters`, with one log entry for each item of `terms`.
    fn new(voters: u64, terms: &[u64]) -> Self {
        Self::with_options(voters, terms, LogPosition::ZERO, RaftOptions::default())
    }

    fn with_options(
        voters: u64,
        terms: &[u64],
        lost_up_to: LogPosition,
        options: RaftOptions,
    ) -> Self {
        let entries: Vec<LogEntry> =
            terms.iter().enumerate().map(|(offset, term)| noop(*term, offset as u64 + 1)).collect();
        let term = terms.last().copied().unwrap_or(0).max(lost_up_to.term.get());
        let restored = RestoredState {
            id: member(1),
            hard_state: HardState { term: Term::new(term), vote: None },
            snapshot: None,
            membership: Membership::new((1..=voters).map(member)),
            entries,
            lost_up_to,
        };
        let (raft, initial_outputs) = Raft::open(Time::ZERO, options, 7, restored);
        Self { raft, now: Time::ZERO, initial_outputs }
    }

    fn step(&mut self, input: RaftInput) -> RaftOutputs {
        self.raft.step(self.now, input)
    }

    fn receive(&mut self, from: u64, term: u64, body: MessageBody) -> RaftOutputs {
        let message = RaftMessage { term: Term::new(term), body };
        self.step(RaftInput::Receive { from: member(from), message })
    }

    fn receive_append(
        &mut self,
        term: u64,
        prev: LogPosition,
        entries: Vec<LogEntry>,
        commit: u64,
    ) -> RaftOutputs {
        let commit = index(commit);
        self.receive(
            2,
            term,
            MessageBody::AppendEntries {
                prev,
                entries,
                commit,
                fully_replicated: LogIndex::ZERO,
                round: 1,
            },
        )
    }

    fn receive_ack(&mut self, from: u64, last: u64, round: u64) -> RaftOutputs {
        let outcome = AppendOutcome::Matched { last: index(last) };
        let term = self.raft.status().term.get();
        self.receive(from, term, MessageBody::AppendResponse { outcome, round })
    }

    fn fire_timer(&mut self) -> RaftOutputs {
        self.now = self.raft.next_timeout().expect("a timer is set");
        self.step(RaftInput::Timeout)
    }

    fn complete_persist(&mut self, outputs: &RaftOutputs) -> RaftOutputs {
        let ticket = find_persist(outputs).expect("outputs contain a persist request").ticket;
        self.step(RaftInput::Durable { ticket })
    }

    /// Wins the election for the next term and makes the leader's first entry durable.
    fn become_leader(&mut self) -> RaftOutputs {
        self.fire_timer();
        let term = self.raft.status().term.get();
        self.receive(2, term + 1, MessageBody::PreVoteResponse { granted: true });
        let outputs = self.receive(2, term + 1, MessageBody::VoteResponse { granted: true });
        assert_eq!(self.raft.status().role, RaftRole::Leader);
        self.complete_persist(&outputs)
    }
}

fn find_persist(outputs: &RaftOutputs) -> Option<&PersistRequest> {
    outputs.iter().find_map(|output| match output {
        RaftOutput::Persist(persist) => Some(persist),
        _ => None,
    })
}

fn sent_messages(outputs: &RaftOutputs) -> Vec<(u64, MessageBody, Option<Ticket>)> {
    let sent = outputs.iter().filter_map(|output| match output {
        RaftOutput::Send { to, message, after } => Some((to.get(), message.body.clone(), *after)),
        _ => None,
    });
    sent.collect()
}

fn append_outcomes(outputs: &RaftOutputs) -> Vec<AppendOutcome> {
    let outcome = |(_, body, _)| match body {
        MessageBody::AppendResponse { outcome, .. } => Some(outcome),
        _ => None,
    };
    sent_messages(outputs).into_iter().filter_map(outcome).collect()
}
