//! Waits for the gateway to apply registry changes.

use std::time::Duration;

use synod_store::Revision;
use tokio::sync::watch;
use tokio::time::timeout;

/// The longest wait for the gateway. The gateway's own timeouts are shorter, and it is restarted
/// within this time if it dies.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(15);

/// The registry revisions that the gateway has reached. If the senders are dropped, there is no
/// gateway, and waits return at once.
#[derive(Clone, Debug)]
pub struct GatewayProgress {
    /// The gateway routes to all instances registered up to this revision. An instance is reported
    /// ready only then.
    pub routed: watch::Receiver<Revision>,
    /// The gateway has also drained all instances deregistered up to this revision. An instance
    /// gets its stop signal only then.
    pub drained: watch::Receiver<Revision>,
}

impl GatewayProgress {
    /// Waits until the gateway routes to the instances registered at `revision`.
    pub(crate) async fn wait_routed(&self, revision: Revision) {
        wait_for_revision(self.routed.clone(), revision).await;
    }

    /// Waits until the gateway has drained the instances deregistered at `revision`.
    pub(crate) async fn wait_drained(&self, revision: Revision) {
        wait_for_revision(self.drained.clone(), revision).await;
    }
}

async fn wait_for_revision(mut progress: watch::Receiver<Revision>, revision: Revision) {
    let reached = progress.wait_for(|reached| *reached >= revision);
    // A closed channel means that there is no gateway.
    if timeout(GATEWAY_TIMEOUT, reached).await.is_err() {
        tracing::warn!(
            "timed out after {GATEWAY_TIMEOUT:?} waiting for the gateway; continuing without it"
        );
    }
}
