//! Configuration and initial state of a Raft member.

use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{HardState, LogPosition, MemberId};

use crate::{LogEntry, Membership, SnapshotMeta};

/// Timeouts and limits.
#[derive(Clone, Copy, Debug)]
pub struct RaftOptions {
    /// A follower starts an election after a random time without a leader, between one and two
    /// times this value. A leader that reaches no quorum for this long steps down.
    pub election_timeout: Duration,
    /// Must be well below the election timeout.
    pub heartbeat_interval: Duration,
    /// Maximum bytes of entries per message, though one entry is always allowed. A slow link gets
    /// fewer.
    pub append_bytes_max: usize,
    /// Maximum bytes of entries in flight to one follower. A slow link gets fewer.
    pub in_flight_bytes_max: usize,
    /// Maximum number of messages with entries in flight to one follower.
    pub in_flight_max: usize,
    /// The timeout for a write or linearizable read, including the wait for a leader. It should
    /// allow for two elections.
    pub request_timeout: Duration,
    /// Maximum uncommitted bytes appended by this leader. Further proposals are queued up to the
    /// same size, and then rejected as busy.
    pub uncommitted_bytes_max: usize,
    /// Maximum bytes of committed entries in flight to the state machine.
    pub apply_bytes_max: usize,
    /// Maximum bytes of applied entries kept in memory for lagging followers. A follower that lags
    /// further gets a snapshot, and while it catches up the limit is
    /// [`CATCH_UP_FACTOR`](Self::CATCH_UP_FACTOR) times as high.
    pub retained_bytes_max: usize,
    /// The in-memory log size below which even fully replicated entries are kept, so that a member
    /// that joins a new cluster needs no snapshot.
    pub replicated_bytes_max: usize,
    pub snapshot_chunk_bytes: u32,
    /// The initial number of snapshot chunks in flight to one follower. The window then adapts to
    /// the link, up to `in_flight_bytes_max`.
    pub snapshot_window: u32,
}

impl RaftOptions {
    /// Multiplies [`retained_bytes_max`](Self::retained_bytes_max) while a follower catches up from
    /// a snapshot. If the log outgrows that limit, the follower gets another snapshot.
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

/// The state that a member recovers from its disk at startup.
#[derive(Clone, Debug)]
pub struct RestoredState {
    pub id: MemberId,
    /// Term and vote.
    pub hard_state: HardState,
    /// The newest durable snapshot, from which the state machine starts; `None` for the empty state.
    pub snapshot: Option<SnapshotMeta>,
    /// The membership at the snapshot, or the initial one. Empty for a joining member that has not
    /// received it yet.
    pub membership: Membership,
    /// The log after the snapshot, without gaps.
    pub entries: Vec<LogEntry>,
    /// The position up to which the disk may have lost acknowledged entries, or zero. Those entries
    /// may be committed, so until its log reaches this position the member neither campaigns nor
    /// votes for a candidate with an older log.
    pub lost_up_to: LogPosition,
}
