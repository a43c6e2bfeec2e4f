//! `synod proxy`: the process that moves bytes, so that a daemon may die or be replaced meanwhile.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use synod_agent::offline;
use synod_proxy::{Absence, Plane, Reviver};
use synod_task::Tasks;

use super::Session;
use crate::daemon::{log_to_stderr, runtime};
use crate::data_dir::DataDir;
use crate::interrupts::Interrupts;
use crate::launch::succession;
use crate::outcome::Exit;

/// More threads only pay where there are many cores.
const THREADS_MAX: usize = 4;
/// How long requests get to be answered. Whoever asks it to end waits a little longer.
const END_MAX: Duration = Duration::from_secs(9);

/// Run the gateway process of a daemon.
#[derive(Debug, Args)]
pub(crate) struct ProxyArgs {
    /// The socket on which the daemon connects
    #[arg(long, value_name = "SOCKET")]
    control: PathBuf,
}

pub(crate) fn run(session: &Session, args: &ProxyArgs) -> Result<Exit> {
    log_to_stderr(None);
    synod_sys::signal::ignore_write_signals();
    if let Err(error) = synod_sys::limit::raise_open_files() {
        tracing::warn!(%error, "the limit of open files stays as it is");
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    runtime(cores.min(THREADS_MAX), "synod-data")?.block_on(async {
        let mut interrupts = Interrupts::new()?;
        let tasks = Tasks::new();
        let mut plane = Plane::new(&args.control, tasks.clone())?;
        let ended = tokio::select! {
            biased;
            () = interrupts.next() => Ok(()),
            ended = plane.run(&session.data_dir) => ended,
        };
        plane.shutdown(END_MAX).await;
        tasks.cancel();
        Ok(ended.map(|()| Exit::Done)?)
    })
}

impl Reviver for DataDir {
    fn absence(&self) -> Absence {
        succession::absence(self)
    }

    fn revive(&self) {
        tracing::warn!("the daemon is gone; it is started again");
        if let Err(error) = succession::follow(self) {
            tracing::warn!("the daemon could not be started: {error:#}");
        }
    }

    fn is_needed(&self) -> bool {
        // What can't be known is left as it is.
        offline::is_any_running(self.path()).unwrap_or(true)
    }
}
