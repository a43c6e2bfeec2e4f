//! Limits on a group's keyspaces.

use core::time::Duration;

/// Limits on a group's keyspaces. All except `hold_limits` affect how entries apply, so they must
/// be equal on all members. Restoring a snapshot uses the snapshot's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyspacesConfig {
    /// Determines the commands that entries may use. A group starts at level 1, and an entry raises
    /// the level once all voters support a higher one. Applying an entry must not otherwise depend
    /// on the release.
    pub feature_level: u32,
    pub limits: RequestLimits,
    /// Applies to each keyspace separately.
    pub history: HistoryBudget,
    pub sessions: SessionBudget,
    pub hold_limits: HoldLimits,
}

impl Default for KeyspacesConfig {
    fn default() -> Self {
        Self {
            feature_level: 1,
            limits: RequestLimits::default(),
            history: HistoryBudget::default(),
            sessions: SessionBudget::default(),
            hold_limits: HoldLimits::default(),
        }
    }
}

/// The newest feature level that this release supports.
/// [`Command::feature_level`](crate::Command::feature_level) lists each level's features. Level 5
/// adds no command. Restoring a backup leaves a gap in record positions, and from level 5 on the
/// state may also record the gaps of earlier restores.
pub const FEATURE_LEVEL: u32 = 6;

/// The feature level that [`Command::Tree`](crate::Command::Tree) needs.
pub const TREE_FEATURE_LEVEL: u32 = 6;

/// Maximum number of operations per list from feature level 2 on. Groups start with
/// [`RequestLimits::default`].
pub const OPS_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// Maximum number of compares or operations in one list of a transaction. As in etcd, a nested
    /// transaction's limit is reduced by the length of its parent's longest list.
    pub ops_max: usize,
    /// Maximum number of keyspaces in a group.
    pub keyspaces_max: usize,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self { ops_max: 144, keyspaces_max: 4096 }
    }
}

/// Limits a keyspace's history. Revisions beyond the size or age limit are compacted, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryBudget {
    /// Maximum size. It is also capped at half of the keyspace's quota, if any.
    pub bytes: u64,
    /// Maximum age, measured by entry timestamps.
    pub age: Duration,
    /// Number of newest revisions to keep regardless of size and age, as long as they fit in half
    /// of the quota.
    pub revisions_min: u64,
}

impl Default for HistoryBudget {
    fn default() -> Self {
        Self { bytes: 32 << 20, age: Duration::from_secs(3600), revisions_min: 10_000 }
    }
}

/// Limits on client sessions and their cached responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionBudget {
    /// A session expires after this long without a new request, measured by entry timestamps.
    pub idle: Duration,
    /// Maximum number of open sessions, at least one. Beyond it, the longest idle session is
    /// evicted.
    pub sessions_max: usize,
    /// Maximum total size of cached responses. Beyond it the oldest are evicted, but their requests
    /// are still recognized as duplicates.
    pub response_bytes_max: u64,
}

impl Default for SessionBudget {
    fn default() -> Self {
        let idle = Duration::from_secs(3600);
        Self { idle, sessions_max: 10_000, response_bytes_max: 64 << 20 }
    }
}

/// Limits the compacted data that this member holds in memory for a snapshot in progress or for
/// lagging watchers, and the streams without records that it remembers. The limits are not stored.
/// Only `streams_max` affects how entries apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldLimits {
    /// Maximum bytes per keyspace. Beyond it, the snapshot is aborted and lagging watchers see the
    /// compaction.
    pub bytes_max: u64,
    /// Maximum number of lease, counter and session entries preserved for a snapshot. Beyond it,
    /// the snapshot is aborted.
    pub entries_max: usize,
    /// Number of streams per keyspace above which streams without retained records are evicted.
    /// Each takes about 50 bytes. It must be equal on all members, so only simulations change it.
    pub streams_max: usize,
}

impl Default for HoldLimits {
    fn default() -> Self {
        Self { bytes_max: 256 << 20, entries_max: 1 << 20, streams_max: 1 << 22 }
    }
}
