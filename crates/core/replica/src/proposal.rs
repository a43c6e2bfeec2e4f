//! Turns client requests into log entries.
//!
//! A request is validated before it is proposed, because entries cannot be withdrawn and an
//! undecodable one halts every member. A member therefore proposes only commands that its applied
//! feature level allows. Forwarded and retried proposals need no second check: the entry that
//! raised the level is committed, so it precedes them in every log.
//!
//! Raft appends a proposal at most once, even across leader changes. This member responds when it
//! applies the entry with the proposal's token, so clients read their own writes on the same
//! member.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_base::{Bytes, Encode, LogIndex, Time, Xoshiro256};
use synod_keyspace::{Command, CommandRequest, Error as KeyspaceError, RequestOrigin};
use synod_machine::{Error, RequestToken};
use synod_raft::Raft;

use crate::output::ReplicaMachine;

/// The capacity of the encoding buffer that is kept between requests.
const SCRATCH_BYTES: usize = 256 << 10;

/// Proposals that await a response.
#[derive(Debug)]
pub(crate) struct PendingProposals {
    /// Indexed by consecutive Raft tokens. Proposals complete roughly in order.
    pending: VecDeque<Option<PendingProposal>>,
    /// The Raft token of `pending[0]`. Other kinds of request use much lower tokens.
    first_token: u64,
    /// The total encoded size.
    bytes: usize,
    /// The latest timestamp assigned to an entry.
    last_timestamp: Time,
    /// A reusable encoding buffer, which avoids growing a new vector for each request.
    scratch: Vec<u8>,
    /// The last log index recovered at startup.
    last_recovered: LogIndex,
}

#[derive(Debug)]
pub(crate) struct PendingProposal {
    /// The client request to respond to.
    pub(crate) token: RequestToken,
    pub(crate) request: CommandRequest,
    bytes: usize,
}

impl PendingProposals {
    /// Starts at a random token. Tokens are written to the log, so they must be unique across
    /// members and restarts. The top bit separates them from other requests' tokens, and the next
    /// bit is clear so that counting up cannot overflow.
    pub(crate) fn new(seed: u64, last_recovered: LogIndex) -> Self {
        let first_token = 1 << 63 | Xoshiro256::new(!seed).next_u64() >> 2;
        Self {
            pending: VecDeque::new(),
            first_token,
            bytes: 0,
            last_timestamp: Time::ZERO,
            scratch: Vec::new(),
            last_recovered,
        }
    }

    fn push(&mut self, pending: PendingProposal) -> synod_raft::RaftToken {
        let token = self.first_token + self.pending.len() as u64;
        self.bytes += pending.bytes;
        self.pending.push_back(Some(pending));
        synod_raft::RaftToken::new(token)
    }

    /// Removes and returns the proposal with `token`, if it is pending on this member.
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

    /// Removes all proposals and returns their client tokens in order.
    pub(crate) fn drain_tokens(&mut self) -> Vec<RequestToken> {
        self.bytes = 0;
        self.first_token += self.pending.len() as u64;
        self.pending.drain(..).flatten().map(|pending| pending.token).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

/// Validates requests and submits them to Raft.
pub(crate) struct ProposalHandler<'a> {
    pub(crate) proposals: &'a mut PendingProposals,
    pub(crate) machine: &'a mut ReplicaMachine,
    pub(crate) raft: &'a mut Raft,
}

impl ProposalHandler<'_> {
    pub(crate) fn on_propose(&mut self, now: Time, token: RequestToken, request: CommandRequest) {
        // Validate before writing, since a request that is nested too deeply could not be decoded
        // again.
        let result = match self.machine.keyspaces().check(&request.command) {
            // After startup, the entry that raised the level may not be applied yet.
            Err(KeyspaceError::FeatureLevelTooLow { .. })
                if self.machine.applied().index < self.proposals.last_recovered =>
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

    /// Proposes one of the leader's internal commands, which must not be forwarded to another
    /// leader. Returns whether it was appended.
    pub(crate) fn propose_local(&mut self, now: Time, command: Command) -> bool {
        assert!(
            self.machine.keyspaces().check(&command).is_ok(),
            "internal commands must be valid at the current feature level"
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

    /// Encodes a request after raising its timestamp to at least the latest known one.
    fn encode(&mut self, request: &mut CommandRequest) -> Bytes {
        request.time =
            request.time.max(self.proposals.last_timestamp).max(self.machine.keyspaces().clock());
        self.proposals.last_timestamp = request.time;
        let scratch = &mut self.proposals.scratch;
        request.encode(scratch);
        let bytes = Bytes::from(&scratch[..]);
        scratch.clear();
        scratch.shrink_to(SCRATCH_BYTES);
        bytes
    }
}
