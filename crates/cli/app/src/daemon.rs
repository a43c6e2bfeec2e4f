//! `synod daemon`: starts, stops and inspects the daemon.

mod run_args;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_agent::offline;
use synod_cli_session::{CliSession, block_on};
use synod_daemon::launch::{self, DAEMON_TIMEOUT, SHORT_DAEMON_TIMEOUT, restart_file};
use synod_daemon::settings;
use synod_datadir::DataDir;
use synod_diagnose::stalled::{disk, summary};
use synod_operation::{Failure, FailureKind, is_gone};
use synod_process::systemd;
use synod_sys::lock::{LockFile, LockHolder};
use synod_term::{Exit, OutputFormat};

use run_args::RunArgs;

/// Start, stop or inspect the daemon.
///
/// Each data directory has one daemon, which supervises the instances. `synod up` starts the daemon
/// when needed, and `synod down` stops it with the last app. Instances keep running without a
/// daemon, and the next daemon adopts them.
#[derive(Debug, Args)]
pub struct DaemonArgs {
    #[command(subcommand)]
    command: DaemonCommand,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process parses one command")]
enum DaemonCommand {
    /// Run the daemon in the foreground, for example under systemd
    Run(RunArgs),
    /// Start the daemon in the background, unless it is already running
    Start,
    /// Show the daemon's directory, version, process id and gateway port; exit with 3 if no daemon
    /// is running
    Status {
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        output: OutputFormat,
    },
    /// Stop the daemon; instances keep running, and the next daemon adopts them
    Stop,
    /// Replace the daemon with one of this version; instances keep running
    ///
    /// The new daemon reads its settings from the environment; `synod daemon run --help` lists the
    /// variables. If a setting is invalid, the old daemon keeps running.
    Restart,
}

pub fn run(session: &CliSession, args: &DaemonArgs) -> Result<Exit> {
    match &args.command {
        DaemonCommand::Run(args) => {
            synod_daemon::run(&session.data_dir, &args.clone().into()).map(|()| Exit::Success)
        }
        DaemonCommand::Start => block_on(start(session)),
        DaemonCommand::Status { output } => block_on(status(session, *output)),
        DaemonCommand::Stop => block_on(stop(session)),
        DaemonCommand::Restart => block_on(restart(session)),
    }
}

async fn start(session: &CliSession) -> Result<Exit> {
    settings::check_zookeeper_support(&session.data_dir)?;
    launch::ensure(&session.data_dir, &session.terminal).await?;
    Ok(report_running(session).await)
}

async fn report_running(session: &CliSession) -> Exit {
    session
        .terminal
        .info(&format!("the daemon is running in {}", session.data_dir.path().display()));
    let health: Value = session.data_dir.client().show_health_json().await.unwrap_or_default();
    if let Some(reason) = health["standby"].as_str() {
        session.terminal.info(&format!("warning: {reason}"));
    }
    Exit::Success
}

pub(crate) async fn restart(session: &CliSession) -> Result<Exit> {
    let client = session.data_dir.client();
    // A killed daemon is restarted automatically, so wait for its successor.
    let CliSession { data_dir, terminal } = session;
    let health = match launch::is_running(&client, data_dir, terminal, DAEMON_TIMEOUT).await? {
        true => ignore_gone(client.show_health_json().await)?,
        false => None,
    };
    // A daemon on standby does not know the gateway's ports.
    let health = health.filter(|health: &Value| health["standby"].is_null());
    reject_systemd_unit(data_dir)?;
    settings::check_zookeeper_support(data_dir)
        .and_then(|()| settings::check(data_dir, health.as_ref()))
        .context("the daemon was not restarted")?;
    data_dir.create()?;
    let _restarting = LockFile::acquire_blocking(&data_dir.restart_lock())?;
    stop(session).await?;
    launch::ensure_now(data_dir, terminal).await?;
    Ok(report_running(session).await)
}

/// Fails if systemd runs the daemon, because the new daemon would run outside the unit.
fn reject_systemd_unit(data_dir: &DataDir) -> Result<()> {
    let Some(LockHolder::Process(pid)) = LockFile::holder(&data_dir.lock())? else { return Ok(()) };
    let Some(restart) = systemd::restart_command(pid) else { return Ok(()) };
    let message = format!(
        "systemd runs this daemon, so nothing was done; restart it with `{restart}`, and change its \
         settings with `systemctl edit`"
    );
    Err(Failure::new(FailureKind::Conflict, message).into())
}

async fn status(session: &CliSession, output: OutputFormat) -> Result<Exit> {
    let client = session.data_dir.client();
    let dir = session.data_dir.path().display();
    let CliSession { data_dir, terminal } = session;
    if let Some(cause) = disk::full(data_dir) {
        terminal.info(&format!("warning: {}", summary(&cause)));
    }
    let is_running = launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await;
    if is_running.is_err() && output == OutputFormat::Json {
        let status = json!({ "running": true, "answers": false, "data_dir": dir.to_string() });
        terminal.print(&status.to_string())?;
    }
    if !is_running? {
        let hint = if offline::is_any_running(data_dir.path())? {
            "; instances are still running, and `synod daemon start` adopts them"
        } else {
            ""
        };
        let message = format!("no daemon is running in {dir}{hint}");
        if output == OutputFormat::Json {
            let status = json!({ "running": false, "data_dir": dir.to_string() });
            session.terminal.print(&status.to_string())?;
            return Ok(Exit::NotFound);
        }
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let health: Value = client.show_health_json().await?;
    if output == OutputFormat::Json {
        let status = json!({ "running": true, "data_dir": dir.to_string(), "health": health });
        session.terminal.print(&status.to_string())?;
        return Ok(Exit::Success);
    }
    session.terminal.print(&format!("directory  {dir}"))?;
    let last = if health["standby"].is_null() { "gateway_port" } else { "standby" };
    for name in ["version", "pid", "node", last] {
        let value = &health[name];
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let name = name.trim_end_matches("_port");
        session.terminal.print(&format!("{name:10} {value}"))?;
    }
    for (name, key) in [
        ("public", "gateway_listen"),
        ("consul", "consul_listen"),
        ("dns", "dns_listen"),
        ("zookeeper", "zookeeper_listen"),
    ] {
        for address in health[key].as_array().into_iter().flatten().filter_map(Value::as_str) {
            session.terminal.print(&format!("{name:10} {address}"))?;
        }
    }
    Ok(Exit::Success)
}

async fn stop(session: &CliSession) -> Result<Exit> {
    let client = session.data_dir.client();
    let CliSession { data_dir, terminal } = session;
    if !launch::is_running(&client, data_dir, terminal, DAEMON_TIMEOUT).await? {
        // A killed daemon may be about to restart. Removing its restart file cancels that, unless
        // the new daemon has already started.
        restart_file::remove(data_dir)?;
        if !launch::is_running(&client, data_dir, terminal, DAEMON_TIMEOUT).await? {
            terminal.info("no daemon is running");
            return Ok(Exit::Success);
        }
    }
    let lock_holder = LockFile::holder(&session.data_dir.lock())?;
    ignore_gone(client.shutdown().await)?;
    launch::wait_until_gone(&session.data_dir, lock_holder).await?;
    session.terminal.info("the daemon has stopped; instances keep running");
    Ok(Exit::Success)
}

/// Returns `None` if the daemon is gone. It may exit with its last app at any moment.
fn ignore_gone<T>(response: Result<T>) -> Result<Option<T>> {
    match response {
        Err(error) if is_gone(&error) => Ok(None),
        response => response.map(Some),
    }
}
