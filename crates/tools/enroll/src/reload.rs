//! Restarts a daemon within its process, so that a terminal or systemd stays attached to it.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result};
use synod_datadir::DataDir;

fn marker(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("reload.pid")
}

/// Makes the daemon `pid` start again after its next shutdown.
pub fn request(data_dir: &DataDir, pid: u32) -> Result<()> {
    let path = marker(data_dir);
    fs::write(&path, pid.to_string()).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns whether this process is to start again.
#[must_use]
pub fn is_requested(data_dir: &DataDir) -> bool {
    fs::read_to_string(marker(data_dir)).is_ok_and(|pid| pid == std::process::id().to_string())
}

/// Executes this program again if that was requested.
pub fn exec_if_requested(data_dir: &DataDir) -> Result<()> {
    if !is_requested(data_dir) {
        return Ok(());
    }
    fs::remove_file(marker(data_dir))?;
    // The link still works after an upgrade has replaced the file.
    let program = env::current_exe().ok().filter(|path| path.exists());
    let program = program.unwrap_or_else(|| "/proc/self/exe".into());
    // A successor exits at once after a clean shutdown.
    let args = env::args_os().skip(1).filter(|arg| arg != "--successor");
    Err(Command::new(program).args(args).exec()).context("failed to start the daemon again")
}
