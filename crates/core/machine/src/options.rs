//! Machine configuration.

use synod_base::GroupId;
use synod_keyspace::{HistoryBudget, HoldLimits, KeyspacesConfig, PollBudget, SessionBudget};

/// Limits and sizes of a machine.
#[derive(Clone, Copy, Debug)]
pub struct MachineOptions {
    pub group: GroupId,
    /// The newest feature level that this member supports.
    pub feature_level: u32,
    /// Bytes preallocated per log segment.
    pub segment_bytes: u32,
    /// The size at which a record file rolls over. Must be equal on all members, so that their
    /// files are identical.
    pub record_file_bytes: u64,
    /// A snapshot is due once the log has grown by this many bytes, and by at least twice the last
    /// snapshot's size.
    pub snapshot_after_bytes: u64,
    /// Log bytes that startup buffers, plus one segment. Beyond this, committed entries are applied
    /// while the rest is read.
    pub replay_bytes_max: u64,
    /// Bytes of state per snapshot frame. One frame is encoded per step.
    pub snapshot_chunk_bytes: usize,
    /// Limit on log bytes that are not yet durable. Beyond it, proposals are rejected as busy.
    pub pending_bytes_max: usize,
    /// Maximum size of a request.
    pub request_bytes_max: usize,
    /// The group's initial history budget. It is replicated state, so it must be equal on all
    /// members, and a snapshot's value overrides it.
    pub history: HistoryBudget,
    /// The group's initial session limits, replicated like `history`.
    pub sessions: SessionBudget,
    /// Limits the compacted history held for a snapshot, slow watchers and long reads.
    pub hold_limits: HoldLimits,
    /// Limits the size of a watch batch.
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
    /// Returns the configuration of the keyspaces.
    #[must_use]
    pub fn keyspaces(&self) -> KeyspacesConfig {
        let Self { history, sessions, hold_limits, .. } = *self;
        KeyspacesConfig { history, sessions, hold_limits, ..KeyspacesConfig::default() }
    }
}
