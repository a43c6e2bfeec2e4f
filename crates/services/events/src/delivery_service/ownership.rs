//! Serves an app of a cluster while this server holds the app's epoch.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::{FencedStore, LoopCandidate};

use super::{AppTask, DeliveryService};

/// The prefix of the keys that name each app's delivering server.
pub const APP_OWNERS: &str = "loops/apps/";

/// The longest pause of deliveries and sagas after a server is lost, not counting an election.
const LEASE_TTL: Duration = Duration::from_secs(5);

impl DeliveryService {
    /// Returns after `task` is cancelled.
    pub(super) async fn serve_while_owner(self, task: AppTask) {
        let app = task.app.borrow().name.clone();
        let (store, holder) = (Arc::clone(&self.store), self.node.clone());
        let candidate = LoopCandidate { store, name: "apps", holder, lease_ttl: LEASE_TTL };
        loop {
            let epoch = tokio::select! {
                biased;
                () = task.tasks.cancelled() => return,
                epoch = candidate.acquire(&app) => epoch,
            };
            let fenced = Self { store: Arc::new(FencedStore(epoch.clone())), ..self.clone() };
            let term = AppTask { tasks: task.tasks.child(), ..task.clone() };
            tokio::select! {
                biased;
                () = candidate.hold(&epoch) => term.tasks.cancel(),
                () = fenced.serve(&term) => return candidate.release(&epoch).await,
            }
            // After `down` and `up`, the entry belongs to the app's next task.
            if !task.tasks.is_cancelled() {
                self.dispatchers.set(&app, None);
            }
        }
    }
}
