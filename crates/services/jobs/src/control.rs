//! The control loop, which turns jobs into instances.
//!
//! The loop mirrors the store, and reconciles the jobs that each change may affect.
//! `core/placement` decides the actions, and one transaction per app writes them. The transaction
//! is conditional on the epoch and on the jobs and instances that it is based on. If one has
//! changed, nothing is written and the loop rereads everything. After a write, the loop waits until
//! the mirror includes it, so it never acts twice on the same state.
//!
//! The loop has no durable state of its own. The next holder of the epoch resumes from the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synod_controller::{LoopCandidate, RoundError};
use synod_store::{BoxFuture, Error as StoreError, Store};

use nodes::NodeMonitor;
use reconciler::JobReconciler;

mod app_planner;
mod batch;
mod cluster_records;
mod nodes;
mod ports;
mod reconciler;

#[derive(Clone)]
pub struct ControlLoopOptions {
    /// The name of this process, unique among running processes. A process that restarts under the
    /// same name takes over without waiting for its old lease to expire.
    pub holder: String,
    /// The time after which another loop takes over from an unresponsive holder. At least 1 s.
    pub lease_ttl: Duration,
    /// The time after which the instances of an absent node are replaced elsewhere.
    pub lost_after: Duration,
    /// Returns milliseconds since the Unix epoch.
    pub now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl ControlLoopOptions {
    /// Creates options with the default timeouts.
    #[must_use]
    pub fn new(
        holder: impl Into<String>,
        now_ms: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self {
            holder: holder.into(),
            lease_ttl: Duration::from_secs(5),
            lost_after: Duration::from_secs(10),
            now_ms: Arc::new(now_ms),
        }
    }
}

/// Turns jobs into instances.
pub struct ControlLoop {
    store: Arc<dyn Store>,
    options: ControlLoopOptions,
}

impl ControlLoop {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, options: ControlLoopOptions) -> Self {
        Self { store, options }
    }

    /// Runs until `cancel` completes, then releases the epoch. Waits while another loop holds it.
    ///
    /// Cancel safety: if the future is dropped, the epoch stays taken until its lease expires.
    ///
    /// # Errors
    /// Fails if the store has stopped.
    pub fn run(self, cancel: BoxFuture<'static, ()>) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move {
            let Self { store, options } = &self;
            let candidate = LoopCandidate {
                store: store.clone(),
                name: "jobs",
                holder: options.holder.clone(),
                lease_ttl: options.lease_ttl,
            };
            let (monitor, was_stale) =
                (&NodeMonitor::new(options.lost_after), &AtomicBool::new(false));
            let reconciler = |epoch| async move {
                // Any other end of a round may mean an outage, so absent nodes get time to return.
                if !was_stale.swap(false, Ordering::Relaxed) {
                    monitor.reset();
                }
                let error = JobReconciler::new(store.clone(), options, monitor, epoch).run().await;
                was_stale.store(matches!(error, RoundError::Stale), Ordering::Relaxed);
                error
            };
            candidate.run(cancel, reconciler).await
        })
    }
}
