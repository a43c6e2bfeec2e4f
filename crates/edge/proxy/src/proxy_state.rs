//! The state that all connections of a proxy share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;

use crate::ProxyOptions;
use crate::connection_limit::PublicConnectionLimit;
use crate::hold::HoldQueue;
use crate::mesh::MeshState;
use crate::pool::UpstreamPool;
use crate::snapshot::ConfigSnapshot;
use crate::spans::SpanRecorder;
use crate::tls::TlsTerminator;
use crate::traffic::TrafficCounters;

pub(crate) struct ProxyState {
    pub(crate) snapshot: ArcSwap<ConfigSnapshot>,
    pub(crate) options: Arc<ProxyOptions>,
    pub(crate) hold_queue: HoldQueue,
    pub(crate) mesh: Arc<MeshState>,
    pub(crate) spans: SpanRecorder,
    pub(crate) traffic: TrafficCounters,
    pub(crate) pool: UpstreamPool,
    pub(crate) tls: TlsTerminator,
    pub(crate) public_connections: PublicConnectionLimit,
    pub(crate) rng_state: AtomicU64,
}

impl ProxyState {
    /// Returns the next pseudorandom number (SplitMix64).
    pub(crate) fn random(&self) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut z = self.rng_state.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
