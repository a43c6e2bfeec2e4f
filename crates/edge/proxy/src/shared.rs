//! The state that all connections of a proxy share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;

use crate::Options;
use crate::hold::Hold;
use crate::pool::Pool;
use crate::snapshot::Snapshot;
use crate::spans::Spans;
use crate::traffic::Traffic;

/// What every request needs.
pub(crate) struct Shared {
    pub(crate) snapshot: ArcSwap<Snapshot>,
    pub(crate) options: Arc<Options>,
    pub(crate) hold: Hold,
    pub(crate) spans: Spans,
    pub(crate) traffic: Traffic,
    pub(crate) pool: Pool,
    pub(crate) random: AtomicU64,
}

impl Shared {
    /// The next number of a sequence that looks random (SplitMix64).
    pub(crate) fn random(&self) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut z = self.random.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
