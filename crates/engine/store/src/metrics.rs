//! What a member has measured of itself, for those who watch over it.

use std::time::Duration;

use synod_base::{KeyspaceId, MemberId};
use synod_keyspace::KeyRange;

/// What a member has measured since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetrics {
    /// How long the syncs of its log took.
    pub log_syncs: DurationHistogram,
    /// What it sent to other members, by their ids.
    pub peers: Vec<PeerTraffic>,
    /// The newest slow writes that it was asked for, the oldest first.
    pub slow_writes: Vec<SlowWrite>,
}

/// Keys that are watched on a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedRange {
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    /// By how many watchers.
    pub watchers: usize,
    /// How many of these have not read what they were sent, and have no room for more.
    pub slow: usize,
}

/// A write that took long, and how long it waited for what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlowWrite {
    /// When it was answered, since 1970. No two of a member have the same.
    pub finished_at: Duration,
    /// Its turn: the member was busy, or the disk with earlier writes.
    pub queued: Duration,
    pub disk: Duration,
    /// The other members, and that the write was applied.
    pub replication: Duration,
}

/// How it goes with one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerTraffic {
    pub member: MemberId,
    /// Bytes that left for it.
    pub sent_bytes: u64,
    /// Messages that were dropped instead: they are sent anew, later or otherwise.
    pub dropped: u64,
    pub is_connected: bool,
    /// Two processes have called as this member within the last ten minutes.
    pub is_seen_twice: bool,
}

/// Durations, counted by size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurationHistogram {
    /// How many were no longer than each of [`BOUNDS`](Self::BOUNDS) and longer than the one before;
    /// the last place is for longer ones.
    pub counts: [u64; Self::BOUNDS.len() + 1],
    /// All of them together.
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

    /// Where in [`counts`](Self::counts) a duration belongs.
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
