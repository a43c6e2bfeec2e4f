//! Read-only queries, and the ids of requests and watches.

use core::fmt;

use synod_base::{KeyspaceId, LeaseId, Revision};
use synod_keyspace::{KeyRange, RangeRequest, RecordSelector};

/// A read-only request. The machine serves it from its current state, so the replica must first
/// ensure that the state is fresh enough.
#[derive(Clone, Debug, PartialEq)]
pub enum MachineQuery {
    /// Lists the keys attached to a lease.
    LeaseKeys(LeaseId),
    LeaseList,
    Range(RangeRequest),
    /// Reads about `bytes_max` bytes of records, and at least one record if any exists.
    Records {
        keyspace: KeyspaceId,
        selector: RecordSelector,
        bytes_max: usize,
    },
    /// Starts a watch.
    Watch(OpenWatchRequest),
}

#[derive(Clone, Debug, PartialEq)]
pub struct OpenWatchRequest {
    pub watch: WatchId,
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    /// The first revision to see; `None` for the one after the newest.
    pub from: Option<Revision>,
    /// The number of batches that the watcher can initially accept.
    pub credit: u32,
}

/// Matches a response to its request. Chosen by the replica's driver.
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

/// Identifies a watch. Chosen by the replica's driver, which must never reuse an id.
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

/// The freshness that a read requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Sees every write that any member acknowledged before the read started. Takes a round trip to
    /// a quorum.
    Linearizable,
    /// Served immediately from this member's state, which may be stale.
    Serializable,
}
