//! The gateway process, which keeps serving while the daemon restarts.

pub mod broker;

use std::future::pending;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use synod_agent::offline;
use synod_datadir::DataDir;
use synod_operation::Interrupts;
use synod_process::{log_to_stderr, runtime};
use synod_proxy::{ControlSocket, DaemonLiveness, DaemonRestarter, DataPlane};
use synod_task::Tasks;
use tokio::sync::oneshot;

use crate::launch::restart_file;

/// Caps the worker threads on machines with many cores.
const THREADS_MAX: usize = 4;

/// The time for in-flight requests to finish. The process's supervisor waits slightly longer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(9);

/// Runs the gateway until a signal or the daemon stops it. The daemon connects to the socket `control`.
pub fn run(data_dir: &DataDir, control: &Path) -> Result<()> {
    synod_netns::set_data_dir(data_dir.path());
    GatewayProcess::prepare(control)?.serve(&ProcessRestarter(data_dir.clone()), pending())
}

/// Like [`run`], but without access to files, unix sockets and other processes. Must be called
/// before any thread is started.
pub fn run_confined(data_dir: &DataDir, control: &Path) -> Result<()> {
    let mut process = GatewayProcess::prepare(control)?;
    let (restarter, mut child) = broker::spawn(data_dir).context("cannot start the broker")?;
    // The process keeps the CAs that it loads first.
    if let Err(error) = synod_http_client::system_tls_config() {
        tracing::warn!(%error, "the gateway cannot call https:// URLs");
    }
    process.confinement_error = synod_sys::confinement::confine().err().map(|error| {
        format!(
            "the gateway has public listeners but is not fully confined, so a flaw in it could \
             expose all secrets: {error}; use Linux 5.13 or later with Landlock and seccomp enabled"
        )
    });
    let (exit_tx, exit_rx) = oneshot::channel();
    thread::Builder::new().spawn(move || drop(exit_tx.send(child.wait())))?;
    process.serve(&restarter, async { drop(exit_rx.await) })
}

struct GatewayProcess {
    socket: ControlSocket,
    threads: usize,
    confinement_error: Option<String>,
}

impl GatewayProcess {
    /// Does the part of the start that needs files.
    fn prepare(control: &Path) -> Result<Self> {
        log_to_stderr(None);
        synod_sys::signal::ignore_write_signals();
        if let Err(error) = synod_sys::limit::raise_open_files() {
            tracing::warn!(%error, "failed to raise the open file limit");
        }
        // The services need cores too. Threads that compete with them add no throughput, and each
        // request then costs more because its tasks move between cores.
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let threads = cores.div_ceil(2).min(THREADS_MAX);
        Ok(Self { socket: ControlSocket::bind(control)?, threads, confinement_error: None })
    }

    /// Fails after `broker_exit`, so that the daemon or the shim starts both processes again.
    fn serve(
        self,
        restarter: &dyn DaemonRestarter,
        broker_exit: impl Future<Output = ()>,
    ) -> Result<()> {
        let runtime = match self.threads {
            1 => tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            threads => runtime(threads, "synod-data")?,
        };
        synod_task::block_on(&runtime, async {
            let mut interrupts = Interrupts::new()?;
            let tasks = Tasks::new();
            let mut plane =
                DataPlane::with_socket(self.socket, self.confinement_error, tasks.clone())?;
            let result = tokio::select! {
                biased;
                () = interrupts.next() => Ok(()),
                () = broker_exit => Err(anyhow!("the gateway's broker has exited")),
                result = plane.run(restarter) => result.map_err(Into::into),
            };
            plane.shutdown(DRAIN_TIMEOUT).await;
            tasks.cancel();
            result
        })
    }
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
