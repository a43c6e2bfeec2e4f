//! How far the gateway follows the registry.

use std::time::Duration;

use synod_store::Revision;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a gateway may take. It gives up what it waits for itself before, and is started again within
/// that time if it dies.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(15);

/// The revisions that the gateway has come to. When their senders are gone, there is no gateway, and
/// nobody waits for it.
#[derive(Clone, Debug)]
pub struct GatewayProgress {
    /// Up to here it sends requests to whom the registry names. An instance is told to be ready once
    /// it is reached.
    pub routed: watch::Receiver<Revision>,
    /// Up to here it is also done with what was taken out of the registry. An instance that stops is
    /// asked to end only then.
    pub applied: watch::Receiver<Revision>,
}

impl GatewayProgress {
    /// Waits until the gateway reaches what `revision` names.
    pub(crate) async fn wait_routed(&self, revision: Revision) {
        wait_for_revision(self.routed.clone(), revision).await;
    }

    /// Waits until the gateway is done with what `revision` took out.
    pub(crate) async fn wait_applied(&self, revision: Revision) {
        wait_for_revision(self.applied.clone(), revision).await;
    }
}

async fn wait_for_revision(mut progress: watch::Receiver<Revision>, revision: Revision) {
    let reached = progress.wait_for(|reached| *reached >= revision);
    // Without a gateway there is nobody to wait for.
    if timeout(GATEWAY_TIMEOUT, reached).await.is_err() {
        tracing::warn!(
            "the gateway has said nothing for {GATEWAY_TIMEOUT:?}, and is not waited for"
        );
    }
}
