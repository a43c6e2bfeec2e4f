//! Starting a daemon that outlives the command, and finding one that runs.

pub mod restart_file;
mod unresponsive;

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_agent::offline;
use synod_api::ShutdownResponse;
use synod_client::{AdminClient, ProbeReply};
use synod_datadir::{DataDir, StoreChoice};
use synod_operation::{DirectoryHeldError, Failure, FailureKind, Reporter, is_gone, kind_of};
use synod_sys::lock::{LockFile, LockHolder};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::settings;
use unresponsive::DaemonWait;

/// How long a daemon that does not answer is waited for by who needs one.
pub const DAEMON_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for who can do without.
pub const SHORT_DAEMON_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a daemon that was asked to end may take: each of its parts has its own deadline.
const EXIT_TIMEOUT: Duration = Duration::from_secs(45);
/// How many daemons a command may see end before it gives up.
const ATTEMPTS_MAX: usize = 5;
/// How often to look whether a daemon that ends is gone.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The line that a starting daemon prints on its stdout, once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum StartupReport {
    /// It could not start.
    Failed { kind: FailureKind, message: String },
    /// Another process holds the data directory.
    Held {
        /// Which, and what to do.
        message: String,
    },
    /// It answers on its socket.
    Ready,
}

/// A client of the running daemon, which is started when there is none.
///
/// # Errors
/// [`DaemonUnresponsive`] when there is one that does not answer.
pub async fn ensure(data_dir: &DataDir, reporter: &dyn Reporter) -> Result<AdminClient> {
    // `synod daemon restart` chooses the next daemon's program and settings.
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while LockFile::holder(&data_dir.restart_lock()).is_ok_and(|holder| holder.is_some())
        && Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    ensure_now(data_dir, reporter).await
}

