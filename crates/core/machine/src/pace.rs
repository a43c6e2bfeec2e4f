//! How fast a snapshot is cut beside the log.
//!
//! Usually the log comes first: while it is busy, each of its batches makes way for one small part
//! of the snapshot. On a slow disk such a cut would never end: it is lost with the past that it
//! needs, and the log grows for ever. So a cut that follows a lost one, or falls behind what is
//! written meanwhile, is hurried: it waits for nobody and syncs larger parts, and the log, and so all
//! who write, wait for it whenever they have used up more of the room left than it has done of its
//! way. What is lost nevertheless is begun again at once, with still larger syncs.

/// A snapshot is synced whenever this much has been written, so that its end does not come as one
/// long stall of the disk, in which the log would wait too. Larger syncs make the snapshot faster
/// and the slowest puts beside it slower: at 1 MiB their p99 was four times the usual one, at this
/// size less than twice.
pub(crate) const SYNC_AFTER_BYTES: u64 = 64 << 10;

/// The same for one that is hurried; four times as much after each that was lost, up to 16 MiB.
const PRIORITY_SYNC_AFTER_BYTES: u64 = 1 << 20;
const SYNC_GROWTH_STEPS_MAX: u32 = 2;

/// The log may grow by so many times what may wait to become durable while one snapshot is cut: by
/// 512 MiB.
const LOG_HEADROOM_FACTOR: u64 = 8;

/// What part of the usual bytes may wait to become durable while writers are slowed.
const THROTTLE_DIVISOR: usize = 16;

/// All of the room there is for what is written during a cut, and all of its way.
const SCALE: u64 = 1000;

/// Where a cut stood when it began to be hurried.
#[derive(Clone, Copy, Debug)]
struct PriorityBaseline {
    /// The least room that was used since, in thousandths.
    used: u64,
    /// Bytes of the file.
    len: u64,
}

/// The pace of one cut. In its methods `len` is how long the file is by now, and `used` is [`headroom_used`].
#[derive(Debug)]
pub(crate) struct SnapshotPace {
    /// About how long the file will be.
    len_expected: u64,
    /// Since when it takes the disk before the log does; `None` when it does not.
    priority: Option<PriorityBaseline>,
    /// The log has waited for it.
    has_throttled: bool,
}

impl SnapshotPace {
    pub(crate) fn new(len_expected: u64) -> Self {
        Self { len_expected, priority: None, has_throttled: false }
    }

    pub(crate) fn is_prioritized(&self) -> bool {
        self.priority.is_some()
    }

    /// Hurries it from now on, unless it is hurried already.
    pub(crate) fn prioritize(&mut self, used: u64, len: u64) {
        self.priority.get_or_insert(PriorityBaseline { used, len });
    }

    pub(crate) fn is_behind(&self, used: u64, len: u64) -> bool {
        used > SCALE / 2 && used > self.progress(0, len)
    }

    /// How much may be written between two syncs.
    pub(crate) fn sync_after_bytes(&self, aborts: u32) -> u64 {
        match self.priority {
            Some(_) => {
                PRIORITY_SYNC_AFTER_BYTES
                    << (2 * aborts.saturating_sub(1).min(SYNC_GROWTH_STEPS_MAX))
            }
            None => SYNC_AFTER_BYTES,
        }
    }

    /// What is left of the `usual` bytes that may wait to become durable. While writers are slowed, what gathers
    /// meanwhile must not hold up the log for long afterwards.
    pub(crate) fn pending_bytes_max(&self, usual: usize) -> usize {
        usual / if self.has_throttled { THROTTLE_DIVISOR } else { 1 }
    }

    /// Whether the log has used more of the room than a hurried cut has done of its way.
    pub(crate) fn is_log_ahead(&mut self, used: u64, len: u64) -> bool {
        let Some(baseline) = self.priority else { return false };
        let min_used = baseline.used.min(used);
        self.priority = Some(PriorityBaseline { used: min_used, ..baseline });
        // A start for the log, and an end that leaves room for whatever is on its way.
        let share = SCALE / 8 + self.progress(baseline.len, len) / 2;
        (used - min_used) * SCALE > SCALE.saturating_sub(min_used) * share
    }

    /// The log waits for it. Answers whether that is new.
    pub(crate) fn mark_throttled(&mut self) -> bool {
        !core::mem::replace(&mut self.has_throttled, true)
    }

    /// How much of its way from `from` on it has done.
    fn progress(&self, from: u64, len: u64) -> u64 {
        let total = self.len_expected.saturating_sub(from).max(1);
        ((len - from).saturating_mul(SCALE) / total).min(SCALE)
    }
}

/// How much of the room for what is written during a cut is used, in thousandths: in the log, which has `grown` by so
/// many bytes, and of the past that is `held` for the cut.
pub(crate) fn headroom_used(log_growth: u64, pending_bytes_max: usize, held: u64) -> u64 {
    let headroom = LOG_HEADROOM_FACTOR.saturating_mul(pending_bytes_max as u64).max(1);
    (log_growth.saturating_mul(SCALE) / headroom).max(held)
}
