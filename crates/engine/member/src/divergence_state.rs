//! The state that the divergence monitor shares with request handlers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use synod_base::MemberId;
use tokio::sync::watch;

/// The monitor's results, shared with the rest of the member.
#[derive(Debug, Default)]
pub(crate) struct DivergenceState {
    pub(crate) is_suspended: AtomicBool,
    /// Set once the first comparison since the start allows the member to serve.
    pub(crate) is_verified: watch::Sender<bool>,
    /// Peers that reported that they stopped because they had diverged.
    pub(crate) stopped_peers: watch::Sender<BTreeSet<MemberId>>,
}

impl DivergenceState {
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Relaxed)
    }

    pub(crate) async fn wait_until_verified(&self) {
        // `self` owns the sender, so the channel stays open.
        let _ = self.is_verified.subscribe().wait_for(|is_verified| *is_verified).await;
    }

    pub(crate) fn stopped_peers(&self) -> Vec<MemberId> {
        self.stopped_peers.borrow().iter().copied().collect()
    }

    pub(crate) fn on_peer_stopped(&self, peer: MemberId) {
        tracing::error!(
            %peer,
            "a peer has diverged from the cluster and stopped; its data directory may hold \
             acknowledged writes that the cluster lacks [SYN-0020]"
        );
        self.stopped_peers.send_if_modified(|peers| peers.insert(peer));
    }
}
