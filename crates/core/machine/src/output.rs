//! The actions that a replica requests from its driver.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{KeyspaceId, LeaseId, LogIndex, MemberId, Position, Revision, Ticket};
use synod_keyspace::{ApplyEffects, AttachedKey, Event, RangeResponse, StoredRecord};
use synod_wal::{DiskOp, FileName};
use thiserror::Error as ThisError;

use crate::request::{RequestToken, WatchId};
use crate::warning::MachineWarning;

/// An action for the driver. `M` is the consensus protocol's message type.
#[derive(Clone, Debug, PartialEq)]
pub enum MachineOutput<M> {
    /// Run disk operations, then report `DiskDone`. At the first failure, report `DiskFailed` or
    /// `SnapshotFailed`, depending on the lane.
    Disk(DiskJob),
    /// Read part of a file in the background, then report `DiskRead`.
    DiskRead {
        ticket: Ticket,
        file: FileName,
        offset: u64,
        len: usize,
    },
    /// A keyspace has new records; wake the readers that wait for them.
    RecordsAppended {
        keyspace: KeyspaceId,
        /// The position of the newest record.
        last: Position,
    },
    /// Stop. All further requests fail with [`Error::Stopped`].
    Halt {
        reason: String,
    },
    Reply {
        token: RequestToken,
        result: Result<MachineResponse, Error>,
    },
    /// Send a message to another member. Messages may be lost, reordered and repeated.
    Send {
        to: MemberId,
        message: M,
        /// The message must not be sent until this or a later job of [`DiskLane::Log`] is done. A
        /// crash before then must drop it.
        after: Option<Ticket>,
    },
    /// Log a warning for the operator.
    Warn(MachineWarning),
    /// Deliver a batch to a watcher. This uses one credit.
    WatchBatch {
        watch: WatchId,
        /// The events of whole revisions, in order. Never empty.
        events: Vec<Arc<Event>>,
        /// Everything up to and including this revision was delivered.
        revision: Revision,
    },
    /// The watch has ended. It uses up no credit.
    WatchEnded {
        watch: WatchId,
        error: Error,
    },
}

impl<M> MachineOutput<M> {
    /// Converts the output to another protocol's message type.
    ///
    /// # Errors
    /// Fails with the recipient and the message if this is a [`Send`](Self::Send).
    pub fn without_message<N>(self) -> Result<MachineOutput<N>, (MemberId, M)> {
        Ok(match self {
            Self::Disk(job) => MachineOutput::Disk(job),
            Self::DiskRead { ticket, file, offset, len } => {
                MachineOutput::DiskRead { ticket, file, offset, len }
            }
            Self::RecordsAppended { keyspace, last } => {
                MachineOutput::RecordsAppended { keyspace, last }
            }
            Self::Halt { reason } => MachineOutput::Halt { reason },
            Self::Reply { token, result } => MachineOutput::Reply { token, result },
            Self::Send { to, message, .. } => return Err((to, message)),
            Self::Warn(warning) => MachineOutput::Warn(warning),
            Self::WatchBatch { watch, events, revision } => {
                MachineOutput::WatchBatch { watch, events, revision }
            }
            Self::WatchEnded { watch, error } => MachineOutput::WatchEnded { watch, error },
        })
    }
}

/// Disk operations to run in order. Jobs of one lane run in the order they were emitted; lanes are
/// independent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskJob {
    pub lane: DiskLane,
    /// Identifies the job within its lane.
    pub ticket: Ticket,
    pub ops: Vec<DiskOp>,
}

/// The failure of a job of the snapshot lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskJobFailure {
    /// The file; `None` for the directory.
    pub file: Option<FileName>,
    /// Whether the disk was full.
    pub is_full: bool,
    /// The error message, including the file name.
    pub reason: String,
}

/// An independent queue of disk jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLane {
    /// Log writes, which requests wait for.
    Log,
    /// Background work: snapshots, record files and removals.
    Snapshot,
}

/// The response to a successful request.
#[derive(Clone, Debug, PartialEq)]
pub enum MachineResponse {
    /// The effects of a proposal.
    Applied(ApplyEffects),
    Lease(LeaseStatus),
    /// The keys attached to a lease, by keyspace and key.
    LeaseKeys(Vec<AttachedKey>),
    /// Every lease, by id.
    Leases(Vec<LeaseId>),
    LeadershipTransferred {
        to: MemberId,
    },
    /// The membership change is complete.
    MembershipChanged,
    Range(RangeResponse),
    /// Records of streams.
    Records {
        records: Vec<Arc<StoredRecord>>,
        /// The position to continue from with the same [selector](synod_keyspace::RecordSelector).
        /// Zero if a backward read has reached the start. For a forward read of a stream, the
        /// position up to which it was read.
        next: Position,
        /// The selected stream's revision, even if its records were dropped.
        revision: Revision,
    },
    /// A snapshot is durable.
    Snapshot {
        /// The last entry that the snapshot includes.
        index: LogIndex,
    },
    WatchOpened {
        /// The first revision that the watch can deliver.
        start: Revision,
    },
}

/// A lease and the time it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    pub lease: LeaseId,
    /// The granted time to live.
    pub ttl: Duration,
    pub remaining: Duration,
}

/// The reason a request failed.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// Too many writes are pending, a leadership transfer is taking too long, or a snapshot
    /// exceeded its hold limits. The request had no effect.
    #[error("the replica is busy")]
    Busy,
    /// The membership change is invalid or cannot start now. The request had no effect.
    #[error(transparent)]
    ChangeRejected(ReconfigureError),
    /// This member is not permitted to make the request, which had no effect.
    #[error("permission denied ({reason})")]
    Denied { reason: String },
    /// This member is not known to be the leader or, for a read or write, no leader was found in
    /// time. The request had no effect.
    #[error("this member is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<MemberId>,
    },
    /// The keyspaces rejected the request, which had no effect.
    #[error(transparent)]
    Rejected(#[from] synod_keyspace::Error),
    /// The replica has halted. The request had no effect.
    #[error("the replica has stopped: {reason}")]
    Stopped { reason: String },
    /// The request exceeds the maximum entry size, and had no effect.
    #[error("the request has {len} bytes; at most {max} are allowed")]
    TooLarge { len: usize, max: usize },
    /// No member took over in time, so the old leader continues.
    #[error("the leadership transfer timed out")]
    TransferTimedOut,
    /// This member lost track of the request in flight. It may have taken effect, or may do so
    /// later.
    #[error("the outcome is unknown: {reason}")]
    Unknown { reason: String },
}

/// The reason a membership change was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
pub enum ReconfigureError {
    #[error("a membership change can't start now: one is in progress, or the leader is too new")]
    InProgress,
    /// The change would leave the cluster without a voter, or changes nothing.
    #[error("invalid membership change: {0}")]
    Invalid(&'static str),
}
