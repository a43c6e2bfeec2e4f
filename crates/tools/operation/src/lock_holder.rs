//! Errors about the process that holds the lock of a data directory.

use std::fmt;

use synod_sys::lock::LockHolder;

/// Another process holds the data directory.
#[derive(Debug)]
pub struct DirectoryHeldError(pub String);

impl fmt::Display for DirectoryHeldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for DirectoryHeldError {}

/// A daemon holds the data directory but does not respond.
#[derive(Debug)]
pub struct DaemonUnresponsiveError(pub LockHolder);

impl DaemonUnresponsiveError {
    /// Returns the message without the hint.
    pub fn summary(&self) -> String {
        match self.0 {
            LockHolder::Process(pid) => format!("the daemon (pid {pid}) is not responding"),
            LockHolder::Unknown => "the daemon is not responding".to_owned(),
        }
    }
}

impl fmt::Display for DaemonUnresponsiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pid = match self.0 {
            LockHolder::Process(pid) => pid.to_string(),
            LockHolder::Unknown => "PID".to_owned(),
        };
        write!(
            f,
            "{}, and nothing was changed; `kill -CONT {pid}` wakes it if it was stopped, and \
             `kill -KILL {pid}` kills it: instances keep running, and the next daemon adopts them \
             [SYN-0005]",
            self.summary()
        )
    }
}

impl std::error::Error for DaemonUnresponsiveError {}
