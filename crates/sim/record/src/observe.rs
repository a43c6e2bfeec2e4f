//! Seeing a run from within.

use std::fmt;

use synod_base::{Digest, LogPosition, MemberId, Revision, Ticket, Time};
use synod_keyspace::Event;
use synod_raft::RaftMessage;
use synod_replica::{DiskJob, DiskLane, Replica, ReplicaInput, ReplicaOutput};
use synod_wal::FileName;

use crate::{CallOutcome, ClientId, KeyRead, OpId, StoreCall};

/// Whoever has a column in the diagram: members from 1, clients from 1000, 0 for the world.
pub type NodeId = u32;

/// Something that happened in a run, in order. Times are true time.
#[derive(Debug)]
#[non_exhaustive]
pub enum Observation<'a> {
    /// The member's directory was copied, with everything that was written to it.
    Copied { member: MemberId },
    /// The member lost power or was stopped; what it had not made durable may be gone. When
    /// `is_damaged`, acknowledged bytes were damaged on purpose.
    Crashed { member: MemberId, is_damaged: bool },
    /// A disk job was completed: everything in it is durable.
    DiskDone { member: MemberId, lane: DiskLane, ticket: Ticket },
    /// A disk job failed: not all of it was done, and the member goes on.
    DiskFailed { member: MemberId, lane: DiskLane, ticket: Ticket },
    /// A disk job was issued.
    DiskIssued { member: MemberId, job: &'a DiskJob },
    /// The member begins anew under its old id: it has forgotten everything.
    Wiped { member: MemberId },
    /// A client calls.
    Invoked { client: ClientId, op: OpId, call: &'a StoreCall },
    /// The member will never come back.
    Lost { member: MemberId },
    /// The member is down, and its directory is again what was copied last.
    RolledBack { member: MemberId },
    /// A message leaves for the network: what it had to wait for is durable.
    Released { from: MemberId, to: MemberId, message: &'a RaftMessage },
    /// A call ended.
    Returned { client: ClientId, op: OpId, outcome: &'a CallOutcome },
    /// The member was opened from its disk, for the first time or again.
    Started { member: MemberId, replica: &'a Replica },
    /// The member took the inputs that came before and was flushed: this is what it wants done.
    Stepped { member: MemberId, replica: &'a Replica, outputs: &'a [ReplicaOutput] },
    /// Another cluster began with the data of this member, which is at `revision`; or why it could not.
    SuccessorStarted {
        member: MemberId,
        revision: Revision,
        successor: &'a Result<Successor, String>,
    },
    /// The member is about to take an input. Several may come before a `Stepped`, and all of them
    /// before what they bring about.
    InputReceived { member: MemberId, replica: &'a Replica, input: &'a ReplicaInput },
    /// A client's watch got a batch: whole revisions up to and including `revision`.
    WatchBatch { client: ClientId, events: &'a [std::sync::Arc<Event>], revision: Revision },
    /// A client's watch (re)starts: it expects every event from `from` on, in order.
    WatchFrom { client: ClientId, from: Revision },
    /// A client that knows nothing asks for a watch of what is written from now on.
    WatchNow { client: ClientId },
    /// A watch that was asked for by `WatchNow` runs: it expects every event from `start` on.
    WatchOpened { client: ClientId, start: Revision },
    /// A client's watch was told that history below this revision is gone.
    WatchCompacted { client: ClientId, compacted: Revision },
}

/// A cluster that was forced or restored from another one.
#[derive(Clone, Debug)]
pub struct Successor {
    /// The last entry of the old cluster that it says it has.
    pub last: LogPosition,
    /// How many entries up to there it says may never have been committed; `None` if it was restored.
    pub uncertain: Option<u64>,
    /// The old cluster's revision at that entry.
    pub inherited: Revision,
    /// Its own revision as it begins.
    pub revision: Revision,
    /// Every live key of the keyspace, by name.
    pub reads: Vec<KeyRead>,
}

/// What a run came to: for the final scan.
#[derive(Clone, Debug, Default)]
pub struct EndState {
    /// Whether the cluster came to rest with all calls ended. Without that, the rest is only what
    /// was found when time was up.
    pub converged: bool,
    /// Members that live and belong to the cluster, ascending. In liveness mode only those of the
    /// core quorum.
    pub members: Vec<MemberEndState>,
    /// The voters, as the leader has them.
    pub voters: Vec<MemberId>,
    /// The files of records of another cluster that began with a backup of this one, or why it could not.
    pub restored: Option<Result<Vec<FileEndState>, String>>,
}

/// What a member came to.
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
    /// Its files of streams' records.
    pub records: Vec<FileEndState>,
}

#[derive(Clone, Debug)]
pub struct FileEndState {
    pub name: FileName,
    /// How long it is to be once everything is written.
    pub len: u64,
    /// What is there.
    pub bytes: Vec<u8>,
    /// Whether nothing is on its way to the disk.
    pub is_written: bool,
}

/// Sees a run from within. Also sees its end.
pub trait Observer {
    /// Something happened.
    ///
    /// # Errors
    /// When it must not have.
    fn observe(&mut self, at: Time, observation: &Observation<'_>) -> Result<(), Violation>;
}

/// Something that must not happen has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which oracle saw it: a fixed name.
    pub oracle: &'static str,
    /// What it saw, in one line for people, with members as `n1` and clients as `c0`.
    pub message: String,
    /// Whom it concerns.
    pub nodes: Vec<NodeId>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.oracle, self.message)
    }
}
