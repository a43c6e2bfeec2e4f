//! The gateway process, which keeps serving while the daemon restarts.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use synod_agent::offline;
use synod_datadir::DataDir;
use synod_operation::Interrupts;
use synod_process::{log_to_stderr, runtime};
use synod_proxy::{DaemonLiveness, DaemonRestarter, DataPlane};
use synod_task::Tasks;

use crate::launch::restart_file;

/// Caps the worker threads on machines with many cores.
const THREADS_MAX: usize = 4;

/// The time for in-flight requests to finish. The process's supervisor waits slightly longer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(9);

/// Runs the gateway until a signal or the daemon stops it. The daemon connects to the socket `control`.
pub fn run(data_dir: &DataDir, control: &Path) -> Result<()> {
    log_to_stderr(None);
    synod_sys::signal::ignore_write_signals();
    if let Err(error) = synod_sys::limit::raise_open_files() {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = runtime(cores.min(THREADS_MAX), "synod-data")?;
    synod_task::block_on(&runtime, async {
        let mut interrupts = Interrupts::new()?;
        let restarter = ProcessRestarter(data_dir.clone());
        let tasks = Tasks::new();
        let mut plane = DataPlane::new(control, tasks.clone())?;
        let result = tokio::select! {
            biased;
            () = interrupts.next() => Ok(()),
            result = plane.run(&restarter) => result,
        };
        plane.shutdown(DRAIN_TIMEOUT).await;
        tasks.cancel();
        Ok(result?)
    })
}

/// Starts the daemon of a data directory again after a crash.
struct ProcessRestarter(DataDir);

impl DaemonRestarter for ProcessRestarter {
    fn liveness(&self) -> DaemonLiveness {
        restart_file::liveness(&self.0)
    }

    fn restart(&self) {
        tracing::warn!("the daemon is gone; restarting it");
        if let Err(error) = restart_file::spawn_successor(&self.0) {
            tracing::warn!("failed to start the daemon: {error:#}");
        }
    }

    fn is_needed(&self) -> bool {
        // On error, assume that instances are running.
        offline::is_any_running(self.0.path()).unwrap_or(true)
    }
}
