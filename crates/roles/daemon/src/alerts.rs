//! Runs the alert monitor.

use std::time::Duration;

use synod_alerts::AlertMonitor;
use synod_jobs::Jobs;
use synod_task::{TaskKind, Tasks};
use tokio::time::timeout;

use crate::duty;
use crate::store_handle::StoreHandle;

const STORE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn start(mut monitor: AlertMonitor, store_handle: &StoreHandle, tasks: &Tasks) {
    if store_handle.peers.is_some() {
        monitor = monitor.sending_while(duty::start("alerts", store_handle, tasks));
    }
    let jobs = Jobs::new(store_handle.store.clone());
    let shutdown = tasks.child();
    tasks.spawn(TaskKind::long_running("alerts").graceful(), async move {
        tokio::select! {
            () = monitor.run() => {}
            () = shutdown.cancelled() => {}
        }
        // The daemon exits with its last app, before the monitor would notice the removal.
        if matches!(timeout(STORE_TIMEOUT, jobs.apps()).await, Ok(Ok(apps)) if apps.is_empty()) {
            monitor.resolve_apps().await;
        }
    });
}
