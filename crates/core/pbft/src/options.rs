//! Protocol limits and timeouts.

use core::time::Duration;

/// All members of a cluster must use the same options, because validation depends on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PbftOptions {
    /// The number of batches between checkpoints (K in the paper).
    pub checkpoint_period: u64,
    /// The number of batches above the stable checkpoint on which a member votes (k in the paper).
    /// At least three checkpoint periods, since the primary leaves one as slack for backups whose
    /// checkpoint becomes stable later.
    pub window: u64,
    /// Maximum number of undecided proposals. Further requests accumulate for the next batch
    /// (§5.1).
    pub in_flight_max: usize,
    /// Maximum size of a batch, and thus of a request.
    pub batch_bytes_max: usize,
    /// Maximum size of the pending requests per client key.
    pub pending_bytes_max: usize,
    /// Maximum number of sessions per client key, both in the ledger and among pending requests.
    pub sessions_max: usize,
    /// Maximum distance of a request's timestamp from the agreed time. A request stays pending for
    /// at most half as long.
    pub request_lifetime: Duration,
    /// Maximum difference between the primary's clock and a backup's.
    pub clock_skew_max: Duration,
    /// The interval at which members broadcast their status and check their timers.
    pub tick: Duration,
    /// The time a request may wait before the primary is suspected. It doubles with each view
    /// change.
    pub timeout: Duration,
    /// The cap on the doubled timeout. At most a quarter of `request_lifetime`, or requests would
    /// expire first.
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
    /// Returns the retransmission delay.
    pub(crate) fn resend_after(&self) -> Duration {
        self.timeout / 4
    }
}
