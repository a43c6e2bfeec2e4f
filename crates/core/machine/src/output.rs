//! What a replica wants done.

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

/// Something to do. `M` is a message of the protocol that orders the entries.
#[derive(Clone, Debug, PartialEq)]
pub enum MachineOutput<M> {
    /// Execute disk operations, then answer `DiskDone`; at the first that
    /// fails, `DiskFailed` or
    /// `SnapshotFailed`, by the lane.
    Disk(DiskJob),
    /// Read a part of a file and answer `DiskRead`. Nobody waits.
    DiskRead {
        ticket: Ticket,
        file: FileName,
        offset: u64,
        len: usize,
    },
    /// A keyspace has new records, up to this one. Whoever waits for some may read them.
    RecordsAppended {
        keyspace: KeyspaceId,
        /// Its last record.
        last: Position,
    },
    /// Stop: the replica answers nothing more but [`Error::Stopped`].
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
        /// It must not leave before the job of [`DiskLane::Log`] with this ticket, or a later one, is
        /// done. A crash before that must lose it.
        after: Option<Ticket>,
    },
    /// Tell the operator.
    Warn(MachineWarning),
    /// Hand a batch to a watcher; it uses up one credit.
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
    /// The same output as one of any protocol.
    ///
    /// # Errors
    /// With the receiver and the message, if it is a [`Send`](Self::Send).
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

/// Disk operations to be executed in order. Jobs of one lane are executed in the order they were
/// put out; lanes are independent of each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskJob {
    pub lane: DiskLane,
    /// Names the job within its lane.
    pub ticket: Ticket,
    pub ops: Vec<DiskOp>,
}

/// What failed of a job of the snapshots' lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskJobFailure {
    /// The file; `None` for the directory.
    pub file: Option<FileName>,
    /// There was no room.
    pub is_full: bool,
    /// What failed, naming the file.
    pub reason: String,
}

/// What a disk job is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLane {
    /// The log. Someone waits for it.
    Log,
    /// Snapshots being cut or received, and files that can go. Nobody waits.
    Snapshot,
}

#[derive(Clone, Debug, PartialEq)]
pub enum MachineResponse {
    /// What a proposal did.
    Applied(ApplyEffects),
    Lease(LeaseStatus),
    /// The keys attached to a lease, by keyspace and key.
    LeaseKeys(Vec<AttachedKey>),
    /// Every lease, by id.
    Leases(Vec<LeaseId>),
    /// Another member leads.
    LeadershipTransferred {
        to: MemberId,
    },
    /// The membership change is complete.
    MembershipChanged,
    /// What was read.
    Range(RangeResponse),
    /// Records of streams.
    Records {
        records: Vec<Arc<StoredRecord>>,
        /// What to pick next in the same way: [`After`](synod_keyspace::Pick) it, or back from it. Zero when there
        /// is nothing further back. Of a stream that is read onwards, the position up to which it is known.
        next: Position,
        /// The revision of the stream that was named, also when its records are kept no longer.
        revision: Revision,
    },
    /// A snapshot is durable.
    Snapshot {
        /// The last entry that it holds.
        index: LogIndex,
    },
    /// The watch runs.
    WatchOpened {
        /// The first revision that it can deliver.
        start: Revision,
    },
}

/// A lease and the time it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    pub lease: LeaseId,
    /// Its full time to live.
    pub ttl: Duration,
    /// What is left of it.
    pub remaining: Duration,
}

/// Why a request was not served.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// Too much waits to become durable, leadership has been handed over for too long, or too much
    /// memory was needed to hold the state for a snapshot. Nothing was done.
    #[error("the replica is busy")]
    Busy,
    /// The membership can't be changed so, or not now. Nothing was done.
    #[error(transparent)]
    ChangeRejected(ReconfigureError),
    /// The member may not ask the others for this. Nothing was done.
    #[error("permission denied ({reason})")]
    Denied { reason: String },
    /// This member does not lead, or can't tell; for a write or a read, no leader was found in time.
    /// Nothing was done.
    #[error("this member is not the leader")]
    NotLeader {
        /// Who leads, if known.
        leader: Option<MemberId>,
    },
    /// The keyspaces refused it. Nothing was changed.
    #[error(transparent)]
    Rejected(#[from] synod_keyspace::Error),
    /// The replica has halted. Nothing was done.
    #[error("the replica has stopped: {reason}")]
    Stopped { reason: String },
    /// The request is longer than an entry may be. Nothing was done.
    #[error("the request has {len} bytes; at most {max} are allowed")]
    TooLarge { len: usize, max: usize },
    /// Nobody took over in time. The old leader goes on.
    #[error("leadership was not taken over in time")]
    TransferTimedOut,
    /// The request was on its way when this member lost sight of it: it may have taken effect, or
    /// do so later.
    #[error("the outcome is unknown: {reason}")]
    Unknown { reason: String },
}

/// Why the membership can't be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
pub enum ReconfigureError {
    #[error("a membership change can't start now: one is under way, or the leader is too new")]
    InProgress,
    /// The change would leave the cluster without a voter, or changes nothing.
    #[error("the membership change makes no sense: {0}")]
    Invalid(&'static str),
}
