//! Store errors.

use std::borrow::Cow;
use std::time::Duration;

use thiserror::Error as ThisError;

/// The reason a store call failed.
#[derive(Clone, Debug, ThisError)]
pub enum Error {
    /// The store's queues are full, or it has no leader. The request had no effect; retry later.
    #[error("the store is busy, or has no quorum")]
    Busy,
    /// The caller lacks permission. The request had no effect.
    #[error("permission denied ({reason})")]
    Denied { reason: String },
    /// The store rejected the request, which had no effect.
    #[error(transparent)]
    Rejected(#[from] synod_keyspace::Error),
    /// The store has stopped. The request had no effect.
    #[error("the store has stopped: {reason}")]
    Stopped { reason: String },
    /// The request exceeds this implementation's size limit, and had no effect.
    #[error("the request has {len} bytes; at most {max} are allowed")]
    TooLarge { len: usize, max: usize },
    /// A bounded read found the state too old.
    #[error("the state is {age:?} old")]
    TooStale { age: Duration },
    /// No member was reachable. The request had no effect; retry later.
    #[error("no member of the store can be reached: {reason}")]
    Unreachable {
        /// The members tried, and their errors.
        reason: String,
    },
    /// The request was sent, and whether it took effect is not known.
    #[error("the outcome is unknown: {reason}")]
    Unknown {
        /// The reason that no response arrived.
        reason: String,
    },
    /// This implementation lacks the feature.
    #[error("this store does not support {feature}")]
    Unsupported { feature: Cow<'static, str> },
}

impl Error {
    /// Returns the error for a client that trusts a single member but is connected to a PBFT store.
    #[must_use]
    pub fn runs_pbft() -> Self {
        let feature = "clients that trust one member, since it runs PBFT. Apps cannot run on it: the \
             daemon's decisions are not signed, and it would trust one member. Use `synod kv \
             --roster FILE`, or a store that runs Raft";
        Self::Unsupported { feature: feature.into() }
    }
}
