//! What clients asked and were told, as the checks read it and the history file keeps it.

use std::time::Instant;

use serde::Serialize;

/// Microseconds since the run began. One clock for all clients, so that "before" means something.
pub(crate) type Micros = u64;

/// A number that is written at most once: it tells which write a value comes from.
pub(crate) type Serial = u64;

/// Stands for values that members write by themselves, such as those of the etcd API's locks.
pub(crate) const INTERNAL_SERIAL: Serial = Serial::MAX;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RunClock(Instant);

impl RunClock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn now(self) -> Micros {
        u64::try_from(self.0.elapsed().as_micros()).expect("a run is shorter than that")
    }
}

/// A version of a key, as reads and watches show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct KeyVersion {
    pub(crate) key: String,
    /// `None` says that the key was deleted.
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
    /// Reads a key; from the answering member's own state if it may be stale.
    Get {
        key: String,
        may_be_stale: bool,
    },
    /// Reads all keys that begin so, at one revision.
    GetAll {
        prefix: String,
    },
    /// Writes while the lock's key is the one that was created at `token`.
    Guarded {
        lock: String,
        token: u64,
        key: String,
        serial: Serial,
    },
    /// Writes all keys at one revision, with values that are so long.
    Put {
        keys: Vec<String>,
        serial: Serial,
        len: usize,
    },
    /// Writes if the key was last modified at `expected`; zero expects none.
    Swap {
        key: String,
        expected: u64,
        serial: Serial,
    },
}

#[derive(Clone, Debug, Serialize)]
pub(crate) enum KvOutcome {
    /// Certainly not done.
    Refused(String),
    /// What was read, at this revision.
    #[serde(rename = "Seen")]
    Read { revision: u64, found: Vec<KeyVersion> },
    /// Nobody knows whether it was done, or will be.
    Unknown(String),
    /// Whether the condition held or something was there to delete, and the revision if it is told.
    Written {
        revision: Option<u64>,
        #[serde(rename = "is_done")]
        is_applied: bool,
        found: Vec<KeyVersion>,
    },
}

impl KvOutcome {
    /// The newest revision that the client knows by it.
    pub(crate) fn revision(&self) -> Option<u64> {
        match self {
            Self::Refused(_) | Self::Unknown(_) => None,
            Self::Read { revision, .. } => Some(*revision),
            Self::Written { revision, .. } => *revision,
        }
    }
}

/// A call and its answer.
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
    /// What it writes, if it does.
    pub(crate) fn serial(&self) -> Option<Serial> {
        match self.call {
            KvCall::Guarded { serial, .. }
            | KvCall::Put { serial, .. }
            | KvCall::Swap { serial, .. } => Some(serial),
            KvCall::Delete { .. } | KvCall::Get { .. } | KvCall::GetAll { .. } => None,
        }
    }
}

/// What a watcher was sent, over all the streams that it took.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct WatchRecord {
    pub(crate) client: String,
    /// Keys from the first on, and before the second.
    pub(crate) range: (String, String),
    /// The first revision that it must see.
    pub(crate) from: u64,
    pub(crate) events: Vec<KeyVersion>,
    /// When each batch came, and the revision that it ended with.
    pub(crate) arrivals: Vec<(Micros, u64)>,
    /// Revisions up to which everything was said to be delivered, and how many events had come then.
    pub(crate) bookmarks: Vec<(u64, usize)>,
    /// How often it had to go on elsewhere.
    pub(crate) resumed: u32,
}

/// A lease, from its grant until its client lost interest.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LeaseRecord {
    pub(crate) client: String,
    /// The one key that is attached to it.
    pub(crate) key: String,
    pub(crate) ttl: Micros,
    /// When the grant and each renewal that was answered well had been sent.
    pub(crate) renewed: Vec<Micros>,
    /// When the client asked for its end.
    pub(crate) revoked: Option<Micros>,
}

/// A lock, as long as its holder may think that it has it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LockRecord {
    pub(crate) client: String,
    pub(crate) lock: String,
    /// The revision that made the lock's key: later holders have higher ones.
    pub(crate) token: u64,
    pub(crate) from: Micros,
    pub(crate) until: Micros,
    /// What was written under its protection.
    pub(crate) guarded: Vec<Serial>,
}

/// Everything that the clients of a round know.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ClientHistory {
    pub(crate) ops: Vec<OpRecord>,
    #[serde(rename = "watched")]
    pub(crate) watches: Vec<WatchRecord>,
    #[serde(rename = "leased")]
    pub(crate) leases: Vec<LeaseRecord>,
    #[serde(rename = "held")]
    pub(crate) locks: Vec<LockRecord>,
}
