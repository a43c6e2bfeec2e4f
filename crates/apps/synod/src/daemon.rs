//! The daemon: every part of one machine's Synod in one process, started in order and stopped in
//! the reverse one.
//!
//! It decides nothing. It opens the store, hands its port to the loop, the gateway, the agent and
//! the admin API, and waits for a reason to end: a signal, a request, or a part that cannot go on.

pub(crate) mod console;
pub(crate) mod data_plane;
mod events;
mod flight_recorder;
mod following;
mod gateway_port;
pub(crate) mod kept;
mod measurements;
mod otlp_backend;
mod parts;
pub(crate) mod programs;
pub(crate) mod rehearsal;
mod request_spans;
pub(crate) mod settings;
mod slow_writes;
pub(crate) mod start_failure;
pub(crate) mod taken_down;
mod timeline;
mod trusted_proxies;

use std::io::Write;
use std::process;

use anyhow::{Context, Result};
use clap::Args;
use synod_task::Tasks;
use tokio::runtime::Runtime;

use crate::data_dir::DataDir;
use crate::interrupts::Interrupts;
use crate::launch::{DirectoryHeld, Report, succession};
use crate::outcome::{Exit, exit_of};
use crate::systemd;
use kept::Kept;
use parts::Parts;

/// The daemon's settings.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct RunArgs {
    /// The gateway's port; 0 picks a free port [default: the previous daemon's port, else 8080,
    /// else a free port]
    #[arg(long, value_name = "PORT", env = "SYNOD_GATEWAY_PORT")]
    pub(crate) gateway_port: Option<u16>,

    /// Keep the X-Forwarded-* and Forwarded headers from these proxies, such as 127.0.0.1; empty
    /// for none [default: the previous daemon's list]
    #[arg(long, value_name = "ADDRESS[/BITS],...", env = "SYNOD_TRUSTED_PROXIES")]
    pub(crate) trusted_proxies: Option<String>,

    /// Also serve the admin API on this loopback port; 0 picks a free port. Clients authenticate
    /// with the token in the data directory's api.token
    #[arg(long, value_name = "PORT", env = "SYNOD_API_PORT")]
    pub(crate) api_port: Option<u16>,

    /// Record the store's latest inputs, up to this size (64KiB to 1GiB); if the store fails,
    /// `synod lab replay` replays them [default: off]
    #[arg(long, value_name = "SIZE", env = "SYNOD_FLIGHT_RECORDER")]
    pub(crate) flight_recorder: Option<String>,

    /// Forward traces, logs and metrics to this OTLP backend, such as http://host:4318; empty for
    /// none [default: the previous daemon's backend]
    #[arg(long, value_name = "URL", env = "SYNOD_OTLP_ENDPOINT")]
    pub(crate) otlp_endpoint: Option<String>,

    /// Headers to send to the OTLP backend, in the format of OTEL_EXPORTER_OTLP_HEADERS
    #[arg(long, value_name = "NAME=VALUE,...", env = "SYNOD_OTLP_HEADERS", hide_env_values = true)]
    pub(crate) otlp_headers: Option<String>,

    /// Run in the background: report the start on stdout, and exit with the last app
    #[arg(long, hide = true)]
    pub(crate) detached: bool,

    /// Take over from a daemon that died, unless that was called off
    #[arg(long, hide = true)]
    pub(crate) successor: bool,
}

/// Runs the daemon until it is asked to end.
pub(crate) fn run(data_dir: &DataDir, args: &RunArgs) -> Result<Exit> {
    log_to_stderr(None);
    let outcome = serve(data_dir, args);
    if let Err(error) = &outcome
        && args.detached
    {
        let message = format!("{error:#}");
        tell(&match error.is::<DirectoryHeld>() {
            true => Report::Held { message },
            false => Report::Failed { exit: exit_of(error).code(), message },
        });
    }
    outcome
}

fn serve(data_dir: &DataDir, args: &RunArgs) -> Result<Exit> {
    synod_sys::signal::ignore_write_signals();
    // Fewer open files than wished for is no reason not to start.
    if let Err(error) = synod_sys::limit::raise_open_files() {
        tracing::warn!(%error, "the limit of open files stays as it is");
    }
    data_dir.refuse_other_consensus(false)?;
    data_dir.create()?;
    let _lock = start_failure::lock(data_dir)?;
    if args.successor && !succession::is_arranged(data_dir) {
        return Ok(Exit::Done);
    }
    let control = runtime(1, "synod-control")?;
    control.block_on(async {
        let mut interrupts = Interrupts::new()?;
        let tasks = Tasks::new();
        let kept = Kept::open(data_dir, args, &tasks).await?;
        let ended = async {
            let parts = Parts::start(data_dir, args, &kept, tasks.clone()).await;
            let parts = parts.map_err(|error| start_failure::store(data_dir, error))?;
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
    })?;
    Ok(Exit::Done)
}

fn greet(args: &RunArgs, parts: &Parts) {
    if args.detached {
        tell(&Report::Ready);
    } else {
        eprintln!("{}", parts.greeting());
        systemd::ready(&format!("gateway on port {}", parts.gateway_port()));
    }
    tracing::info!(pid = process::id(), gateway_port = parts.gateway_port(), "started");
}

pub(crate) fn runtime(threads: usize, name: &str) -> Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .enable_all()
        .build()
        .context("the runtime could not start")
}

/// Tells the command that started this daemon how it went.
fn tell(report: &Report) {
    let line = serde_json::to_string(report).expect("a report is plain text");
    // Whoever asked may be gone already.
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Logs what SYNOD_LOG says, else from `level` on, else from `info` on. Only the first call counts.
pub(crate) fn log_to_stderr(level: Option<&str>) {
    use tracing_subscriber::EnvFilter;
    let usual = || EnvFilter::new(level.unwrap_or("info"));
    let filter = EnvFilter::try_from_env("SYNOD_LOG").unwrap_or_else(|_| usual());
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        // They would go where the line could not go, and end the task that logs.
        .log_internal_errors(false)
        .finish();
    // Fails only where one is set already, which then serves as well.
    let _ = tracing::subscriber::set_global_default(subscriber);
}
