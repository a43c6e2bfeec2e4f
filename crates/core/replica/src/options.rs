//! What a replica is made with.

use synod_base::GroupId;
use synod_keyspace::{HistoryBudget, HoldLimits, PollBudget, SessionBudget};

/// Bounds and sizes of a replica: those of its machine, and Raft's.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaOptions {
    /// The group that it is a member of.
    pub group: GroupId,
    /// The newest feature level that this member understands.
    pub feature_level: u32,
    /// Bytes preallocated per log segment.
    pub segment_bytes: u32,
    /// A file of streams' records is followed by the next when it has so many bytes. The same for all members:
    /// then their files are alike.
    pub record_file_bytes: u64,
    /// A snapshot is cut when the log has grown by this many bytes since the last, and by twice the bytes of that.
    pub snapshot_after_bytes: u64,
    /// Bytes of the log that a start holds in memory, and a segment more: beyond it, what is known to be
    /// committed is applied while the rest is read.
    pub replay_bytes_max: u64,
    /// Bytes of state per frame of a snapshot: how much is encoded in one step.
    pub snapshot_chunk_bytes: usize,
    /// Bytes that may wait to become durable; past it proposals are refused as busy.
    pub pending_bytes_max: usize,
    /// Bytes that one request may have.
    pub request_bytes_max: usize,
    /// How much history a group begins with. It is part of the agreed state: all members are given
    /// the same, and from the first snapshot on the state's own counts.
    pub history: HistoryBudget,
    /// How much a group remembers of its clients. Agreed like `history`.
    pub sessions: SessionBudget,
    /// What compacted history this member may hold back for a snapshot, slow watchers and long reads.
    pub held: HoldLimits,
    /// How much a watch is given at a time.
    pub poll: PollBudget,
    /// Bounds and times of the protocol.
    pub raft: synod_raft::RaftOptions,
}

impl Default for ReplicaOptions {
    fn default() -> Self {
        let machine = synod_machine::MachineOptions::default();
        Self {
            group: machine.group,
            feature_level: machine.feature_level,
            segment_bytes: machine.segment_bytes,
            record_file_bytes: machine.record_file_bytes,
            snapshot_after_bytes: machine.snapshot_after_bytes,
            replay_bytes_max: machine.replay_bytes_max,
            snapshot_chunk_bytes: machine.snapshot_chunk_bytes,
            pending_bytes_max: machine.pending_bytes_max,
            request_bytes_max: machine.request_bytes_max,
            history: machine.history,
            sessions: machine.sessions,
            held: machine.hold_limits,
            poll: machine.poll,
            raft: synod_raft::RaftOptions::default(),
        }
    }
}

impl From<&ReplicaOptions> for synod_machine::MachineOptions {
    fn from(options: &ReplicaOptions) -> Self {
        Self {
            group: options.group,
            feature_level: options.feature_level,
            segment_bytes: options.segment_bytes,
            record_file_bytes: options.record_file_bytes,
            snapshot_after_bytes: options.snapshot_after_bytes,
            replay_bytes_max: options.replay_bytes_max,
            snapshot_chunk_bytes: options.snapshot_chunk_bytes,
            pending_bytes_max: options.pending_bytes_max,
            request_bytes_max: options.request_bytes_max,
            history: options.history,
            sessions: options.sessions,
            hold_limits: options.held,
            poll: options.poll,
        }
    }
}
