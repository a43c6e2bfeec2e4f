//! The interface through which oracles observe a run.

use std::fmt;

use synod_base::{Digest, LogPosition, MemberId, Revision, Ticket, Time};
use synod_keyspace::Event;
use synod_raft::RaftMessage;
use synod_replica::{DiskJob, DiskLane, Replica, ReplicaInput, ReplicaOutput};
use synod_wal::FileName;

use crate::{CallOutcome, ClientId, KeyRead, OpId, StoreCall, ZooKeeperObservation};

/// Identifies a participant of a run: members start at 1, clients at 1000, and 0 is the simulator.
pub type NodeId = u32;

/// An event of a run. Observers receive events in order, stamped with true time, which has no clock
/// skew.
#[derive(Debug)]
#[non_exhaustive]
pub enum Observation<'a> {
    /// The member's directory was copied, including unsynced writes.
    Copied {
        member: MemberId,
    },
    /// The member lost power or was stopped, so unsynced writes may be gone. With `is_damaged`,
    /// durable bytes were also corrupted on purpose.
    Crashed {
        member: MemberId,
        is_damaged: bool,
    },
    /// A disk job completed and is durable.
    DiskDone {
        member: MemberId,
        lane: DiskLane,
        ticket: Ticket,
    },
    /// A disk job failed partway, and the member keeps running.
    DiskFailed {
        member: MemberId,
        lane: DiskLane,
        ticket: Ticket,
    },
    DiskIssued {
        member: MemberId,
        job: &'a DiskJob,
    },
    /// The member restarts under its old id with an empty disk.
    Wiped {
        member: MemberId,
    },
    /// A client started a call.
    Invoked {
        client: ClientId,
        op: OpId,
        call: &'a StoreCall,
    },
    /// The member is permanently gone.
    Lost {
        member: MemberId,
    },
    /// The member is down, and its directory was replaced by the latest copy.
    RolledBack {
        member: MemberId,
    },
    /// A message enters the network, because the writes that it waited for are durable.
    Released {
        from: MemberId,
        to: MemberId,
        message: &'a RaftMessage,
    },
    /// A call finished.
    Returned {
        client: ClientId,
        op: OpId,
        outcome: &'a CallOutcome,
    },
    /// The member started or restarted from its disk.
    Started {
        member: MemberId,
        replica: &'a Replica,
    },
    /// The member handled the preceding inputs, and its flush produced `outputs`.
    Stepped {
        member: MemberId,
        replica: &'a Replica,
        outputs: &'a [ReplicaOutput],
    },
    /// An attempt was made to start a new cluster from the data of this member, which is at
    /// `revision`.
    SuccessorStarted {
        member: MemberId,
        revision: Revision,
        successor: &'a Result<Successor, String>,
    },
    /// The member is about to handle an input. Several inputs may precede the `Stepped` that
    /// carries their outputs.
    InputReceived {
        member: MemberId,
        replica: &'a Replica,
        input: &'a ReplicaInput,
    },
    /// A client's watch got a batch: whole revisions up to and including `revision`.
    WatchBatch {
        client: ClientId,
        events: &'a [std::sync::Arc<Event>],
        revision: Revision,
    },
    /// A client's watch (re)starts: it expects every event from `from` on, in order.
    WatchFrom {
        client: ClientId,
        from: Revision,
    },
    /// A client with no known revision requests a watch that starts now.
    WatchNow {
        client: ClientId,
    },
    /// A watch requested by `WatchNow` is open, and expects every event from `start` on.
    WatchOpened {
        client: ClientId,
        start: Revision,
    },
    /// A client's watch failed because the history below `compacted` is gone.
    WatchCompacted {
        client: ClientId,
        compacted: Revision,
    },
    ZooKeeper {
        client: ClientId,
        seen: ZooKeeperObservation<'a>,
    },
}

/// A new cluster that disaster recovery created from the simulated one: either forced from one
/// member's directory, or restored from a backup.
#[derive(Clone, Debug)]
pub struct Successor {
    /// The last entry that it claims to have from the old cluster.
    pub last_entry: LogPosition,
    /// The number of entries up to `last_entry` that it reports as possibly uncommitted; `None` if
    /// it was restored.
    pub uncertain_entries: Option<u64>,
    /// The old cluster's revision at `last_entry`.
    pub inherited_revision: Revision,
    /// The new cluster's initial revision.
    pub revision: Revision,
    /// Every live key of the keyspace, by name.
    pub reads: Vec<KeyRead>,
}

/// The cluster's state at the end of a run, for the oracles' final checks.
#[derive(Clone, Debug, Default)]
pub struct EndState {
    /// Whether all calls finished and the members converged. If not, the other fields show the
    /// state when the run stopped.
    pub converged: bool,
    /// The running members of the cluster, in ascending order. In liveness mode, only the quorum
    /// that was healed.
    pub members: Vec<MemberEndState>,
    /// The voters according to the leader.
    pub voters: Vec<MemberId>,
    /// The record files of a cluster restored from a backup of this one, or the restore error.
    pub restored_record_files: Option<Result<Vec<FileEndState>, String>>,
}

/// A member's state at the end of a run.
#[derive(Clone, Debug)]
pub struct MemberEndState {
    pub member: MemberId,
    /// The last entry that it applied.
    pub applied: LogPosition,
    pub digest: Digest,
    /// The newest revision of the keyspace.
    pub revision: Revision,
    /// Every live key of the keyspace, by name.
    pub reads: Vec<KeyRead>,
    /// The files that hold stream records.
    pub record_files: Vec<FileEndState>,
}

/// A record file at the end of a run.
#[derive(Clone, Debug)]
pub struct FileEndState {
    pub name: FileName,
    /// The expected length once all writes have completed.
    pub len: u64,
    /// The contents on disk.
    pub bytes: Vec<u8>,
    /// Whether all writes have completed.
    pub is_written: bool,
}

/// Inspects the events of a run.
pub trait Observer {
    /// Handles one event.
    ///
    /// # Errors
    /// Fails if the event violates a guarantee.
    fn observe(&mut self, at: Time, observation: &Observation<'_>) -> Result<(), Violation>;
}

/// A violation of a safety or liveness guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The stable id of the oracle that detected it.
    pub oracle: &'static str,
    /// A one-line description, with members written as `n1` and clients as `c0`.
    pub message: String,
    /// The nodes involved.
    pub nodes: Vec<NodeId>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.oracle, self.message)
    }
}
