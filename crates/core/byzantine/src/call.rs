//! What the commands of a signed request mean to the store, and what members sign in reply.
//!
//! Reads are ordered like writes, so every honest member gives the same bytes.

use alloc::vec::Vec;

use synod_base::{KeyspaceId, LeaseId, Revision, fields, variants};
use synod_keyspace::{
    AttachedKey, Command, CommandOutcome, Error, Event, KeyRange, KeyspaceStats, RangeRequest,
    RangeResponse, RequestOrigin,
};
use synod_pbft::PbftRequestError;
use thiserror::Error as ThisError;

/// One of [`Operation::Commands`](synod_pbft::Operation::Commands), in its canonical bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftCall {
    Apply {
        origin: RequestOrigin,
        command: Command,
    },
    /// The next events of a range, from a revision on or after the newest. `skip` of them came with earlier pages.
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

/// A [`Reply`](synod_pbft::Reply)'s result, in its canonical bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftResponse {
    /// One for each call, in order.
    Results(Vec<CallResult>),
    /// So many members consent to the roster now. It takes over when there are `needed`.
    Endorsed {
        count: u32,
        needed: u32,
    },
    Rejected(PbftRequestError),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallResult {
    Applied(CommandOutcome),
    /// Everything up to and including `revision` is in it, and perhaps a part of the next revision. `is_all`
    /// says that no more follow yet.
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

/// A lease and what is left of it, by the agreed time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTime {
    pub lease: LeaseId,
    pub ttl_ms: u64,
    pub remaining_ms: u64,
}

/// Why a call did nothing.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum PbftCallError {
    /// Asked for again, in a later batch, it is done.
    #[error("this key has had its share of the batch")]
    Busy,
    #[error("the members cannot read the call")]
    Malformed,
    #[error("the roster lets this key only read")]
    ReadOnly,
    #[error(transparent)]
    Rejected(Error),
    /// Asked for alone, or with a limit, it may fit.
    #[error(
        "the answers to one request may have {} bytes; read less at a time",
        PbftResponse::BYTES_MAX
    )]
    TooLong,
    #[error("a PBFT store has no streams, and takes no commands that only members give")]
    Unsupported,
}

impl PbftCall {
    /// Whether it needs a key that may write.
    #[must_use]
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Apply { .. } | Self::LeaseKeepAlive(_))
    }
}

impl PbftResponse {
    /// A read that would make the answers longer than this fails.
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
variants!(CallResult, "the kind of an answer" {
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
