//! Proposals: from a request to an entry of the log.
//!
//! A proposal is checked before it is proposed: nobody can take back what is in the log, and what
//! can't be read there stops every member. So a member proposes only what the feature level allows
//! that it has applied. It need not be checked again, by the leader that it is handed to or when it is
//! proposed anew: the entry that raised the level is committed, and what comes later lies behind it in
//! every log. The protocol core sees to it that it becomes one entry,
//! whoever leads; its token in the entry tells who waits for the answer here. So a client reads on
//! the same member what it has written.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Bytes, Encode, LogIndex, Time, Xoshiro256};
use synod_keyspace::{Command, CommandRequest, Error as Refusal, RequestOrigin};
use synod_machine::{Error, RequestToken};
use synod_raft::Raft;

use crate::output::ReplicaMachine;

/// Room for encoding that is kept from one request to the next.
const SCRATCH_BYTES: usize = 256 << 10;

/// Proposals that are not answered.
#[derive(Debug)]
pub(crate) struct PendingProposals {
    /// By the protocol core's token, without gaps. They are answered roughly in order.
    pending: VecDeque<Option<PendingProposal>>,
    /// The token of the first. Those of other requests stay far below.
    first_token: u64,
    /// Encoded bytes of all.
    bytes: usize,
    /// The newest time given to an entry.
    time: Time,
    /// Where requests are encoded: a vector of their own would be copied each time that it grows.
    scratch: Vec<u8>,
    /// The end of the log as it was read back at the start.
    recovered: LogIndex,
}

#[derive(Debug)]
pub(crate) struct PendingProposal {
    /// Who waits for the answer.
    pub(crate) token: RequestToken,
    pub(crate) request: CommandRequest,
    bytes: usize,
}

impl PendingProposals {
    /// Tokens are written into the log: they begin where those of no other member do, and none of
    /// an earlier life.
    pub(crate) fn new(seed: u64, recovered: LogIndex) -> Self {
        let first = 1 << 63 | Xoshiro256::new(!seed).next_u64() >> 2;
        Self {
            pending: VecDeque::new(),
            first_token: first,
            bytes: 0,
            time: Time::ZERO,
            scratch: Vec::new(),
            recovered,
        }
    }

    fn push(&mut self, pending: PendingProposal) -> synod_raft::RaftToken {
        let token = self.first_token + self.pending.len() as u64;
        self.bytes += pending.bytes;
        self.pending.push_back(Some(pending));
        synod_raft::RaftToken::new(token)
    }

    /// The proposal with this token, if it is one of this member and not answered.
    pub(crate) fn take(&mut self, token: synod_raft::RaftToken) -> Option<PendingProposal> {
        let index = usize::try_from(token.get().checked_sub(self.first_token)?).ok()?;
        let pending = self.pending.get_mut(index)?.take()?;
        self.bytes -= pending.bytes;
        while self.pending.front().is_some_and(Option::is_none) {
            self.pending.pop_front();
            self.first_token += 1;
        }
        Some(pending)
    }

    /// Those who wait for an answer, in order.
    pub(crate) fn drain_tokens(&mut self) -> Vec<RequestToken> {
        self.bytes = 0;
        self.first_token += self.pending.len() as u64;
        self.pending.drain(..).flatten().map(|pending| pending.token).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

/// Checks requests, and hands them to Raft.
pub(crate) struct ProposalHandler<'a> {
    pub(crate) proposals: &'a mut PendingProposals,
    pub(crate) machine: &'a mut ReplicaMachine,
    pub(crate) raft: &'a mut Raft,
}

impl ProposalHandler<'_> {
    pub(crate) fn on_propose(&mut self, now: Time, token: RequestToken, request: CommandRequest) {
        // Before anything is written: what is nested too deeply could not be read back.
        let result = match self.machine.keyspaces().check(&request.command) {
            // After a start the state may be from before the level rose.
            Err(Refusal::FeatureLevel { .. })
                if self.machine.applied().index < self.proposals.recovered =>
            {
                Err(Error::Busy)
            }
            Err(error) => Err(Error::Rejected(error)),
            Ok(()) if self.proposals.bytes >= self.machine.pending_bytes_max() => Err(Error::Busy),
            Ok(()) => self.propose(now, token, request),
        };
        if let Err(error) = result {
            self.machine.reply(token, Err(error));
        }
    }

    fn propose(
        &mut self,
        now: Time,
        token: RequestToken,
        mut request: CommandRequest,
    ) -> Result<(), Error> {
        let payload = self.encode(&mut request);
        let (len, max) = (payload.len(), self.machine.options().request_bytes_max);
        if len > max {
            return Err(Error::TooLarge { len, max });
        }
        let token = self.proposals.push(PendingProposal { token, request, bytes: len });
        self.raft.handle(now, synod_raft::RaftInput::Propose { token, command: payload });
        Ok(())
    }

    /// Proposes what the replica itself wants as the leader: nobody else is to do it in its place.
    /// Answers whether there was room.
    pub(crate) fn propose_local(&mut self, now: Time, command: Command) -> bool {
        assert!(
            self.machine.keyspaces().check(&command).is_ok(),
            "a leader asks for what all members know"
        );
        let mut request =
            CommandRequest { origin: RequestOrigin::default(), time: Time::ZERO, command };
        let payload = self.encode(&mut request);
        let can_append = self.raft.can_append(payload.len());
        if can_append {
            self.raft.handle(now, synod_raft::RaftInput::ProposeLocal { command: payload });
        }
        can_append
    }

    /// The bytes of a request, at a time not before any that is known.
    fn encode(&mut self, request: &mut CommandRequest) -> Bytes {
        request.time = request.time.max(self.proposals.time).max(self.machine.keyspaces().clock());
        self.proposals.time = request.time;
        let scratch = &mut self.proposals.scratch;
        request.encode(scratch);
        let bytes = Bytes::from(&scratch[..]);
        scratch.clear();
        scratch.shrink_to(SCRATCH_BYTES);
        bytes
    }
}
