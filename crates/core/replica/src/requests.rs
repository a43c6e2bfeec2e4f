//! Tracks the reads, membership changes and leadership transfers that wait for Raft.

use alloc::collections::BTreeMap;
use core::mem;

use synod_machine::{Error, ReconfigureError, RequestToken};
use synod_raft::RaftError;

use crate::output::ReplicaMachine;
use crate::read::LinearizableRead;

/// Maps Raft tokens to the client requests that wait for them.
#[derive(Debug, Default)]
pub(crate) struct PendingRaftRequests {
    pending: BTreeMap<synod_raft::RaftToken, (RequestToken, RaftRequest)>,
    last_token: u64,
}

#[derive(Debug)]
pub(crate) enum RaftRequest {
    ChangeMembership,
    /// A read that waits for its read index.
    Read(LinearizableRead),
    TransferLeadership,
}

impl PendingRaftRequests {
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Registers a request and returns the token to submit to Raft.
    pub(crate) fn add(
        &mut self,
        token: RequestToken,
        request: RaftRequest,
    ) -> synod_raft::RaftToken {
        self.last_token += 1;
        let raft_token = synod_raft::RaftToken::new(self.last_token);
        self.pending.insert(raft_token, (token, request));
        raft_token
    }

    pub(crate) fn remove(
        &mut self,
        token: synod_raft::RaftToken,
    ) -> Option<(RequestToken, RaftRequest)> {
        self.pending.remove(&token)
    }

    /// Fails all requests because the replica is halting.
    pub(crate) fn fail_all(&mut self, machine: &mut ReplicaMachine, reason: &str) {
        for (token, request) in mem::take(&mut self.pending).into_values() {
            let error = match request {
                RaftRequest::ChangeMembership | RaftRequest::TransferLeadership => {
                    Error::Unknown { reason: reason.into() }
                }
                RaftRequest::Read(_) => Error::Stopped { reason: reason.into() },
            };
            machine.reply(token, Err(error));
        }
    }

    /// Fails the requests that need this member to lead. A membership change now depends on the
    /// next leader, so its outcome is reported as unknown without waiting for Raft. Lease requests
    /// must go to the new leader.
    pub(crate) fn on_leadership_lost(&mut self, machine: &mut ReplicaMachine, not_leader: &Error) {
        self.pending.retain(|_, (token, request)| {
            let error = match request {
                RaftRequest::ChangeMembership => {
                    let reason = "leadership was lost while the membership was being changed";
                    Error::Unknown { reason: reason.into() }
                }
                RaftRequest::Read(read) if read.needs_leader() => not_leader.clone(),
                RaftRequest::Read(_) | RaftRequest::TransferLeadership => return true,
            };
            machine.reply(*token, Err(error));
            false
        });
    }
}

pub(crate) fn to_client_error(error: RaftError) -> Error {
    match error {
        RaftError::Busy => Error::Busy,
        RaftError::ChangeInProgress => Error::ChangeRejected(ReconfigureError::InProgress),
        RaftError::InvalidChange(reason) => {
            Error::ChangeRejected(ReconfigureError::Invalid(reason))
        }
        RaftError::NotLeader { leader } => Error::NotLeader { leader },
        RaftError::TransferTimedOut => Error::TransferTimedOut,
        RaftError::Unknown(reason) => Error::Unknown { reason: reason.into() },
    }
}
