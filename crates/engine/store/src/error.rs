//! Why a call on the port failed.

use std::borrow::Cow;
use std::time::Duration;

use thiserror::Error as ThisError;

/// Why a call on the port failed.
#[derive(Clone, Debug, ThisError)]
pub enum Error {
    /// The store's queues are full, or it has no leader. Nothing was done; try again later.
    #[error("the store is busy, or has no quorum")]
    Busy,
    /// The store does not let the caller do that. Nothing was done.
    #[error("permission denied ({reason})")]
    Denied { reason: String },
    /// The store refused the request. Nothing was changed.
    #[error(transparent)]
    Rejected(#[from] synod_keyspace::Error),
    /// The store has stopped. Nothing was done.
    #[error("the store has stopped: {reason}")]
    Stopped { reason: String },
    /// The request is longer than this body takes. Nothing was done.
    #[error("the request has {len} bytes; at most {max} are allowed")]
    TooLarge {
        /// Its bytes.
        len: usize,
        /// The bytes allowed.
        max: usize,
    },
    /// A bounded read found the state too old.
    #[error("the state is {age:?} old")]
    TooStale { age: Duration },
    /// No member could be reached. Nothing was done; try again later.
    #[error("no member of the store can be reached: {reason}")]
    Unreachable {
        /// Who was tried, and what came of it.
        reason: String,
    },
    /// The request was sent, and whether it took effect is not known.
    #[error("the outcome is unknown: {reason}")]
    Unknown {
        /// What cut the answer off.
        reason: String,
    },
    /// This body of the port cannot do that.
    #[error("this store does not support {feature}")]
    Unsupported { feature: Cow<'static, str> },
}

impl Error {
    /// What a client that believes one member says when it finds a PBFT store.
    #[must_use]
    pub fn runs_pbft() -> Self {
        let feature = "clients that believe one member, since it runs PBFT. Apps cannot run on it: \
                    the daemon's decisions are not signed, and it would believe one member. Use \
                    `synod kv --roster FILE`, or a store that runs Raft";
        Self::Unsupported { feature: feature.into() }
    }
}
