//! The replica of either protocol, as the core thread speaks to it.

use synod_base::{LogIndex, Time};
use synod_keyspace::Keyspaces;
use synod_replica::{
    ChecksumLookup, Error, ReadConsistency, Replica, ReplicaInput, ReplicaOutputs,
};

use crate::core_thread::pbft_driver::Driver;
use crate::raft;
use crate::slow_writes::Standing;
use crate::view::{Heard, View};

pub(crate) enum Protocol {
    Pbft(Box<Driver>),
    Raft(Box<Replica>),
}

impl Protocol {
    pub(crate) fn take(&mut self, now: Time, input: ReplicaInput) {
        match self {
            Self::Pbft(driver) => driver.take(now, input),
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

    pub(crate) fn is_settled(&self) -> bool {
        match self {
            Self::Pbft(driver) => driver.replica().is_settled(),
            Self::Raft(replica) => replica.is_settled(),
        }
    }

    /// Whether the keyspaces are empty because a snapshot is being loaded.
    pub(crate) fn is_loading(&self) -> bool {
        matches!(self, Self::Raft(replica) if replica.is_loading())
    }

    pub(crate) fn keyspaces(&self) -> &Keyspaces {
        match self {
            Self::Pbft(driver) => driver.replica().keyspaces(),
            Self::Raft(replica) => replica.keyspaces(),
        }
    }

    /// PBFT compares states in its own checkpoints, and records nothing here.
    pub(crate) fn record_checksums(&mut self, is_on: bool) {
        match self {
            Self::Pbft(_) => {}
            Self::Raft(replica) if is_on => replica.start_checksums(),
            Self::Raft(replica) => replica.stop_checksums(),
        }
    }

    pub(crate) fn checksum_at(&mut self, index: LogIndex) -> ChecksumLookup {
        match self {
            Self::Pbft(_) => ChecksumLookup::Unavailable,
            Self::Raft(replica) => replica.checksum_at(index),
        }
    }

    /// Under PBFT every member's write waits for the others.
    pub(crate) fn standing(&self) -> Standing {
        match self {
            Self::Pbft(_) => Standing::Follows,
            Self::Raft(replica) => raft::standing(replica),
        }
    }

    pub(crate) fn consistency(&self, wanted: ReadConsistency) -> ReadConsistency {
        match self {
            Self::Pbft(_) => wanted,
            Self::Raft(replica) => raft::consistency(replica, wanted),
        }
    }

    /// # Errors
    /// Under PBFT, which has no leader to ask for anything.
    pub(crate) fn view(&self, heard: &Heard, now: Time) -> Result<View, Error> {
        match self {
            Self::Pbft(_) => Err(Error::NotLeader { leader: None }),
            Self::Raft(replica) => Ok(raft::view(replica, heard, now)),
        }
    }
}
