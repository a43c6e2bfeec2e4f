//! Shares the disk between a snapshot and the log.
//!
//! Normally the log has priority: while it is busy, one small snapshot chunk is written per log
//! batch. On a slow disk such a snapshot would be aborted when it holds too much history, and the
//! log would grow forever. A snapshot is therefore prioritized if it follows an aborted one or
//! falls behind the writes. It then never waits and syncs in larger steps, and the log is throttled
//! whenever it uses up its headroom faster than the snapshot progresses. The headroom is the log
//! growth and held history allowed during one snapshot. A snapshot that is still aborted restarts
//! immediately, with even larger syncs.

/// Bytes of a snapshot between syncs. One large sync at the end would stall the log too. Larger
/// syncs speed up the snapshot but raise the tail latency of puts: p99 was four times normal at 1
/// MiB, and is less than twice at this size.
pub(crate) const SYNC_AFTER_BYTES: u64 = 64 << 10;

/// Bytes between syncs of a prioritized snapshot. Quadruples with each further abort, up to 16 MiB.
const PRIORITY_SYNC_AFTER_BYTES: u64 = 1 << 20;
const SYNC_GROWTH_STEPS_MAX: u32 = 2;

/// During one snapshot the log may grow by this multiple of `pending_bytes_max`: 512 MiB by
/// default.
const LOG_HEADROOM_FACTOR: u64 = 8;

/// Divides `pending_bytes_max` while writes are throttled.
const THROTTLE_DIVISOR: usize = 16;

/// Headroom usage and progress are measured in thousandths.
const SCALE: u64 = 1000;

/// The baseline from which a prioritized snapshot's progress is measured.
#[derive(Clone, Copy, Debug)]
struct PriorityBaseline {
    /// The lowest headroom usage since prioritization, in thousandths.
    headroom_used: u64,
    /// The file's length at prioritization.
    len: u64,
}

/// Paces one snapshot. In its methods, `len` is the file's current length and `used` is
/// [`headroom_used`].
#[derive(Debug)]
pub(crate) struct SnapshotPace {
    /// The estimated final length of the file.
    len_expected: u64,
    /// Set once the snapshot has priority over the log.
    priority: Option<PriorityBaseline>,
    /// Whether the log has had to wait for this snapshot.
    has_throttled: bool,
}

impl SnapshotPace {
    pub(crate) fn new(len_expected: u64) -> Self {
        Self { len_expected, priority: None, has_throttled: false }
    }

    pub(crate) fn is_prioritized(&self) -> bool {
        self.priority.is_some()
    }

    /// Prioritizes the snapshot. Later calls have no effect.
    pub(crate) fn prioritize(&mut self, used: u64, len: u64) {
        self.priority.get_or_insert(PriorityBaseline { headroom_used: used, len });
    }

    pub(crate) fn is_behind(&self, used: u64, len: u64) -> bool {
        used > SCALE / 2 && used > self.progress(0, len)
    }

    /// Returns the number of bytes to write between syncs.
    pub(crate) fn sync_after_bytes(&self, aborts: u32) -> u64 {
        match self.priority {
            Some(_) => {
                PRIORITY_SYNC_AFTER_BYTES
                    << (2 * aborts.saturating_sub(1).min(SYNC_GROWTH_STEPS_MAX))
            }
            None => SYNC_AFTER_BYTES,
        }
    }

    /// Returns the limit on pending log bytes. It is reduced while writes are throttled, so that
    /// the backlog does not delay the log for long afterwards.
    pub(crate) fn pending_bytes_max(&self, configured_max: usize) -> usize {
        configured_max / if self.has_throttled { THROTTLE_DIVISOR } else { 1 }
    }

    /// Returns whether the log has used more headroom than a prioritized snapshot's progress
    /// allows.
    pub(crate) fn is_log_ahead(&mut self, used: u64, len: u64) -> bool {
        let Some(baseline) = self.priority else { return false };
        let min_used = baseline.headroom_used.min(used);
        self.priority = Some(PriorityBaseline { headroom_used: min_used, ..baseline });
        // Give the log a head start, and leave headroom at the end for writes in flight.
        let share = SCALE / 8 + self.progress(baseline.len, len) / 2;
        (used - min_used) * SCALE > SCALE.saturating_sub(min_used) * share
    }

    /// Records that the log waits for the snapshot. Returns `true` the first time.
    pub(crate) fn mark_throttled(&mut self) -> bool {
        !core::mem::replace(&mut self.has_throttled, true)
    }

    /// Returns the progress from length `from` to the expected length, in thousandths.
    fn progress(&self, from: u64, len: u64) -> u64 {
        let total = self.len_expected.saturating_sub(from).max(1);
        ((len - from).saturating_mul(SCALE) / total).min(SCALE)
    }
}

/// Returns the used share of the headroom for writes during a snapshot, in thousandths: the larger
/// of the log's share and `held`, the share of the hold limits.
pub(crate) fn headroom_used(log_growth: u64, pending_bytes_max: usize, held: u64) -> u64 {
    let headroom = LOG_HEADROOM_FACTOR.saturating_mul(pending_bytes_max as u64).max(1);
    (log_growth.saturating_mul(SCALE) / headroom).max(held)
}
