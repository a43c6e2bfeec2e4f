//! Requests that the protocol core has been given and has not answered yet.

use alloc::collections::BTreeMap;
use core::mem;

use synod_machine::{Error, ReconfigureError, RequestToken};
use synod_raft::RaftError;

use crate::output::ReplicaMachine;
use crate::read::LinearizableRead;

/// What the protocol core has been asked, by its own tokens, and who waits for each answer.
#[derive(Debug, Default)]
pub(crate) struct PendingRaftRequests {
    pending: BTreeMap<synod_raft::RaftToken, (RequestToken, RaftRequest)>,
    last_token: u64,
}

#[derive(Debug)]
pub(crate) enum RaftRequest {
    /// A change of the membership.
    ChangeMembership,
    /// What must be applied before the read may be served.
    Read(LinearizableRead),
    /// That another member leads.
    TransferLeadership,
}

impl PendingRaftRequests {
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Answers the token under which the protocol core is to be asked.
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

    /// Gives up everything, because the replica halts.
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

    /// Leadership was lost. Whether a change of the membership goes through is in others' hands;
    /// the protocol core is not asked to find out. Leases run where the new leader is.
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

/// What a client is told when the protocol core refuses.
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
