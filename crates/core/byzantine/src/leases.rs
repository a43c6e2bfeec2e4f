//! Lease deadlines, measured in *agreed time*: the timestamps of the decided batches.
//!
//! Under Raft the leader's timers expire leases, and renewals are not logged. Under PBFT no single
//! member is trusted. So renewals go through consensus, deadlines are replicated state, and a lease
//! expires in the first batch whose time reaches its deadline. A faulty primary can shift the
//! expiry by the clock skew that backups tolerate.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, LeaseId, Reader, Time};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaseDeadlines {
    by_lease: BTreeMap<LeaseId, Time>,
    by_time: BTreeSet<(Time, LeaseId)>,
}

impl LeaseDeadlines {
    pub(crate) fn get(&self, lease: LeaseId) -> Option<Time> {
        self.by_lease.get(&lease).copied()
    }

    pub(crate) fn first(&self) -> Option<Time> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Returns the leases that have expired at `time`, earliest first.
    pub(crate) fn due(&self, time: Time) -> impl Iterator<Item = LeaseId> {
        self.by_time.iter().take_while(move |(deadline, _)| *deadline <= time).map(|(_, id)| *id)
    }

    pub(crate) fn set(&mut self, lease: LeaseId, deadline: Time) {
        self.remove(lease);
        self.by_lease.insert(lease, deadline);
        self.by_time.insert((deadline, lease));
    }

    pub(crate) fn remove(&mut self, lease: LeaseId) {
        if let Some(deadline) = self.by_lease.remove(&lease) {
            self.by_time.remove(&(deadline, lease));
        }
    }
}

impl Encode for LeaseDeadlines {
    fn encode(&self, out: &mut Vec<u8>) {
        self.by_time.iter().copied().collect::<Vec<_>>().encode(out);
    }
}

impl Decode for LeaseDeadlines {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut deadlines = Self::default();
        for (deadline, lease) in Vec::<(Time, LeaseId)>::decode(input)? {
            deadlines.set(lease, deadline);
        }
        Ok(deadlines)
    }
}
