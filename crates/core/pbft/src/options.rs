//! Bounds and times of the protocol.

use core::time::Duration;

/// All members of a cluster must have the same options: they decide what is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PbftOptions {
    /// K: every so many batches there is a checkpoint.
    pub checkpoint_period: u64,
    /// k: how far above the stable checkpoint a member votes. At least three periods, since the
    /// primary leaves one to backups whose checkpoint becomes stable later than its own.
    pub window: u64,
    /// Batches that the primary has undecided at a time. Requests gather meanwhile (§5.1).
    pub in_flight_max: usize,
    /// Also the most that one request may have.
    pub batch_bytes_max: usize,
    /// Of one client key.
    pub pending_bytes_max: usize,
    /// Sessions of one client key that the ledger remembers, and that may have a request pending.
    pub sessions_max: usize,
    /// How far a request's timestamp may be from the agreed time. A member holds it for half as long.
    pub request_lifetime: Duration,
    /// How far the primary's clock may be from a backup's.
    pub clock_skew_max: Duration,
    /// How often members tell each other where they stand, and look at their timers.
    pub tick: Duration,
    /// How long a request may wait before the primary is suspected. It doubles with each view change.
    pub timeout: Duration,
    /// At most a quarter of `request_lifetime`, or no request would wait so long.
    pub timeout_max: Duration,
    /// Bytes of a snapshot or of decisions in one message.
    pub chunk_bytes: u32,
}

impl Default for PbftOptions {
    fn default() -> Self {
        Self {
            checkpoint_period: 64,
            window: 256,
            in_flight_max: 2,
            batch_bytes_max: 2 << 20,
            pending_bytes_max: 32 << 20,
            sessions_max: 4096,
            request_lifetime: Duration::from_secs(120),
            clock_skew_max: Duration::from_secs(2),
            tick: Duration::from_millis(100),
            timeout: Duration::from_secs(1),
            timeout_max: Duration::from_secs(30),
            chunk_bytes: 1 << 20,
        }
    }
}

impl PbftOptions {
    /// How long something may be missing before it is sent again.
    pub(crate) fn resend_after(&self) -> Duration {
        self.timeout / 4
    }
}
