//! What clients ask of the present state, and what names their requests.

use core::fmt;

use synod_base::{KeyspaceId, LeaseId, Revision};
use synod_keyspace::{KeyRange, RangeRequest, RecordSelector};

/// A request that changes nothing. The machine serves it from whatever state it has, so the replica
/// first sees to it that the state is fresh enough.
#[derive(Clone, Debug, PartialEq)]
pub enum MachineQuery {
    /// Which keys are attached to a lease.
    LeaseKeys(LeaseId),
    LeaseList,
    Range(RangeRequest),
    /// Records of streams: about `bytes_max` of them, and at least one if there is any.
    Records {
        keyspace: KeyspaceId,
        selector: RecordSelector,
        bytes_max: usize,
    },
    /// Starts a watch.
    Watch(OpenWatchRequest),
}

/// What a watch is opened with.
#[derive(Clone, Debug, PartialEq)]
pub struct OpenWatchRequest {
    pub watch: WatchId,
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    /// The first revision to see; `None` for the one after the newest.
    pub from: Option<Revision>,
    /// How many batches the watcher can take.
    pub credit: u32,
}

/// Names a request until it is answered. Whoever drives the replica chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(u64);

impl RequestToken {
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Names a watch. Whoever drives the replica chooses it, never twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(u64);

impl WatchId {
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for WatchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Sees every write acknowledged before the read began, on whichever member. It takes a round
    /// trip to a quorum.
    Linearizable,
    /// Answered at once from this member's state, which may be old.
    Serializable,
}
