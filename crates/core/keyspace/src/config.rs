//! What bounds a group's keyspaces.

use core::time::Duration;

/// Bounds of a group's keyspaces. All but `held` decide how entries apply, so they must be equal on
/// all members; a restored snapshot brings its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyspacesConfig {
    /// What entries may ask for. A group begins with the first level, and an entry raises it once all
    /// voters understand more; how entries apply may depend on nothing else of a release.
    pub feature_level: u32,
    /// Bounds on requests.
    pub limits: RequestLimits,
    /// Bounds on each keyspace's history.
    pub history: HistoryBudget,
    /// Bounds on what is remembered of clients.
    pub sessions: SessionBudget,
    /// Bounds on what this member holds back from trimming.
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

/// The newest feature level that this release understands. What each brought is said by
/// [`Command::feature_level`](crate::Command::feature_level). Level 5 has no new command: a restored state
/// may hold the position gaps of earlier restores.
pub const FEATURE_LEVEL: u32 = 5;

/// The most operations in one list from feature level 2 on. Groups begin with what
/// [`RequestLimits::default`] says.
pub const OPS_MAX: usize = 4096;

/// Bounds on requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// The most compares or operations in one list of a transaction. As in etcd, a nested
    /// transaction has what its parent's longest list leaves of it.
    pub ops_max: usize,
    /// The most keyspaces in a group.
    pub keyspaces_max: usize,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self { ops_max: 144, keyspaces_max: 4096 }
    }
}

/// How much history a keyspace keeps. What is past bytes or age is compacted, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryBudget {
    /// The most bytes; in a keyspace with a quota, also at most half of that.
    pub bytes: u64,
    /// The oldest age, by the times agreed in entries.
    pub age: Duration,
    /// Newest revisions that are kept whatever their size and age, as far as half of the quota holds them.
    pub revisions_min: u64,
}

impl Default for HistoryBudget {
    fn default() -> Self {
        Self { bytes: 32 << 20, age: Duration::from_secs(3600), revisions_min: 10_000 }
    }
}

/// How much the group remembers of clients' sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionBudget {
    /// A session without a new request for longer than this ends, by the times agreed in entries.
    pub idle: Duration,
    /// The most open sessions, at least one. Past it, the longest idle one ends.
    pub sessions_max: usize,
    /// The most bytes of remembered answers. Past it the oldest are forgotten; that their requests
    /// were done is not.
    pub response_bytes_max: u64,
}

impl Default for SessionBudget {
    fn default() -> Self {
        let idle = Duration::from_secs(3600);
        Self { idle, sessions_max: 10_000, response_bytes_max: 64 << 20 }
    }
}

/// What this member may hold in memory after it was compacted, for a running snapshot and for
/// watchers it spares. Local to a member: it does not change how entries apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldLimits {
    /// The most bytes per keyspace. Past it the snapshot is given up and watchers are overtaken.
    pub bytes_max: u64,
    /// The most lease, counter and session entries put aside for a snapshot. Past it, it is given up.
    pub entries_max: usize,
}

impl Default for HoldLimits {
    fn default() -> Self {
        Self { bytes_max: 256 << 20, entries_max: 1 << 20 }
    }
}
