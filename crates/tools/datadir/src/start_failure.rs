//! Locks the data directory at startup, and assigns error codes to startup failures.

use std::time::Duration;

use anyhow::Result;
use synod_member::OpenMemberError;
use synod_operation::{DirectoryHeldError, Failure, FailureKind};
use synod_sys::lock::{self, LockFile};

use crate::data_dir::DataDir;

/// The lock is retried, because a process that only checks it also holds it briefly.
const LOCK_ATTEMPTS: u32 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Locks the directory for a daemon.
pub fn lock(data_dir: &DataDir) -> Result<LockFile> {
    acquire(data_dir, "daemon", "use it, or stop it with `synod daemon stop`")
}

/// Locks the directory for `synod server`.
pub fn lock_for_member(data_dir: &DataDir) -> Result<LockFile> {
    acquire(data_dir, "member or daemon", "each member needs its own --data-dir")
}

fn acquire(data_dir: &DataDir, holder_kind: &str, hint: &str) -> Result<LockFile> {
    let mut attempts = 1;
    loop {
        match LockFile::acquire(&data_dir.lock()) {
            Ok(lock) => return Ok(lock),
            Err(lock::Error::Held { .. }) if attempts < LOCK_ATTEMPTS => {
                attempts += 1;
                std::thread::sleep(RETRY_INTERVAL);
            }
            Err(lock::Error::Held { holder, .. }) => {
                let dir = data_dir.path().display();
                let message =
                    format!("another {holder_kind}, {holder}, holds {dir}; {hint} [SYN-0003]");
                return Err(DirectoryHeldError(message).into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Converts a failure to open the store into an error with a code and a hint.
pub fn from_open_error(error: OpenMemberError) -> anyhow::Error {
    let code = match &error {
        OpenMemberError::DiskFull { .. } => {
            let message = format!(
                "{error}; free some disk space, or specify another directory with --data-dir \
                 [SYN-0009]"
            );
            return Failure::new(FailureKind::Failed, message).into();
        }
        // These errors include their own hints.
        OpenMemberError::Diverged(_) | OpenMemberError::PbftData { .. } => {
            return Failure::new(FailureKind::Failed, format!("{:#}", anyhow::Error::new(error)))
                .into();
        }
        OpenMemberError::Lock(lock::Error::Held { .. }) => "SYN-0003",
        OpenMemberError::Data { .. } => "SYN-0004",
        _ => "SYN-0009",
    };
    let kind = if code == "SYN-0003" { FailureKind::Conflict } else { FailureKind::Failed };
    let chain = format!("{:#}", anyhow::Error::new(error));
    Failure::new(kind, format!("the store cannot be opened: {chain} [{code}]")).into()
}
