//! What a machine is made with.

use synod_base::GroupId;
use synod_keyspace::{HistoryBudget, HoldLimits, KeyspacesConfig, PollBudget, SessionBudget};

/// Bounds and sizes of a machine.
#[derive(Clone, Copy, Debug)]
pub struct MachineOptions {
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
    pub hold_limits: HoldLimits,
    /// How much a watch is given at a time.
    pub poll: PollBudget,
}

impl Default for MachineOptions {
    fn default() -> Self {
        Self {
            group: GroupId::new(1),
            feature_level: synod_keyspace::FEATURE_LEVEL,
            segment_bytes: synod_wal::WalConfig::SEGMENT_BYTES,
            record_file_bytes: 64 << 20,
            snapshot_after_bytes: 64 << 20,
            replay_bytes_max: 64 << 20,
            snapshot_chunk_bytes: 64 << 10,
            pending_bytes_max: 64 << 20,
            request_bytes_max: 8 << 20,
            history: HistoryBudget::default(),
            sessions: SessionBudget::default(),
            hold_limits: HoldLimits::default(),
            poll: PollBudget::default(),
        }
    }
}

impl MachineOptions {
    /// The keyspaces' bounds.
    #[must_use]
    pub fn keyspaces(&self) -> KeyspacesConfig {
        let Self { history, sessions, hold_limits, .. } = *self;
        KeyspacesConfig { history, sessions, hold_limits, ..KeyspacesConfig::default() }
    }
}
