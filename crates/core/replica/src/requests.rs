//! Requests that the protocol core has been given and has not answered yet.

use alloc::collections::BTreeMap;
use core::mem;

use synod_machine::{Error, ReconfigureError, RequestToken};
use synod_raft::RaftError;

use crate::output::Machine;
use crate::read::Read;

/// What the protocol core has been asked, by its own tokens, and who waits for each answer.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    asked: BTreeMap<synod_raft::RaftToken, (RequestToken, Asked)>,
    last: u64,
}

#[derive(Debug)]
pub(crate) enum Asked {
    /// A change of the membership.
    Change,
    /// What must be applied before the read may be served.
    Read(Read),
    /// That another member leads.
    Transfer,
}

impl Requests {
    pub(crate) fn is_empty(&self) -> bool {
        self.asked.is_empty()
    }

    /// Answers the token under which the protocol core is to be asked.
    pub(crate) fn add(&mut self, token: RequestToken, asked: Asked) -> synod_raft::RaftToken {
        self.last += 1;
        let of_core = synod_raft::RaftToken::new(self.last);
        self.asked.insert(of_core, (token, asked));
        of_core
    }

    pub(crate) fn remove(&mut self, token: synod_raft::RaftToken) -> Option<(RequestToken, Asked)> {
        self.asked.remove(&token)
    }

    /// Gives up everything, because the replica halts.
    pub(crate) fn give_up_all(&mut self, machine: &mut Machine, reason: &str) {
        for (token, asked) in mem::take(&mut self.asked).into_values() {
            let error = match asked {
                Asked::Change | Asked::Transfer => Error::Unknown { reason: reason.into() },
                Asked::Read(_) => Error::Stopped { reason: reason.into() },
            };
            machine.reply(token, Err(error));
        }
    }

    /// Leadership was lost. Whether a change of the membership goes through is in others' hands;
    /// the protocol core is not asked to find out. Leases run where the new leader is.
    pub(crate) fn give_up_leading(&mut self, machine: &mut Machine, not_leader: &Error) {
        self.asked.retain(|_, (token, asked)| {
            let error = match asked {
                Asked::Change => {
                    let reason = "leadership was lost while the membership was being changed";
                    Error::Unknown { reason: reason.into() }
                }
                Asked::Read(read) if read.needs_leader() => not_leader.clone(),
                Asked::Read(_) | Asked::Transfer => return true,
            };
            machine.reply(*token, Err(error));
            false
        });
    }
}

/// What a client is told when the protocol core refuses.
pub(crate) fn error_of(refusal: RaftError) -> Error {
    match refusal {
        RaftError::Busy => Error::Busy,
        RaftError::ChangeInProgress => Error::ChangeRejected(ReconfigureError::InProgress),
        RaftError::InvalidChange(why) => Error::ChangeRejected(ReconfigureError::Invalid(why)),
        RaftError::NotLeader { leader } => Error::NotLeader { leader },
        RaftError::TransferTimedOut => Error::TransferTimedOut,
        RaftError::Unknown(reason) => Error::Unknown { reason: reason.into() },
    }
}
