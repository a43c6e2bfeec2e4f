//! Restarts the daemon after a crash.
//!
//! A background daemon records its executable and environment in a restart file. If the file exists
//! and no daemon runs, the data plane starts one. A clean shutdown removes the file first. A
//! foreground daemon writes none, because its user or service manager restarts it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::{env, io};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_datadir::DataDir;
use synod_proxy::DaemonLiveness;
use synod_sys::file::{Durability, replace};
use synod_sys::lock::LockFile;

#[derive(Serialize, Deserialize)]
struct RestartFile {
    program: PathBuf,
    environment: BTreeMap<String, String>,
}

/// Writes the restart file for a `detached` daemon, and removes it otherwise.
pub(crate) fn on_start(data_dir: &DataDir, detached: bool) {
    let result = if detached { write(data_dir) } else { remove(data_dir) };
    if let Err(error) = result {
        tracing::warn!("failed to update the daemon's restart file: {error:#}");
    }
}

/// Removes the restart file before a clean shutdown.
pub(crate) fn on_shutdown(data_dir: &DataDir) {
    if let Err(error) = remove(data_dir) {
        tracing::warn!("another daemon will be started: {error:#}");
    }
}

fn write(data_dir: &DataDir) -> Result<()> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    let environment = env::vars_os().filter_map(text).collect();
    let content = RestartFile { program: env::current_exe()?, environment };
    let path = data_dir.restart_file();
    replace(&path, &serde_json::to_vec(&content)?, Durability::Volatile)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Removes the restart file, which prevents an automatic restart.
pub fn remove(data_dir: &DataDir) -> Result<()> {
    let path = data_dir.restart_file();
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Returns the environment of a background daemon.
pub(super) fn environment(data_dir: &DataDir) -> Result<Option<BTreeMap<String, String>>> {
    let Some(content) = DataDir::read_trusted(&data_dir.restart_file())? else { return Ok(None) };
    Ok(Some(serde_json::from_str::<RestartFile>(&content)?.environment))
}

pub(crate) fn exists(data_dir: &DataDir) -> bool {
    data_dir.restart_file().exists()
}

/// Returns whether the daemon is running, has crashed, or was stopped cleanly.
pub(crate) fn liveness(data_dir: &DataDir) -> DaemonLiveness {
    match LockFile::holder(&data_dir.lock()) {
        Ok(Some(_)) => DaemonLiveness::Running,
        _ if exists(data_dir) => DaemonLiveness::Died,
        _ => DaemonLiveness::Stopped,
    }
}

/// Spawns a daemon from the restart file, without waiting for it.
pub(crate) fn spawn_successor(data_dir: &DataDir) -> Result<()> {
    // The file may have just been removed.
    let Some(content) = DataDir::read_trusted(&data_dir.restart_file())? else { return Ok(()) };
    let RestartFile { mut program, environment } = serde_json::from_str(&content)?;
    if !program.exists() {
        // The executable was moved. This process runs the same one.
        program = "/proc/self/exe".into();
    }
    let log = File::options().append(true).create(true).open(data_dir.daemon_log())?;
    let mut command = crate::launch::command(data_dir, &program, log);
    // The daemon must not inherit the variables that identify the data plane's process.
    command.arg("--successor").stdout(Stdio::null()).env_clear().envs(environment);
    // Tokio reaps the child when it exits.
    drop(command.spawn()?);
    Ok(())
}
