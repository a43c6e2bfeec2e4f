//! Finds the running daemon, or starts one in the background.

mod move_gateway;
pub mod restart_file;
mod unresponsive;

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_agent::offline;
use synod_api::ShutdownResponse;
use synod_client::{AdminClient, ProbeReply};
use synod_datadir::{DataDir, StoreChoice, secret_variables};
use synod_operation::{DirectoryHeldError, Failure, FailureKind, Reporter, is_gone, kind_of};
use synod_sys::lock::{LockFile, LockHolder};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::settings;
pub use move_gateway::move_gateway;
use unresponsive::DaemonWait;

/// The wait for an unresponsive daemon, for commands that need it.
pub const DAEMON_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait for commands that also work without a daemon.
pub const SHORT_DAEMON_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait for a daemon to exit. Its components have separate timeouts, which add up.
const EXIT_TIMEOUT: Duration = Duration::from_secs(45);
/// A request fails after this many daemons have exited during it.
const ATTEMPTS_MAX: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The line that a starting daemon prints on its stdout, once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum StartupReport {
    Failed {
        kind: FailureKind,
        message: String,
    },
    /// Another process holds the data directory.
    Held {
        /// Names the process and suggests a fix.
        message: String,
    },
    /// The daemon accepts requests on its socket.
    Ready,
}

/// Returns a client for the daemon, starting one if needed.
///
/// # Errors
/// Fails with [`synod_operation::DaemonUnresponsiveError`] if a daemon exists but is unresponsive.
pub async fn ensure(data_dir: &DataDir, reporter: &dyn Reporter) -> Result<AdminClient> {
    // Wait for a running `synod daemon restart`, which chooses the next daemon's executable and
    // settings.
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while LockFile::holder(&data_dir.restart_lock()).is_ok_and(|holder| holder.is_some())
        && Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    ensure_now(data_dir, reporter).await
}

