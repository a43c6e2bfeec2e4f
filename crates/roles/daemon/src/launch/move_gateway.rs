//! Moves the gateway off a port that an app publishes.

use std::env;

use anyhow::Result;
use synod_client::AdminClient;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind, Reporter};
use synod_sys::lock::LockFile;

use super::{DAEMON_TIMEOUT, is_running, restart_file, spawn_daemon, wait_until_gone};
use crate::gateway_port::PortChoice;

const SETTING: &str = "SYNOD_GATEWAY_PORT";

/// Keeps the gateway off `ports`. A daemon that uses one is restarted with its own environment.
///
/// # Errors
/// Fails if the user chose that port, or runs the daemon in the foreground.
pub async fn move_gateway(
    data_dir: &DataDir,
    ports: &[u16],
    reporter: &dyn Reporter,
) -> Result<()> {
    let client = AdminClient::new(&data_dir.socket());
    data_dir.create()?;
    let _restarting = LockFile::acquire_blocking(&data_dir.restart_lock())?;
    let has_daemon = is_running(&client, data_dir, reporter, DAEMON_TIMEOUT).await?;
    let environment = if has_daemon { restart_file::environment(data_dir)? } else { None };
    let setting = match has_daemon {
        true => environment.as_ref().and_then(|environment| environment.get(SETTING).cloned()),
        false => env::var(SETTING).ok(),
    };
    let requested = setting.and_then(|value| value.parse().ok());
    if let Some(port) = requested.filter(|port| ports.contains(port)) {
        return Err(conflict(port));
    }
    let Some(port) = PortChoice::conflict(data_dir, requested, ports) else { return Ok(()) };
    if has_daemon && environment.is_none() {
        return Err(conflict(port));
    }
    reporter.message(&format!(
        "the app publishes port {port}, so the gateway moves to a free port; {SETTING} chooses one"
    ));
    PortChoice::choose_free_next(data_dir);
    let Some(environment) = environment else { return Ok(()) };
    let daemon = LockFile::holder(&data_dir.lock())?;
    client.shutdown().await?;
    wait_until_gone(data_dir, daemon).await?;
    let unset: Vec<_> = env::vars_os().map(|(name, _)| name).collect();
    let set: Vec<_> = environment.iter().map(|(name, value)| (&**name, &**value)).collect();
    spawn_daemon(data_dir, &unset, &set).await
}

fn conflict(port: u16) -> anyhow::Error {
    let message = format!(
        "the app publishes port {port}, which is the gateway's, and nothing was changed; publish \
         another port, or restart the daemon with another {SETTING} [SYN-0007]"
    );
    Failure::new(FailureKind::Conflict, message).into()
}
