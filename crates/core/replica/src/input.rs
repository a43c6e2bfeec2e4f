//! What can happen to a replica.

use alloc::string::String;

use synod_base::{Bytes, KeyspaceId, LeaseId, MemberId, Revision, Ticket};
use synod_keyspace::{CommandRequest, KeyRange, RangeRequest, RecordSelector};
use synod_machine::{DiskJobFailure, DiskLane, ReadConsistency, RequestToken, WatchId};
use synod_raft::{MembershipChange, RaftMessage};

/// Something that happened.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplicaInput {
    /// Change who belongs to the cluster. Answered with
    /// [`Answer::MembershipChanged`](crate::Answer) when the last step of the change is committed.
    ChangeMembership {
        token: RequestToken,
        change: MembershipChange,
    },
    /// Every operation of a disk job was executed.
    DiskDone {
        lane: DiskLane,
        ticket: Ticket,
    },
    /// An operation of a job of [`DiskLane::Log`] failed. What it would have made durable may or may not
    /// be; the replica halts.
    DiskFailed {
        /// What failed, naming the file.
        reason: String,
    },
    /// The answer to [`ReplicaOutput::DiskRead`](crate::ReplicaOutput::DiskRead).
    DiskRead {
        ticket: Ticket,
        /// The bytes asked for, fewer only at the end of the file; `None` when it can't be read.
        bytes: Option<Bytes>,
    },
    /// Renew a lease to its full time to live. Only the leader can. Answered with
    /// [`Answer::Lease`](crate::Answer).
    LeaseKeepAlive {
        token: RequestToken,
        lease: LeaseId,
    },
    /// Which keys are attached to a lease. Answered with [`Answer::LeaseKeys`](crate::Answer).
    LeaseKeys {
        token: RequestToken,
        lease: LeaseId,
    },
    /// Which leases there are. Answered with [`Answer::Leases`](crate::Answer).
    LeaseList {
        token: RequestToken,
    },
    /// How a lease stands. Only the leader knows. Answered with [`Answer::Lease`](crate::Answer).
    LeaseStatus {
        token: RequestToken,
        lease: LeaseId,
    },
    /// There is no room for the log's next segment, and its job waits. Comes again while that is so.
    LogFull,
    /// Replicate and apply a request, on any member. Answered with
    /// [`Answer::Applied`](crate::Answer) once it is committed and applied here. While the leader
    /// changes it waits, and it is done once. Its time is the proposer's wall clock; the agreed time
    /// never goes back.
    Propose {
        token: RequestToken,
        request: CommandRequest,
    },
    /// Read a range. Answered with [`Answer::Range`](crate::Answer).
    Read {
        token: RequestToken,
        request: RangeRequest,
        consistency: ReadConsistency,
    },
    /// Read records of streams. Answered with [`Answer::Records`](crate::Answer).
    ReadRecords {
        token: RequestToken,
        keyspace: KeyspaceId,
        pick: RecordSelector,
        /// About how many bytes of them. There is at least one record, if there is any.
        bytes_max: usize,
        consistency: ReadConsistency,
    },
    /// A message from another member. Whoever drives the replica has made sure of the sender, the
    /// cluster and the group.
    Receive {
        from: MemberId,
        message: RaftMessage,
    },
    /// Cut a snapshot now, or after the one being cut. Answered with
    /// [`Answer::Snapshot`](crate::Answer) when it is durable.
    Snapshot {
        token: RequestToken,
    },
    /// An operation of a job of [`DiskLane::Snapshot`] failed; those behind it in the job were not
    /// executed. The jobs behind it are.
    SnapshotFailed {
        ticket: Ticket,
        failure: DiskJobFailure,
    },
    /// Time has reached [`next_timeout`](crate::Replica::next_timeout).
    Timeout,
    /// Hand leadership over. Answered with
    /// [`Answer::LeadershipTransferred`](crate::Answer) once another member leads.
    TransferLeadership {
        token: RequestToken,
        /// To whom; `None` for the voter that is furthest.
        to: Option<MemberId>,
    },
    WatchClose {
        watch: WatchId,
    },
    /// The watcher can take more batches.
    WatchCredit {
        watch: WatchId,
        /// How many more.
        batches: u32,
    },
    /// Start a watch, on any member: it begins with a state no older than the newest that was
    /// acknowledged. Answered with [`Answer::WatchOpened`](crate::Answer) before its first batch.
    WatchOpen {
        token: RequestToken,
        watch: WatchId,
        keyspace: KeyspaceId,
        range: KeyRange,
        /// The first revision to see; `None` for the one after the newest.
        from: Option<Revision>,
        /// How many batches the watcher can take.
        credit: u32,
    },
}

impl ReplicaInput {
    /// The token under which somebody waits for an answer to it.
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
