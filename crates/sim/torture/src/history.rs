//! The clients' calls and their outcomes, which are checked and saved to the history file.

use std::time::Instant;

use serde::Serialize;

/// Microseconds since the start of the run. All clients share one clock, so their times are
/// comparable.
pub(crate) type Micros = u64;

/// A write's unique number. It is stored as the value, so that every read shows which write it saw.
pub(crate) type Serial = u64;

/// The serial of values that members write themselves, such as etcd lock keys.
pub(crate) const INTERNAL_SERIAL: Serial = Serial::MAX;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RunClock(Instant);

impl RunClock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn now(self) -> Micros {
        u64::try_from(self.0.elapsed().as_micros()).expect("elapsed time fits u64")
    }
}

/// A version of a key, as reads and watches return it. `created` and `modified` are revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct KeyVersion {
    pub(crate) key: String,
    /// `None` for a deletion.
    pub(crate) serial: Option<Serial>,
    pub(crate) created: u64,
    pub(crate) modified: u64,
    pub(crate) version: u64,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) enum KvCall {
    Delete {
        key: String,
    },
    /// Reads a key; from the member's local state if `may_be_stale`.
    Get {
        key: String,
        may_be_stale: bool,
    },
    /// Reads all keys with the prefix at one revision.
    GetAll {
        prefix: String,
    },
    /// Writes only if the lock's key has the create revision `token`.
    Guarded {
        lock: String,
        token: u64,
        key: String,
        serial: Serial,
    },
    /// Atomically writes a value of `len` bytes to all keys.
    Put {
        keys: Vec<String>,
        serial: Serial,
        len: usize,
    },
    /// Writes if the key was last modified at `expected`. Zero expects the key to be absent.
    Swap {
        key: String,
        expected: u64,
        serial: Serial,
    },
}

#[derive(Clone, Debug, Serialize)]
pub(crate) enum KvOutcome {
    /// The call definitely had no effect.
    Refused(String),
    /// The result of a read.
    #[serde(rename = "Seen")]
    Read { revision: u64, found: Vec<KeyVersion> },
    /// The call may have been applied, or may still be.
    Unknown(String),
    /// The result of a write. `is_applied` is false if the condition failed or there was nothing to
    /// delete. After a failed swap, `found` holds the key's current version.
    Written {
        revision: Option<u64>,
        #[serde(rename = "is_done")]
        is_applied: bool,
        found: Vec<KeyVersion>,
    },
}

impl KvOutcome {
    /// Returns the revision in the response, if any.
    pub(crate) fn revision(&self) -> Option<u64> {
        match self {
            Self::Refused(_) | Self::Unknown(_) => None,
            Self::Read { revision, .. } => Some(*revision),
            Self::Written { revision, .. } => *revision,
        }
    }
}

/// A call with its timing and outcome.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct OpRecord {
    pub(crate) client: String,
    pub(crate) sent: Micros,
    #[serde(rename = "answered")]
    pub(crate) completed: Micros,
    pub(crate) call: KvCall,
    pub(crate) outcome: KvOutcome,
}

impl OpRecord {
    /// Returns the serial that the call writes, if any.
    pub(crate) fn serial(&self) -> Option<Serial> {
        match self.call {
            KvCall::Guarded { serial, .. }
            | KvCall::Put { serial, .. }
            | KvCall::Swap { serial, .. } => Some(serial),
            KvCall::Delete { .. } | KvCall::Get { .. } | KvCall::GetAll { .. } => None,
        }
    }
}

/// The events that a watcher received, across all its streams.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct WatchRecord {
    pub(crate) client: String,
    /// A half-open key range.
    pub(crate) range: (String, String),
    /// The first revision that the watcher must see. Zero starts at the current revision, and is
    /// replaced once that is known.
    pub(crate) from: u64,
    pub(crate) events: Vec<KeyVersion>,
    /// The arrival time and last revision of each batch.
    pub(crate) arrivals: Vec<(Micros, u64)>,
    /// The revision of each progress notification, and the number of events received before it.
    pub(crate) bookmarks: Vec<(u64, usize)>,
    /// Number of reconnects.
    pub(crate) resumed: u32,
}

/// A lease, from its grant until its client revoked or abandoned it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LeaseRecord {
    pub(crate) client: String,
    /// The only key attached to the lease.
    pub(crate) key: String,
    pub(crate) ttl: Micros,
    /// Send times of the grant and of each successful renewal.
    pub(crate) renewed: Vec<Micros>,
    /// Send time of the revoke request.
    pub(crate) revoked: Option<Micros>,
}

/// An interval in which a client may assume that it holds a lock.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LockRecord {
    pub(crate) client: String,
    pub(crate) lock: String,
    /// The fencing token: the create revision of the lock's key. Later holders have higher tokens.
    pub(crate) token: u64,
    pub(crate) from: Micros,
    pub(crate) until: Micros,
    /// The writes made under the lock.
    pub(crate) guarded: Vec<Serial>,
}

/// A read of Consul's API.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct IndexRecord {
    pub(crate) path: String,
    pub(crate) may_be_stale: bool,
    pub(crate) sent: Micros,
    pub(crate) completed: Micros,
    pub(crate) index: u64,
    pub(crate) body: String,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct ConsulHistory {
    /// The token of each is the index of its acquisition.
    pub(crate) locks: Vec<LockRecord>,
    pub(crate) reads: Vec<IndexRecord>,
}

/// The observations of all clients in one round.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ClientHistory {
    pub(crate) ops: Vec<OpRecord>,
    #[serde(rename = "watched")]
    pub(crate) watches: Vec<WatchRecord>,
    #[serde(rename = "leased")]
    pub(crate) leases: Vec<LeaseRecord>,
    #[serde(rename = "held")]
    pub(crate) locks: Vec<LockRecord>,
    pub(crate) consul: ConsulHistory,
}
