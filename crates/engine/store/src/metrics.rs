//! A member's metrics, for monitoring.

use std::time::Duration;

use synod_base::{KeyspaceId, MemberId};
use synod_keyspace::KeyRange;

/// A member's metrics since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetrics {
    /// Latency of log syncs.
    pub log_syncs: DurationHistogram,
    /// Outgoing traffic, ordered by member id.
    pub peers: Vec<PeerTraffic>,
    /// Recent slow writes submitted to this member, oldest first.
    pub slow_writes: Vec<SlowWrite>,
}

/// A key range that is watched on a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedRange {
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    pub watchers: usize,
    /// Number of watchers whose buffers are full.
    pub slow: usize,
}

/// The latency breakdown of a slow write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlowWrite {
    /// The completion time since the Unix epoch. Unique per member.
    pub finished_at: Duration,
    /// Time spent waiting for the member, or for earlier disk writes.
    pub queued: Duration,
    pub disk: Duration,
    /// Time spent waiting for other members and for the write to apply.
    pub replication: Duration,
}

/// Statistics of the connection to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerTraffic {
    pub member: MemberId,
    pub sent_bytes: u64,
    /// Number of dropped messages. The protocol resends or replaces them.
    pub dropped: u64,
    pub is_connected: bool,
    /// Whether two processes connected as this member within the last ten minutes.
    pub is_seen_twice: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurationHistogram {
    /// Non-cumulative bucket counts, with [`BOUNDS`](Self::BOUNDS) as inclusive upper bounds. The
    /// last bucket is unbounded.
    pub counts: [u64; Self::BOUNDS.len() + 1],
    pub sum: Duration,
}

impl DurationHistogram {
    /// One to 8192 milliseconds, doubling.
    pub const BOUNDS: [Duration; 14] = {
        let mut bounds = [Duration::ZERO; 14];
        let mut index = 0;
        while index < bounds.len() {
            bounds[index] = Duration::from_millis(1 << index);
            index += 1;
        }
        bounds
    };

    /// Returns the index in [`counts`](Self::counts) for a duration.
    #[must_use]
    pub fn bucket_index(duration: Duration) -> usize {
        Self::BOUNDS.partition_point(|bound| *bound < duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_are_inclusive() {
        let bucket = |micros| DurationHistogram::bucket_index(Duration::from_micros(micros));
        assert_eq!([0, 1000, 1001, 2000, 8_192_000, 8_192_001].map(bucket), [0, 0, 1, 1, 13, 14]);
    }
}
