//! The loop that drives rollouts, autoscaling and the runs of tasks.
//!
//! It changes only jobs and releases. The control loop then starts and stops the instances, so the
//! same code serves machines and Kubernetes. `core/rollout` makes the decisions.

use std::sync::Arc;

use synod_controller::{LoopCandidate, RangeWatcher};
use synod_deploy::Deployer;
use synod_jobs::{ControlLoopOptions, keys};
use synod_placement::Job;
use synod_store::{BoxFuture, Error as StoreError, KeyRange, SYNOD, Store};

pub use measurements::{LoadReading, Measurements, RolloutReading};

mod leader;
mod measurements;
mod scaling;

pub struct AutomationLoop {
    pub deployer: Deployer,
    pub measurements: Arc<dyn Measurements>,
    pub options: ControlLoopOptions,
}

impl AutomationLoop {
    /// Competes for the epoch `loops/automation` once a job needs the loop, and runs until `cancel`
    /// completes.
    ///
    /// # Errors
    /// Fails if the store has stopped.
    pub fn run(
        self,
        mut cancel: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move {
            let store = self.deployer.control().store().clone();
            tokio::select! {
                biased;
                () = &mut cancel => return Ok(()),
                needed = wait_until_needed(store.clone()) => needed?,
            }
            let (holder, lease_ttl) = (self.options.holder.clone(), self.options.lease_ttl);
            let candidate = LoopCandidate { store, name: "automation", holder, lease_ttl };
            candidate.run(cancel, |epoch| leader::run(&self, epoch)).await
        })
    }
}

async fn wait_until_needed(store: Arc<dyn Store>) -> Result<(), StoreError> {
    let needs_loop = |job: Job| {
        job.stable.is_some()
            || job.spec.autoscale.is_some()
            || job.spec.schedule.is_some()
            || job.runs.active().next().is_some()
    };
    let mut watcher = RangeWatcher::new(store, SYNOD, [KeyRange::prefix(keys::JOBS)]);
    loop {
        match watcher.try_next().await {
            Ok(update)
                if update.changes().any(|(_, kv)| keys::decode(kv).is_ok_and(needs_loop)) =>
            {
                return Ok(());
            }
            Err(error @ StoreError::Stopped { .. }) => return Err(error),
            // The watcher retries after an error.
            Ok(_) | Err(_) => {}
        }
    }
}
