//! Who follows a daemon that dies.
//!
//! A daemon in the background leaves a note that says how it was started. Where the note is and no daemon, the data
//! plane starts the next one. A daemon that ends as it should takes the note away before it lets go of anything, and
//! one in the foreground has none: somebody else starts it again.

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

/// What the next daemon is started with, as this one was.
#[derive(Serialize, Deserialize)]
struct RestartFile {
    program: PathBuf,
    environment: BTreeMap<String, String>,
}

/// Has a daemon follow this one, should it die and be `detached`.
pub(crate) fn on_start(data_dir: &DataDir, detached: bool) {
    let result = if detached { write(data_dir) } else { remove(data_dir) };
    if let Err(error) = result {
        tracing::warn!("who follows this daemon can't be settled: {error:#}");
    }
}

/// Has no daemon follow this one, which is about to end.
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

/// Has no daemon follow the one that died.
pub fn remove(data_dir: &DataDir) -> Result<()> {
    let path = data_dir.restart_file();
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Whether a daemon is to follow.
pub(crate) fn exists(data_dir: &DataDir) -> bool {
    data_dir.restart_file().exists()
}

/// Why no daemon is heard.
pub(crate) fn absence(data_dir: &DataDir) -> DaemonLiveness {
    match LockFile::holder(&data_dir.lock()) {
        Ok(Some(_)) => DaemonLiveness::Running,
        _ if exists(data_dir) => DaemonLiveness::Died,
        _ => DaemonLiveness::Stopped,
    }
}

/// Starts the daemon that is to follow, and does not wait for it.
pub(crate) fn spawn_successor(data_dir: &DataDir) -> Result<()> {
    // It was called off just now.
    let Some(content) = DataDir::read_trusted(&data_dir.restart_file())? else { return Ok(()) };
    let RestartFile { mut program, environment } = serde_json::from_str(&content)?;
    if !program.exists() {
        // It was moved. This process is the same program, wherever that is now.
        program = "/proc/self/exe".into();
    }
    let log = File::options().append(true).create(true).open(data_dir.daemon_log())?;
    let mut command = crate::launch::command(data_dir, &program, log);
    // What marks the process that starts it must not mark the daemon.
    command.arg("--successor").stdout(Stdio::null()).env_clear().envs(environment);
    // The runtime reaps it, should it end.
    drop(command.spawn()?);
    Ok(())
}
