//! Serves reads and other requests that must not see stale state.
//!
//! A linearizable read gets an index from Raft (ReadIndex, Raft §6.4) and waits until that entry is
//! applied. This holds for every member, including one that has just started: its recovered entries
//! may be uncommitted, and the cluster may have advanced without it.

use alloc::vec::Vec;
use core::mem;

use synod_base::{LeaseId, LogIndex, Time};
use synod_keyspace::Error as KeyspaceError;
use synod_machine::{Error, LeaseStatus, MachineQuery, MachineResponse, RequestToken};
use synod_raft::Raft;

use crate::lease::LeaseTimers;
use crate::output::ReplicaMachine;

/// A request that is served once the state includes every write acknowledged before it arrived.
#[derive(Debug)]
pub(crate) enum LinearizableRead {
    LeaseKeepAlive(LeaseId),
    LeaseStatus(LeaseId),
    Query(MachineQuery),
}

impl LinearizableRead {
    /// Returns whether the request uses the lease timers, which run only on the leader.
    pub(crate) fn needs_leader(&self) -> bool {
        !matches!(self, Self::Query(_))
    }
}

/// Reads that wait until an entry is applied, in order of arrival.
#[derive(Debug, Default)]
pub(crate) struct WaitingReads {
    reads: Vec<(LogIndex, RequestToken, LinearizableRead)>,
}

impl WaitingReads {
    pub(crate) fn push(&mut self, index: LogIndex, token: RequestToken, read: LinearizableRead) {
        self.reads.push((index, token, read));
    }

    /// Removes all reads and returns their tokens.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = RequestToken> + use<> {
        mem::take(&mut self.reads).into_iter().map(|(_, token, _)| token)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }
}

pub(crate) struct ReadServer<'a> {
    pub(crate) machine: &'a mut ReplicaMachine,
    pub(crate) leases: &'a mut LeaseTimers,
    pub(crate) raft: &'a Raft,
}

impl ReadServer<'_> {
    /// Serves the reads whose index is applied.
    pub(crate) fn serve_ready(&mut self, now: Time, waiting: &mut WaitingReads) {
        let applied = self.machine.applied().index;
        for (_, token, read) in waiting.reads.extract_if(.., |(index, ..)| *index <= applied) {
            self.serve(now, token, read);
        }
    }

    fn serve(&mut self, now: Time, token: RequestToken, read: LinearizableRead) {
        let result = match read {
            LinearizableRead::Query(query) => return self.machine.serve(now, token, query),
            _ if !self.leases.is_running() => Err(not_leader(self.raft)),
            LinearizableRead::LeaseKeepAlive(lease) => {
                lease_response(lease, self.leases.renew(now, lease))
            }
            LinearizableRead::LeaseStatus(lease) => {
                lease_response(lease, self.leases.status(now, lease))
            }
        };
        self.machine.reply(token, result);
    }
}

pub(crate) fn not_leader(raft: &Raft) -> Error {
    Error::NotLeader { leader: raft.status().leader }
}

fn lease_response(lease: LeaseId, status: Option<LeaseStatus>) -> Result<MachineResponse, Error> {
    status.map(MachineResponse::Lease).ok_or(Error::Rejected(KeyspaceError::LeaseNotFound(lease)))
}
