//! Inputs of a replica.

use alloc::string::String;

use synod_base::{Bytes, KeyspaceId, LeaseId, MemberId, Revision, Ticket};
use synod_keyspace::{CommandRequest, KeyRange, RangeRequest, RecordSelector};
use synod_machine::{DiskJobFailure, DiskLane, ReadConsistency, RequestToken, WatchId};
use synod_raft::{MembershipChange, RaftMessage};

/// A request, message, timeout or disk completion.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplicaInput {
    /// Changes the membership. Responds with [`MembershipChanged`](crate::MachineResponse) when the
    /// last step of the change is committed.
    ChangeMembership {
        token: RequestToken,
        change: MembershipChange,
    },
    /// Every operation of a disk job was executed.
    DiskDone {
        lane: DiskLane,
        ticket: Ticket,
    },
    /// An operation in a [`DiskLane::Log`] job failed. Its data may or may not be durable, so the
    /// replica halts.
    DiskFailed {
        /// The error message, including the file name.
        reason: String,
    },
    /// The result of [`ReplicaOutput::DiskRead`](crate::ReplicaOutput::DiskRead).
    DiskRead {
        ticket: Ticket,
        /// The requested bytes, short only at the end of the file. `None` if the read failed.
        bytes: Option<Bytes>,
    },
    /// Renews a lease to its full time to live. Leader only. Responds with
    /// [`Lease`](crate::MachineResponse).
    LeaseKeepAlive {
        token: RequestToken,
        lease: LeaseId,
    },
    /// Lists the keys attached to a lease. Responds with [`LeaseKeys`](crate::MachineResponse).
    LeaseKeys {
        token: RequestToken,
        lease: LeaseId,
    },
    /// Lists all leases. Responds with [`Leases`](crate::MachineResponse).
    LeaseList {
        token: RequestToken,
    },
    /// Gets a lease's remaining time. Leader only. Responds with [`Lease`](crate::MachineResponse).
    LeaseStatus {
        token: RequestToken,
        lease: LeaseId,
    },
    /// A log job is blocked because the disk has no space for the next segment. Repeats until space
    /// is available.
    LogFull,
    /// Replicates and applies a request, on any member. Responds with
    /// [`Applied`](crate::MachineResponse) once the request is committed and applied locally. The
    /// request waits through leader changes and is applied at most once. Its time is the proposer's
    /// wall clock, but the replicated clock never goes backward.
    Propose {
        token: RequestToken,
        request: CommandRequest,
    },
    /// Reads a range of keys. Responds with [`Range`](crate::MachineResponse).
    Read {
        token: RequestToken,
        request: RangeRequest,
        consistency: ReadConsistency,
    },
    /// Reads stream records. Responds with [`Records`](crate::MachineResponse).
    ReadRecords {
        token: RequestToken,
        keyspace: KeyspaceId,
        selector: RecordSelector,
        /// The approximate size limit. The response has at least one record, if any matches.
        bytes_max: usize,
        consistency: ReadConsistency,
    },
    /// A message from another member. The caller has verified the sender, cluster and group.
    Receive {
        from: MemberId,
        message: RaftMessage,
    },
    /// Creates a snapshot now, or after the one in progress. Responds with
    /// [`Snapshot`](crate::MachineResponse) once it is durable.
    Snapshot {
        token: RequestToken,
    },
    /// An operation in a [`DiskLane::Snapshot`] job failed. The rest of that job was skipped, but
    /// later jobs still run.
    SnapshotFailed {
        ticket: Ticket,
        failure: DiskJobFailure,
    },
    /// Time has reached [`next_timeout`](crate::Replica::next_timeout).
    Timeout,
    /// Transfers leadership. Responds with [`LeadershipTransferred`](crate::MachineResponse) once
    /// the target leads.
    TransferLeadership {
        token: RequestToken,
        /// The target, or `None` for the most up-to-date voter.
        to: Option<MemberId>,
    },
    WatchClose {
        watch: WatchId,
    },
    /// Allows a watch to deliver more batches.
    WatchCredit {
        watch: WatchId,
        /// The number of additional batches.
        batches: u32,
    },
    /// Starts a watch on any member, once its state includes every acknowledged write. Responds
    /// with [`WatchOpened`](crate::MachineResponse) before the first batch.
    WatchOpen {
        token: RequestToken,
        watch: WatchId,
        keyspace: KeyspaceId,
        range: KeyRange,
        /// The first revision to deliver, or `None` to start after the latest one.
        from: Option<Revision>,
        /// The initial number of batches that the watcher accepts.
        credit: u32,
    },
}

impl ReplicaInput {
    /// Returns the token if this input is a request that expects a response.
    pub(crate) fn token(&self) -> Option<RequestToken> {
        match *self {
            Self::ChangeMembership { token, .. }
            | Self::LeaseKeepAlive { token, .. }
            | Self::LeaseKeys { token, .. }
            | Self::LeaseList { token }
            | Self::LeaseStatus { token, .. }
            | Self::Propose { token, .. }
            | Self::Read { token, .. }
            | Self::ReadRecords { token, .. }
            | Self::Snapshot { token }
            | Self::TransferLeadership { token, .. }
            | Self::WatchOpen { token, .. } => Some(token),
            Self::DiskDone { .. }
            | Self::DiskFailed { .. }
            | Self::DiskRead { .. }
            | Self::LogFull
            | Self::Receive { .. }
            | Self::SnapshotFailed { .. }
            | Self::Timeout
            | Self::WatchClose { .. }
            | Self::WatchCredit { .. } => None,
        }
    }
}
