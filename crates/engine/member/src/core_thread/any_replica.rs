//! A common interface to the Raft and PBFT replicas.

use synod_base::{LogIndex, Time};
use synod_keyspace::Keyspaces;
use synod_replica::{
    ChecksumLookup, Error, ReadConsistency, Replica, ReplicaInput, ReplicaOutputs,
};

use crate::core_thread::pbft_driver::PbftDriver;
use crate::raft;
use crate::slow_writes::WriteRole;
use crate::view::{PeerActivity, ReplicaView};

pub(crate) enum AnyReplica {
    Pbft(Box<PbftDriver>),
    Raft(Box<Replica>),
}

impl AnyReplica {
    pub(crate) fn handle_input(&mut self, now: Time, input: ReplicaInput) {
        match self {
            Self::Pbft(driver) => driver.handle_input(now, input),
            Self::Raft(replica) => replica.handle(now, input),
        }
    }

    pub(crate) fn flush(&mut self, now: Time) -> ReplicaOutputs {
        match self {
            Self::Pbft(driver) => driver.flush(now),
            Self::Raft(replica) => replica.flush(now),
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        match self {
            Self::Pbft(driver) => driver.replica().next_timeout(),
            Self::Raft(replica) => replica.next_timeout(),
        }
    }

    /// Returns whether the replica has no work in flight that a shutdown must wait for.
    pub(crate) fn is_settled(&self) -> bool {
        match self {
            Self::Pbft(driver) => driver.replica().is_settled(),
            Self::Raft(replica) => replica.is_settled(),
        }
    }

    /// Returns whether the keyspaces are empty because a snapshot is being loaded.
    pub(crate) fn is_loading(&self) -> bool {
        matches!(self, Self::Raft(replica) if replica.is_loading())
    }

    pub(crate) fn keyspaces(&self) -> &Keyspaces {
        match self {
            Self::Pbft(driver) => driver.replica().keyspaces(),
            Self::Raft(replica) => replica.keyspaces(),
        }
    }

    /// Starts or stops recording checksums for the divergence monitor. Does nothing under PBFT,
    /// whose checkpoints already compare states.
    pub(crate) fn record_checksums(&mut self, enabled: bool) {
        match self {
            Self::Pbft(_) => {}
            Self::Raft(replica) if enabled => replica.start_checksums(),
            Self::Raft(replica) => replica.stop_checksums(),
        }
    }

    pub(crate) fn checksum_at(&mut self, index: LogIndex) -> ChecksumLookup {
        match self {
            Self::Pbft(_) => ChecksumLookup::Unavailable,
            Self::Raft(replica) => replica.checksum_at(index),
        }
    }

    /// Returns the member's role in a write. Every PBFT member counts as a follower, because its
    /// writes wait for peers.
    pub(crate) fn write_role(&self) -> WriteRole {
        match self {
            Self::Pbft(_) => WriteRole::Follower,
            Self::Raft(replica) => raft::write_role(replica),
        }
    }

    pub(crate) fn effective_consistency(&self, requested: ReadConsistency) -> ReadConsistency {
        match self {
            Self::Pbft(_) => requested,
            Self::Raft(replica) => raft::effective_consistency(replica, requested),
        }
    }

    /// Returns the Raft status and membership.
    ///
    /// # Errors
    /// Fails under PBFT, which has no leader to forward requests to.
    pub(crate) fn view(&self, last_seen: &PeerActivity, now: Time) -> Result<ReplicaView, Error> {
        match self {
            Self::Pbft(_) => Err(Error::NotLeader { leader: None }),
            Self::Raft(replica) => Ok(raft::view(replica, last_seen, now)),
        }
    }
}
