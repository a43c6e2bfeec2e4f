//! Writes the latest status of each instance to the store in batches.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use synod_jobs::{StatusUpdate, StatusWriter};
use synod_placement::InstanceStatus;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::context::STORE_RETRY_DELAY;

/// The minimum time between transactions. When idle, a status is written at once.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// Statuses waiting to be written. Only the latest per instance is kept, which bounds the queue.
#[derive(Debug, Default)]
pub(crate) struct StatusQueue {
    unwritten: Mutex<BTreeMap<(String, String), InstanceStatus>>,
    notify: Notify,
}

impl StatusQueue {
    /// Queues a status for writing.
    pub(crate) fn set(&self, app: &str, status: InstanceStatus) {
        self.unwritten().insert((app.to_owned(), status.id.clone()), status);
        self.notify.notify_one();
    }

    /// Writes queued statuses. Never returns.
    pub(crate) async fn run(&self, writer: &StatusWriter) {
        loop {
            self.notify.notified().await;
            let started = Instant::now();
            let batch = std::mem::take(&mut *self.unwritten());
            if batch.is_empty() {
                continue;
            }
            let update = |((app, _), status): (&(String, String), &InstanceStatus)| StatusUpdate {
                app: app.clone(),
                status: status.clone(),
            };
            let updates: Vec<StatusUpdate> = batch.iter().map(update).collect();
            match writer.write(&updates).await {
                Ok(()) => sleep_until(started + BATCH_INTERVAL).await,
                Err(error) => {
                    tracing::warn!(%error, count = updates.len(), "failed to write instance statuses");
                    self.requeue(batch);
                    sleep(STORE_RETRY_DELAY).await;
                }
            }
        }
    }

    fn requeue(&self, batch: BTreeMap<(String, String), InstanceStatus>) {
        let mut unwritten = self.unwritten();
        for (key, status) in batch {
            unwritten.entry(key).or_insert(status);
        }
        self.notify.notify_one();
    }

    /// Ignores poisoning, because nothing that can panic runs under this lock.
    fn unwritten(&self) -> MutexGuard<'_, BTreeMap<(String, String), InstanceStatus>> {
        self.unwritten.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