/// Like [`ensure`], but ignores the restart lock. For the command that restarts the daemon.
pub async fn ensure_now(data_dir: &DataDir, reporter: &dyn Reporter) -> Result<AdminClient> {
    if data_dir.is_remote() {
        return connect_remote(data_dir).await;
    }
    let client = AdminClient::new(&data_dir.socket());
    let mut wait = DaemonWait::new(DAEMON_TIMEOUT);
    loop {
        let response = client.probe().await;
        if let ProbeReply::Daemon { version } = &response {
            warn_on_version_mismatch(version, reporter);
            return Ok(client);
        }
        match start(data_dir).await {
            Ok(()) => {
                warn_on_unserved_listener(data_dir, reporter);
                return Ok(client);
            }
            // Another command is starting a daemon, or an exiting daemon still holds the directory.
            Err(error)
                if error.is::<DirectoryHeldError>() && response == ProbeReply::NoResponse =>
            {
                if let Some(daemon) = unresponsive::detect(&response, data_dir)? {
                    wait.sleep_or_fail(daemon, reporter).await?;
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Runs `request`, and retries it on the next daemon if the current one crashes, restarts or exits
/// with its last app. `request` must be idempotent.
pub async fn retry_across_restarts<T>(
    data_dir: &DataDir,
    reporter: &dyn Reporter,
    mut request: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    for _ in 1..ATTEMPTS_MAX {
        match request().await {
            Err(error) if is_gone(&error) => {}
            response => return response,
        }
        // If instances are running, let the gateway or systemd restart the daemon with its previous
        // settings.
        let (client, deadline) =
            (AdminClient::new(&data_dir.socket()), Instant::now() + SHORT_DAEMON_TIMEOUT);
        while offline::is_any_running(data_dir.path())?
            && !client.is_up().await
            && Instant::now() < deadline
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        ensure(data_dir, reporter).await?;
    }
    request().await
}

/// Returns a client for a daemon that has apps. Restarts a stopped daemon, because its instances
/// keep running and only a daemon can manage them.
pub async fn find(data_dir: &DataDir, reporter: &dyn Reporter) -> Result<AdminClient> {
    if data_dir.is_remote() {
        return connect_remote(data_dir).await;
    }
    let client = AdminClient::new(&data_dir.socket());
    if client.is_up().await {
        return Ok(client);
    }
    if StoreChoice::may_have_state(data_dir)? {
        let client = ensure(data_dir, reporter).await?;
        let apps =
            retry_across_restarts(data_dir, reporter, async || client.list_apps().await).await?;
        if !apps.is_empty() {
            return Ok(client);
        }
        shutdown_if_idle(&client, data_dir).await?;
    }
    Err(Failure::new(FailureKind::NotFound, "no app is running; `synod up` starts one").into())
}

/// Returns whether a daemon is running. Waits up to `timeout` for one that is starting or stopping.
///
/// # Errors
/// Fails with [`synod_operation::DaemonUnresponsiveError`] if a daemon exists but is unresponsive.
pub async fn is_running(
    client: &AdminClient,
    data_dir: &DataDir,
    reporter: &dyn Reporter,
    timeout: Duration,
) -> Result<bool> {
    if data_dir.is_remote() {
        return connect_remote(data_dir).await.map(|_| true);
    }
    let mut wait = DaemonWait::new(timeout);
    loop {
        let response = client.probe().await;
        match unresponsive::detect(&response, data_dir)? {
            None => return Ok(matches!(response, ProbeReply::Daemon { .. })),
            Some(daemon) => wait.sleep_or_fail(daemon, reporter).await?,
        }
    }
}

/// Returns the client of `--context`, once a server has accepted its token.
async fn connect_remote(data_dir: &DataDir) -> Result<AdminClient> {
    let client = data_dir.client();
    client.show_version().await?;
    Ok(client)
}

fn warn_on_version_mismatch(version: &str, reporter: &dyn Reporter) {
    let cli_version = env!("CARGO_PKG_VERSION");
    if version != cli_version {
        reporter.message(&format!(
            "the daemon is synod {version}, this is {cli_version}; `synod daemon restart` finishes the \
             upgrade and keeps every instance running [SYN-0012]"
        ));
    }
}

static IGNORES_LISTENERS: AtomicBool = AtomicBool::new(false);

/// Hides the optional listeners' variables from every daemon that this process starts, also by a retry.
pub fn ignore_listeners() {
    IGNORES_LISTENERS.store(true, Ordering::Relaxed);
}

fn warn_on_unserved_listener(data_dir: &DataDir, reporter: &dyn Reporter) {
    if !IGNORES_LISTENERS.load(Ordering::Relaxed)
        && let Err(error) = settings::check_zookeeper_support(data_dir)
    {
        reporter.message(&format!("warning: {error:#}"));
    }
}

/// Starts a daemon and waits until it is ready.
pub async fn start(data_dir: &DataDir) -> Result<()> {
    // Validate the settings here, since the daemon could report errors only in its log.
    settings::check(data_dir, None)?;
    let listeners = [
        "SYNOD_GATEWAY_LISTEN",
        "SYNOD_LISTEN_CONSUL",
        "SYNOD_LISTEN_DNS",
        "SYNOD_LISTEN_XDS",
        "SYNOD_LISTEN_ZOOKEEPER",
    ]
    .map(OsString::from);
    let unset = if IGNORES_LISTENERS.load(Ordering::Relaxed) { &listeners[..] } else { &[] };
    spawn_daemon(data_dir, unset, &[]).await
}

/// Like [`start`], but ignores the shell's `SYNOD_*` settings, which are meant for the user's main
/// daemon.
pub async fn start_isolated(data_dir: &DataDir) -> Result<()> {
    let is_setting = |name: &OsString| name.to_string_lossy().starts_with("SYNOD_");
    let settings: Vec<OsString> = env::vars_os().map(|(name, _)| name).filter(is_setting).collect();
    // Use any free port: the default one is reserved for the user's main daemon, even while that is
    // down.
    spawn_daemon(data_dir, &settings, &[("SYNOD_GATEWAY_PORT", "0")]).await
}

/// Spawns a daemon with a modified environment, and waits until it is ready.
async fn spawn_daemon(
    data_dir: &DataDir,
    unset: &[OsString],
    overrides: &[(&str, &str)],
) -> Result<()> {
    anyhow::ensure!(!data_dir.is_remote(), "a command with --context cannot start a daemon");
    data_dir.create()?;
    let log_path = data_dir.daemon_log();
    let log = File::options()
        .append(true)
        .create(true)
        .open(&log_path)
        .with_context(|| format!("cannot open {}", log_path.display()))?;
    let program = env::current_exe().context("failed to locate the synod executable")?;
    let mut command = command(data_dir, &program, log);
    for name in unset {
        command.env_remove(name);
    }
    for name in secret_variables::load(data_dir)? {
        command.env_remove(name);
    }
    command.envs(overrides.iter().copied());
    let mut child = command.spawn().context("failed to start the daemon")?;
    let stdout = child.stdout.take().expect("stdout is piped");
    let mut line = String::new();
    BufReader::new(stdout)
        .read_line(&mut line)
        .await
        .context("failed to read the daemon's startup report")?;
    match serde_json::from_str(&line) {
        Ok(StartupReport::Ready) => Ok(()),
        Ok(StartupReport::Held { message }) => Err(DirectoryHeldError(message).into()),
        Ok(StartupReport::Failed { kind, message }) => Err(Failure::new(kind, message).into()),
        Err(_) => {
            let message = format!(
                "the daemon exited before it was ready; see its log in {} [SYN-0005]",
                log_path.display()
            );
            Err(Failure::new(FailureKind::Unreachable, message).into())
        }
    }
}

/// Builds the command for a daemon that is detached from the working directory and terminal.
fn command(data_dir: &DataDir, program: &Path, log: File) -> Command {
    let mut command = Command::new(program);
    command
        // `--context local` may have overridden these.
        .env_remove("SYNOD_CONTEXT")
        .env_remove("SYNOD_ACCESS_TOKEN")
        .args(["daemon", "run", "--detached", "--data-dir"])
        .arg(data_dir.path())
        .current_dir(data_dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log);
    synod_sys::spawn::detach(command.as_std_mut());
    command
}

/// Stops the daemon if it has no apps, and waits for it to exit. A foreground daemon keeps running.
pub async fn shutdown_if_idle(client: &AdminClient, data_dir: &DataDir) -> Result<()> {
    if data_dir.is_remote() {
        return Ok(());
    }
    let daemon = LockFile::holder(&data_dir.lock())?;
    let result = client.shutdown_if_idle().await;
    match result {
        Ok(ShutdownResponse { stopping: true }) => wait_until_gone(data_dir, daemon).await,
        Ok(ShutdownResponse { stopping: false }) => Ok(()),
        // Another command has already stopped the daemon.
        Err(error) if kind_of(&error) == FailureKind::Unreachable => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits until `daemon` releases the data directory. Another command may already have started the
/// next daemon.
pub async fn wait_until_gone(data_dir: &DataDir, daemon: Option<LockHolder>) -> Result<()> {
    // The kernel releases the lock exactly when the daemon exits. Poll it, because a blocking wait
    // could not be cancelled.
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while let Some(holder) = LockFile::holder(&data_dir.lock())? {
        // The holder is briefly unknown while a daemon starts or exits.
        if holder != LockHolder::Unknown && Some(holder) != daemon {
            break;
        }
        if Instant::now() > deadline {
            let message = format!("timed out waiting for the daemon, {holder}, to exit [SYN-0005]");
            return Err(Failure::new(FailureKind::Unreachable, message).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn does_not_wait_for_next_daemon() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir =
            DataDir::resolve(Some(dir.path().to_owned())).expect("resolve data directory");
        let _next = LockFile::acquire(&data_dir.lock()).expect("it is free");
        let gone = wait_until_gone(&data_dir, Some(LockHolder::Process(1)));
        let gone = tokio::time::timeout(Duration::from_secs(10), gone).await;
        gone.expect("the old daemon has exited").expect("read lock holder");
    }
}
