//! Detects a daemon that runs in the sandbox of `synod test`, where mounts hide the services' real
//! `data` directories.
//!
//! Each sandbox has a marker mount, so the kernel's mount table identifies it, also after a crash.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use anyhow::Result;
use synod_operation::{Failure, FailureKind};
use synod_sys::lock::{LockFile, LockHolder};

use crate::data_dir::DataDir;

const MARKER: &str = "test-sandbox";

/// Returns the directory over which a sandbox mounts its marker.
pub fn marker(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join(MARKER)
}

/// Returns whether this process runs in the sandbox of a test.
pub(crate) fn is_inside() -> bool {
    sandbox_of(std::process::id()).is_some()
}

/// Returns whether the daemon or the gateway is in a sandbox that this process is not in. The
/// gateway matters because it restarts a crashed daemon.
pub fn is_daemon_in_other_sandbox(data_dir: &DataDir) -> bool {
    let own_sandbox = sandbox_of(std::process::id());
    let gateway = marker(data_dir).exists().then(|| gateway_pid(data_dir)).flatten();
    let processes = daemon_pid(data_dir).into_iter().chain(gateway);
    processes.filter_map(sandbox_of).any(|sandbox| Some(sandbox) != own_sandbox)
}

/// Returns whether the daemon is in the same sandbox as this process, or both are in none.
pub fn is_daemon_in_same_sandbox(data_dir: &DataDir) -> bool {
    daemon_pid(data_dir).and_then(sandbox_of) == sandbox_of(std::process::id())
}

/// Fails if an app that needs its real data would start in the sandbox of a test.
pub fn reject_daemon_in_other_sandbox(data_dir: &DataDir) -> Result<()> {
    if !is_daemon_in_other_sandbox(data_dir) {
        return Ok(());
    }
    let dir = data_dir.path().display();
    let message = format!(
        "the daemon of {dir} belongs to the sandbox of a test, which hides real data; nothing was \
         started. Wait for the test, use another --data-dir, or run `synod down --all --data-dir {dir}`"
    );
    Err(Failure::new(FailureKind::Conflict, message).into())
}

fn daemon_pid(data_dir: &DataDir) -> Option<u32> {
    match LockFile::holder(&data_dir.lock()) {
        Ok(Some(LockHolder::Process(pid))) => Some(pid),
        _ => None,
    }
}

fn gateway_pid(data_dir: &DataDir) -> Option<u32> {
    let canonical_dir = data_dir.path().canonicalize().ok()?;
    let is_this_data_dir =
        |dir: &[u8]| fs::canonicalize(OsStr::from_bytes(dir)).is_ok_and(|dir| dir == canonical_dir);
    let entries = fs::read_dir("/proc").ok()?.flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).find(|pid| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
        matches!(words[..], [_, b"--data-dir", dir, b"proxy", ..] if is_this_data_dir(dir))
    })
}

/// Returns the device number of the process's latest marker, which is unique while the sandbox
/// exists.
fn sandbox_of(pid: u32) -> Option<String> {
    let mounts = fs::read(format!("/proc/{pid}/mountinfo")).ok()?;
    String::from_utf8_lossy(&mounts).lines().rev().find_map(|line| {
        let mut fields = line.split_once(" - tmpfs synod ")?.0.split(' ');
        let (device, target) = (fields.nth(2)?, fields.nth(1)?);
        (target.rsplit('/').next() == Some(MARKER)).then(|| device.to_owned())
    })
}
