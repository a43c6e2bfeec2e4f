//! How fast a snapshot is cut beside the log.
//!
//! Usually the log comes first: while it is busy, each of its batches makes way for one small part
//! of the snapshot. On a slow disk such a cut would never end: it is lost with the past that it
//! needs, and the log grows for ever. So a cut that follows a lost one, or falls behind what is
//! written meanwhile, is hurried: it waits for nobody and syncs larger parts, and the log, and so all
//! who write, wait for it whenever they have used up more of the room left than it has done of its
//! way. What is lost nevertheless is begun again at once, with still larger syncs.

use crate::Replica;
use crate::cutter::Cutting;
use crate::warning::Warning;

/// A snapshot is synced whenever this much has been written, so that its end does not come as one
/// long stall of the disk, in which the log would wait too. Larger syncs make the snapshot faster
/// and the slowest puts beside it slower: at 1 MiB their p99 was four times the usual one, at this
/// size less than twice.
pub(crate) const SYNC_AFTER_BYTES: u64 = 64 << 10;

/// The same for one that is hurried; four times as much after each that was lost, up to 16 MiB.
const HURRIED_SYNC_AFTER_BYTES: u64 = 1 << 20;
const LARGER_SYNCS_MAX: u32 = 2;

/// The log may grow by so many times what may wait to become durable while one snapshot is cut: by
/// 512 MiB.
const LOG_FACTOR: u64 = 8;

/// What part of the usual bytes may wait to become durable while writers are slowed.
const SLOWED_PART: usize = 16;

/// All of the room there is for what is written during a cut, and all of its way.
const WHOLE: u64 = 1000;

/// Where a cut stood when it began to be hurried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hurry {
    /// The least room that was used since, in thousandths.
    used: u64,
    /// Bytes of the file.
    len: u64,
}

impl Cutting {
    pub(crate) fn is_hurried(&self) -> bool {
        self.hurry.is_some()
    }

    /// Hurries it from now on, unless it is hurried already.
    pub(crate) fn hurry_from(&mut self, used: u64) {
        let len = self.frames.len();
        self.hurry.get_or_insert(Hurry { used, len });
    }

    /// How much may be written between two syncs.
    pub(crate) fn sync_after_bytes(&self, lost: u32) -> u64 {
        match self.hurry {
            Some(_) => {
                HURRIED_SYNC_AFTER_BYTES << (2 * lost.saturating_sub(1).min(LARGER_SYNCS_MAX))
            }
            None => SYNC_AFTER_BYTES,
        }
    }

    /// How much of its way from `len` on it has done.
    fn done(&self, len: u64) -> u64 {
        let way = self.len_expected.saturating_sub(len).max(1);
        ((self.frames.len() - len).saturating_mul(WHOLE) / way).min(WHOLE)
    }
}

impl Replica {
    /// Hurries the cut if it follows a lost one, or has fallen behind.
    pub(crate) fn hurry(&self, cutting: &mut Cutting) {
        let used = self.room_used();
        let is_behind = used > WHOLE / 2 && used > cutting.done(0);
        if self.cutter.lost > 0 || is_behind {
            cutting.hurry_from(used);
        }
    }

    /// Bytes that may wait to become durable. While writers are slowed, what gathers meanwhile must
    /// not hold up the log for long afterwards.
    pub(crate) fn pending_bytes_max(&self) -> usize {
        let is_slowed = self.cutter.cutting.as_ref().is_some_and(|cutting| cutting.has_slowed);
        self.options.pending_bytes_max / if is_slowed { SLOWED_PART } else { 1 }
    }

    /// Whether the next batch of the log waits for the snapshot.
    pub(crate) fn log_waits(&mut self) -> bool {
        let Some(hurry) = self.cutter.cutting.as_ref().and_then(|cutting| cutting.hurry) else {
            return false;
        };
        let used = self.room_used();
        let cutting = self.cutter.cutting.as_mut().expect("it was looked at");
        let least = hurry.used.min(used);
        cutting.hurry = Some(Hurry { used: least, ..hurry });
        // A start for the log, and an end that leaves room for whatever is on its way.
        let share = WHOLE / 8 + cutting.done(hurry.len) / 2;
        let is_ahead = (used - least) * WHOLE > WHOLE.saturating_sub(least) * share;
        if is_ahead && !cutting.has_slowed {
            cutting.has_slowed = true;
            self.warn(Warning::WritesSlowed);
        }
        is_ahead
    }

    /// How much of the room for what is written during a cut is used: in the log, and of the past
    /// that is held for the cut.
    pub(crate) fn room_used(&self) -> u64 {
        let room = LOG_FACTOR.saturating_mul(self.options.pending_bytes_max as u64).max(1);
        let log = self.cutter.grown.saturating_mul(WHOLE) / room;
        log.max(self.keyspaces.held_thousandths())
    }
}