/// The same for the command that restarts the daemon.
pub async fn ensure_now(data_dir: &DataDir, reporter: &dyn Reporter) -> Result<AdminClient> {
    let client = AdminClient::new(&data_dir.socket());
    let mut wait = DaemonWait::new(DAEMON_TIMEOUT);
    loop {
        let response = client.probe().await;
        if let ProbeReply::Daemon { version } = &response {
            warn_on_version_mismatch(version, reporter);
            return Ok(client);
        }
        match start(data_dir).await {
            Ok(()) => return Ok(client),
            // Another command starts a daemon at this moment, or one that was killed or is about
            // to end still holds the directory.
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

/// What the daemon answers, or else the next one. At any moment a daemon may crash, be restarted, or end with its
/// last app. `ask` must do no harm when it is repeated.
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
        // Where instances run, the gateway or systemd starts the next daemon, with the settings of the last.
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

/// A client of the daemon that has apps, running or not. The one that has ended is started again: what it had
/// started runs on, and cannot be changed without it.
pub async fn find(data_dir: &DataDir, reporter: &dyn Reporter) -> Result<AdminClient> {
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
    Err(Failure::new(FailureKind::NotFound, "no app runs; `synod up` starts one").into())
}

/// Whether there is a daemon. One that begins or ends is waited for, for as long as `patience` lasts.
///
/// # Errors
/// [`DaemonUnresponsive`] when there is one that does not answer.
pub async fn is_running(
    client: &AdminClient,
    data_dir: &DataDir,
    reporter: &dyn Reporter,
    timeout: Duration,
) -> Result<bool> {
    let mut wait = DaemonWait::new(timeout);
    loop {
        let response = client.probe().await;
        match unresponsive::detect(&response, data_dir)? {
            None => return Ok(matches!(response, ProbeReply::Daemon { .. })),
            Some(daemon) => wait.sleep_or_fail(daemon, reporter).await?,
        }
    }
}

fn warn_on_version_mismatch(version: &str, reporter: &dyn Reporter) {
    let ours = env!("CARGO_PKG_VERSION");
    if version != ours {
        reporter.message(&format!(
            "the daemon is synod {version}, this is {ours}; `synod daemon restart` finishes the \
             upgrade and keeps every instance running [SYN-0012]"
        ));
    }
}

/// Starts a daemon and waits until it answers.
pub async fn start(data_dir: &DataDir) -> Result<()> {
    // What a daemon can't read it could only tell its log.
    settings::check(data_dir, None)?;
    spawn_daemon(data_dir, &[], &[]).await
}

/// The same for a daemon beside that of this shell, whose ports and other settings are not for it.
pub async fn start_isolated(data_dir: &DataDir) -> Result<()> {
    let is_setting = |name: &OsString| name.to_string_lossy().starts_with("SYNOD_");
    let settings: Vec<OsString> = env::vars_os().map(|(name, _)| name).filter(is_setting).collect();
    // The default port is the real app's address, even while that app is down.
    spawn_daemon(data_dir, &settings, &[("SYNOD_GATEWAY_PORT", "0")]).await
}

/// Starts a daemon `without` some variables and `with` others, and waits until it answers.
async fn spawn_daemon(
    data_dir: &DataDir,
    unset: &[OsString],
    overrides: &[(&str, &str)],
) -> Result<()> {
    data_dir.create()?;
    let log_path = data_dir.daemon_log();
    let log = File::options()
        .append(true)
        .create(true)
        .open(&log_path)
        .with_context(|| format!("cannot open {}", log_path.display()))?;
    let program = env::current_exe().context("the path of this program is not known")?;
    let mut command = command(data_dir, &program, log);
    for name in unset {
        command.env_remove(name);
    }
    command.envs(overrides.iter().copied());
    let mut child = command.spawn().context("the daemon could not be started")?;
    let stdout = child.stdout.take().expect("stdout is piped");
    let mut line = String::new();
    BufReader::new(stdout).read_line(&mut line).await.context("the daemon's report was lost")?;
    match serde_json::from_str(&line) {
        Ok(StartupReport::Ready) => Ok(()),
        Ok(StartupReport::Held { message }) => Err(DirectoryHeldError(message).into()),
        Ok(StartupReport::Failed { kind, message }) => Err(Failure::new(kind, message).into()),
        Err(_) => {
            let message = format!(
                "the daemon ended before it was ready; its messages are in {} [SYN-0005]",
                log_path.display()
            );
            Err(Failure::new(FailureKind::Unreachable, message).into())
        }
    }
}

/// A daemon that outlives this directory and this terminal.
fn command(data_dir: &DataDir, program: &Path, log: File) -> Command {
    let mut command = Command::new(program);
    command
        .args(["daemon", "run", "--detached", "--data-dir"])
        .arg(data_dir.path())
        .current_dir(data_dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log);
    synod_sys::spawn::detach(command.as_std_mut());
    command
}

/// Ends a daemon that has no app left, and waits until it is gone. One that was started in the
/// foreground stays.
pub async fn shutdown_if_idle(client: &AdminClient, data_dir: &DataDir) -> Result<()> {
    let daemon = LockFile::holder(&data_dir.lock())?;
    let result = client.shutdown_if_idle().await;
    match result {
        Ok(ShutdownResponse { stopping: true }) => wait_until_gone(data_dir, daemon).await,
        Ok(ShutdownResponse { stopping: false }) => Ok(()),
        // Someone else has ended it already.
        Err(error) if kind_of(&error) == FailureKind::Unreachable => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits until this daemon, which was asked to end, no longer holds the data directory. Another command may
/// have started the next one already.
pub async fn wait_until_gone(data_dir: &DataDir, daemon: Option<LockHolder>) -> Result<()> {
    // The kernel lets go of the lock once the daemon is gone, and not a moment before. It is asked
    // now and then: a thread that waits for it could not be given up.
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while let Some(holder) = LockFile::holder(&data_dir.lock())? {
        // One that begins or ends has no name for a moment.
        if holder != LockHolder::Unknown && Some(holder) != daemon {
            break;
        }
        if Instant::now() > deadline {
            let message = format!("the daemon, {holder}, does not end [SYN-0005]");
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
        let data_dir = DataDir::resolve(Some(dir.path().to_owned())).expect("it resolves");
        let _next = LockFile::acquire(&data_dir.lock()).expect("it is free");
        let gone = wait_until_gone(&data_dir, Some(LockHolder::Process(1)));
        let gone = tokio::time::timeout(Duration::from_secs(10), gone).await;
        gone.expect("the one that was asked to end has gone").expect("it can be told");
    }
}
