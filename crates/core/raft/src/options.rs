//! What a Raft member is made with.

use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{HardState, LogPosition, MemberId};

use crate::{LogEntry, Membership, SnapshotMeta};

/// Bounds and times.
#[derive(Clone, Copy, Debug)]
pub struct RaftOptions {
    /// A follower that hears nothing for this long asks for votes; the wait is drawn anew between
    /// once and twice this. A leader that reaches no quorum for this long steps down.
    pub election_timeout: Duration,
    /// How often a leader speaks when there is nothing to say. Well below the election timeout.
    pub heartbeat_interval: Duration,
    /// Bytes of entries per message, but at least one entry. A slow link gets fewer.
    pub append_bytes_max: usize,
    /// Bytes of entries on their way to one follower. A slow link gets fewer.
    pub in_flight_bytes_max: usize,
    /// Messages with entries on their way to one follower.
    pub in_flight_max: usize,
    /// How long a write or a linearizable read may wait: for a leader, and until it is done. Two
    /// elections should fit in.
    pub request_timeout: Duration,
    /// Bytes appended by this leader and not committed; past it proposals wait, and when as many
    /// wait, they are refused as busy.
    pub uncommitted_bytes_max: usize,
    /// Bytes of committed entries on their way to the state machine.
    pub apply_bytes_max: usize,
    /// Bytes of applied entries kept in memory for followers that are behind, beyond which they
    /// get a snapshot. For one that was sent a snapshot and catches up from there,
    /// [`CATCH_UP_FACTOR`](Self::CATCH_UP_FACTOR) times as many.
    pub retained_bytes_max: usize,
    /// Bytes of the log in memory below which applied entries stay although every member has them:
    /// one that joins a young cluster gets these, and no snapshot.
    pub replicated_bytes_max: usize,
    /// Bytes per chunk of a snapshot.
    pub snapshot_chunk_bytes: u32,
    /// Chunks of a snapshot on their way to one follower in the beginning. Then it follows the link,
    /// up to `in_flight_bytes_max`.
    pub snapshot_window: u32,
}

impl RaftOptions {
    /// How many times [`kept_bytes_max`](Self::retained_bytes_max) the log may be in memory for a follower
    /// that catches up from a snapshot. When more is written meanwhile, it gets another one.
    pub const CATCH_UP_FACTOR: usize = 16;
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            election_timeout: Duration::from_millis(1000),
            heartbeat_interval: Duration::from_millis(100),
            request_timeout: Duration::from_secs(7),
            append_bytes_max: 1 << 20,
            in_flight_bytes_max: 8 << 20,
            in_flight_max: 64,
            uncommitted_bytes_max: 64 << 20,
            apply_bytes_max: 4 << 20,
            retained_bytes_max: 16 << 20,
            replicated_bytes_max: 1 << 20,
            snapshot_chunk_bytes: 256 << 10,
            snapshot_window: 4,
        }
    }
}

/// What a member starts from: what its disk remembers.
#[derive(Clone, Debug)]
pub struct RestoredState {
    pub id: MemberId,
    /// Term and vote.
    pub hard_state: HardState,
    /// The newest durable snapshot, from which the state machine starts; `None` for the empty state.
    pub snapshot: Option<SnapshotMeta>,
    /// The membership at the snapshot, or at the very beginning. Empty for a member that is yet to
    /// be told.
    pub membership: Membership,
    /// The log behind the snapshot, without gaps.
    pub entries: Vec<LogEntry>,
    /// The member may have acknowledged entries up to this position that its disk has lost; zero
    /// for none. Until its log reaches it, it neither campaigns nor votes for a log that is behind
    /// it: what is unknown is not denied.
    pub lost_up_to: LogPosition,
}
