//! The store calls inside a signed request, and the responses that members sign.
//!
//! Reads are ordered like writes, so every honest member returns the same bytes.

use alloc::vec::Vec;

use synod_base::{KeyspaceId, LeaseId, Revision, fields, variants};
use synod_keyspace::{
    AttachedKey, Command, CommandOutcome, Error, Event, KeyRange, KeyspaceStats, RangeRequest,
    RangeResponse, RequestOrigin,
};
use synod_pbft::PbftRequestError;
use thiserror::Error as ThisError;

/// The decoded form of one element of
/// [`PbftOperation::Commands`](synod_pbft::PbftOperation::Commands).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftCall {
    Apply {
        origin: RequestOrigin,
        command: Command,
    },
    /// Reads a range's events, starting at `from`, or after the newest revision if that is `None`.
    /// Omits the first `skip` events, which earlier pages returned.
    Events {
        keyspace: KeyspaceId,
        range: KeyRange,
        from: Option<Revision>,
        skip: u32,
    },
    LeaseKeepAlive(LeaseId),
    LeaseKeys(LeaseId),
    LeaseStatus(LeaseId),
    Leases,
    Range(RangeRequest),
    Stats(KeyspaceId),
}

/// The decoded result of a [`SignedReply`](synod_pbft::SignedReply).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftResponse {
    /// One for each call, in order.
    Results(Vec<CallResult>),
    /// `count` members have endorsed the roster. It takes effect once `needed` members have.
    Endorsed {
        count: u32,
        needed: u32,
    },
    Rejected(PbftRequestError),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallResult {
    Applied(CommandOutcome),
    /// All events up to and including `revision`, and possibly part of the next revision.
    /// `is_caught_up` means that no further events exist yet.
    Events {
        events: Vec<Event>,
        revision: Revision,
        is_caught_up: bool,
    },
    Failed(PbftCallError),
    Lease(LeaseTime),
    LeaseKeys(Vec<AttachedKey>),
    Leases(Vec<LeaseId>),
    Range(RangeResponse),
    Stats(KeyspaceStats),
}

/// A lease's TTL and remaining time, measured on the consensus clock (the timestamps of the decided
/// batches).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTime {
    pub lease: LeaseId,
    pub ttl_ms: u64,
    pub remaining_ms: u64,
}

/// The reason a call failed. A failed call has no effect.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum PbftCallError {
    /// The call can be retried in a later batch.
    #[error("this key has used up its read budget for the batch")]
    Busy,
    #[error("the members failed to decode the call")]
    Malformed,
    #[error("the roster grants this key read-only access")]
    ReadOnly,
    #[error(transparent)]
    Rejected(Error),
    /// The call may succeed in a request of its own, or with a limit.
    #[error("the response exceeds {} bytes; read less at a time", PbftResponse::BYTES_MAX)]
    TooLong,
    #[error("a PBFT store supports neither streams nor internal commands")]
    Unsupported,
}

impl PbftCall {
    /// Returns whether the call needs write access.
    #[must_use]
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Apply { .. } | Self::LeaseKeepAlive(_))
    }
}

impl PbftResponse {
    /// A read fails if it would make the response larger than this.
    pub const BYTES_MAX: usize = 4 << 20;
}

fields!(LeaseTime { lease, ttl_ms, remaining_ms });
variants!(PbftCall, "the kind of a call" {
    0 => Apply { origin, command },
    1 => Range(request),
    2 => Events { keyspace, range, from, skip },
    3 => Stats(keyspace),
    4 => LeaseKeepAlive(lease),
    5 => LeaseStatus(lease),
    6 => LeaseKeys(lease),
    7 => Leases,
});
variants!(PbftResponse, "the kind of a response" {
    0 => Results(results),
    1 => Endorsed { count, needed },
    2 => Rejected(reason),
});
variants!(CallResult, "the kind of a call result" {
    0 => Applied(outcome),
    1 => Range(response),
    2 => Events { events, revision, is_caught_up },
    3 => Stats(stats),
    4 => Lease(time),
    5 => LeaseKeys(keys),
    6 => Leases(leases),
    7 => Failed(failure),
});
variants!(PbftCallError, "the kind of a failure" {
    0 => Rejected(error), 1 => Malformed, 2 => ReadOnly, 3 => TooLong, 4 => Unsupported, 5 => Busy,
});
