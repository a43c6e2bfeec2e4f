//! The daemon: every part of one machine's Synod in one process, started in order and stopped in
//! the reverse one.
//!
//! It decides nothing. It opens the store, hands its port to the loop, the gateway, the agent and
//! the admin API, and waits for a reason to end: a signal, a request, or a part that cannot go on.

pub mod console;
pub mod data_plane;
mod events;
mod flight_recorder;
mod following;
mod gateway_port;
pub mod gateway_process;
pub mod kept;
pub mod launch;
mod measurements;
mod options;
mod otlp_backend;
mod parts;
pub mod programs;
pub mod settings;
mod slow_writes;
mod timeline;
mod trusted_proxies;

use std::io::Write;
use std::process;

use anyhow::Result;
use synod_datadir::{DataDir, start_failure};
use synod_operation::{DirectoryHeldError, Interrupts, kind_of};
use synod_process::{log_to_stderr, runtime, systemd};
use synod_task::Tasks;

use crate::kept::Kept;
use crate::launch::{Report, succession};
use crate::parts::Parts;
pub use options::DaemonOptions;

/// Runs the daemon until it is asked to end.
pub fn run(data_dir: &DataDir, args: &DaemonOptions) -> Result<()> {
    log_to_stderr(None);
    let outcome = serve(data_dir, args);
    if let Err(error) = &outcome
        && args.detached
    {
        let message = format!("{error:#}");
        tell(&match error.is::<DirectoryHeldError>() {
            true => Report::Held { message },
            false => Report::Failed { kind: kind_of(error), message },
        });
    }
    outcome
}

fn serve(data_dir: &DataDir, args: &DaemonOptions) -> Result<()> {
    synod_sys::signal::ignore_write_signals();
    // Fewer open files than wished for is no reason not to start.
    if let Err(error) = synod_sys::limit::raise_open_files() {
        tracing::warn!(%error, "the limit of open files stays as it is");
    }
    data_dir.reject_other_consensus(false)?;
    data_dir.create()?;
    let _lock = start_failure::lock(data_dir)?;
    if args.successor && !succession::is_arranged(data_dir) {
        return Ok(());
    }
    let control = runtime(1, "synod-control")?;
    synod_task::block_on(&control, async {
        let mut interrupts = Interrupts::new()?;
        let tasks = Tasks::new();
        let kept = Kept::open(data_dir, args, &tasks).await?;
        let ended = async {
            let parts = Parts::start(data_dir, args, &kept, tasks.clone()).await;
            let parts = parts.map_err(|error| kept::explain_store_error(data_dir, error))?;
            // One that could not start leaves this as it was.
            succession::begin(data_dir, args.detached);
            greet(args, &parts);
            let ended = parts.until_end(&mut interrupts, &kept).await;
            if !args.detached {
                systemd::stopping();
            }
            // Before anybody can miss us.
            succession::end(data_dir);
            parts.stop().await;
            ended
        };
        let ended = ended.await;
        // Also what has started beside a part that could not.
        tasks.cancel();
        kept.close().await;
        tracing::info!("stopped");
        ended
    })
}

fn greet(args: &DaemonOptions, parts: &Parts) {
    if args.detached {
        tell(&Report::Ready);
    } else {
        eprintln!("{}", parts.greeting());
        systemd::ready(&format!("gateway on port {}", parts.gateway_port()));
    }
    tracing::info!(pid = process::id(), gateway_port = parts.gateway_port(), "started");
}

/// Tells the command that started this daemon how it went.
fn tell(report: &Report) {
    let line = serde_json::to_string(report).expect("a report is plain text");
    // Whoever asked may be gone already.
    let _ = writeln!(std::io::stdout(), "{line}");
}
