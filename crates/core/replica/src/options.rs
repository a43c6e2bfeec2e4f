//! Replica configuration.

use synod_base::GroupId;
use synod_keyspace::{HistoryBudget, HoldLimits, PollBudget, SessionBudget};

/// The limits and sizes of a replica's state machine and of Raft.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaOptions {
    pub group: GroupId,
    /// The newest feature level that this member understands.
    pub feature_level: u32,
    /// Bytes preallocated per log segment.
    pub segment_bytes: u32,
    /// The size at which a record file is rotated. All members use the same value, so that their
    /// files are identical.
    pub record_file_bytes: u64,
    /// A snapshot is created once the log has grown since the last one by both this many bytes and
    /// twice that snapshot's size.
    pub snapshot_after_bytes: u64,
    /// Bytes of the log that startup buffers in memory, plus one segment. Beyond this limit,
    /// entries known to be committed are applied while the rest is read.
    pub replay_bytes_max: u64,
    /// Bytes of state per snapshot frame. One frame is encoded per step.
    pub snapshot_chunk_bytes: usize,
    /// Maximum bytes waiting to become durable. Further proposals are rejected as busy.
    pub pending_bytes_max: usize,
    /// Maximum size of one request.
    pub request_bytes_max: usize,
    /// The group's initial history limits. They are replicated state: all members must use the same
    /// value, and after the first snapshot the stored value applies.
    pub history: HistoryBudget,
    /// Limits on client sessions. Replicated like `history`.
    pub sessions: SessionBudget,
    /// Limits on the compacted history that this member retains for snapshots, slow watchers and
    /// long reads.
    pub hold_limits: HoldLimits,
    /// Limits on the size of one watch batch.
    pub poll: PollBudget,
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
            hold_limits: machine.hold_limits,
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
            hold_limits: options.hold_limits,
            poll: options.poll,
        }
    }
}
