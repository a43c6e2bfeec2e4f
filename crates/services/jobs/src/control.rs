//! The loop that makes instances of jobs.
//!
//! It copies the objects, and on any change reconsiders the jobs that the change may concern:
//! `core/placement` says what to do, and one transaction per app writes it. That transaction
//! compares the epoch, the job and each instance that it was reckoned from; when one of them has
//! changed, nothing is written and everything is read again. After a write the loop reads up to
//! that write before it thinks again, so it never acts twice on one state.
//!
//! Nothing is remembered: whoever holds the epoch next reads the store and goes on.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::LoopCandidate;
use synod_store::{BoxFuture, Error as StoreError, Store};

use reconciler::JobReconciler;

mod batch;
mod ports;
mod reconciler;

#[derive(Clone)]
pub struct ControlLoopOptions {
    /// Who runs it. No two processes that run at the same time share a name; a process that comes
    /// up again under its name goes on at once, without waiting for its former lease to end.
    pub holder: String,
    /// How long another waits for a holder that fell silent. At least 1 s.
    pub lease_ttl: Duration,
    /// How long a node may be away before its instances are replaced elsewhere.
    pub lost_after: Duration,
    /// The time: milliseconds since the Unix epoch.
    pub now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl ControlLoopOptions {
    /// The usual times: a lease of 5 s, and 10 s until a node counts as lost.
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

/// The loop that makes instances of jobs.
pub struct ControlLoop {
    store: Arc<dyn Store>,
    options: ControlLoopOptions,
}

impl ControlLoop {
    /// A loop over `store`; it does nothing until it is run.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, options: ControlLoopOptions) -> Self {
        Self { store, options }
    }

    /// Runs until `cancel` completes; then the epoch is given up for another. While another holds
    /// it, waits.
    ///
    /// Cancel safety: when dropped, the epoch stays taken until its lease ends.
    ///
    /// # Errors
    /// When the store stopped.
    pub fn run(self, cancel: BoxFuture<'static, ()>) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move {
            let Self { store, options } = &self;
            let candidate = LoopCandidate {
                store: store.clone(),
                name: "jobs",
                holder: options.holder.clone(),
                lease_ttl: options.lease_ttl,
            };
            let reconciler = |epoch| async move {
                match JobReconciler::load(store.clone(), options, epoch).await {
                    Ok(mut reconciler) => reconciler.run().await,
                    Err(error) => error.into(),
                }
            };
            candidate.run(cancel, reconciler).await
        })
    }
}
