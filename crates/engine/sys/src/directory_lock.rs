//! Exclusive locks on directories.
//!
//! The lock is an `flock(2)` on the directory itself. So it creates no files, and it covers every
//! path to the directory, including symlinks and bind mounts. Processes that inherit the descriptor
//! share the lock, which is released when the last of them closes it or exits.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// The lowest number for the inherited descriptor, because scripts use the low numbers themselves.
const INHERITED_FD_MIN: RawFd = 200;

/// A directory lock, shared with the processes that inherit its descriptor.
#[derive(Debug)]
#[must_use]
pub struct DirectoryLock(File);

impl DirectoryLock {
    /// Locks the directory. Returns `None` if another process holds the lock.
    ///
    /// # Errors
    /// Fails if `path` is not a readable directory, or if its file system does not support `flock`.
    pub fn acquire(path: &Path) -> io::Result<Option<Self>> {
        let directory = OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY).open(path)?;
        match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Self(directory))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Wraps an inherited lock. Returns `None` if the descriptor is not a directory.
    ///
    /// # Errors
    /// Fails if the descriptor's metadata cannot be read.
    pub fn inherited(descriptor: OwnedFd) -> io::Result<Option<Self>> {
        let directory = File::from(descriptor);
        if !directory.metadata()?.is_dir() {
            return Ok(None);
        }
        // Keep the original number if the descriptor limit is too low.
        let moved = rustix::io::fcntl_dupfd_cloexec(&directory, INHERITED_FD_MIN);
        Ok(Some(Self(moved.map_or(directory, File::from))))
    }

    pub(crate) fn raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl From<DirectoryLock> for OwnedFd {
    fn from(lock: DirectoryLock) -> Self {
        lock.0.into()
    }
}

/// Returns the processes that hold the lock and are visible to this user.
#[must_use]
pub fn lock_holders(path: &Path) -> Vec<u32> {
    crate::process::find_lock_holders(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use crate::spawn::{ChildStdio, SpawnOptions, pipe};

    #[test]
    fn lock_is_held_until_last_inheritor_exits() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("data"), dir.path().join("link"));
        std::fs::create_dir(&path).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let lock = DirectoryLock::acquire(&path).unwrap().unwrap();
        assert!(DirectoryLock::acquire(&link).unwrap().is_none());
        // A child that another test has just forked also holds the lock until its `exec`.
        assert!(lock_holders(&link).contains(&std::process::id()));
        let lock = DirectoryLock::inherited(lock.into()).unwrap().unwrap();

        // A grandchild inherits the lock and outlives its parent.
        let (read, write) = pipe().unwrap();
        let (hold_file, wait_loop) =
            (dir.path().join("hold"), "while [ -e hold ]; do sleep 0.01; done");
        std::fs::write(&hold_file, "").unwrap();
        let script = format!("( {wait_loop} ) > /dev/null 2>&1 & echo started");
        let spawn = SpawnOptions {
            program: "/bin/sh".into(),
            args: vec!["sh".into(), "-c".into(), script.into()],
            environment: std::env::vars_os().collect(),
            directory: dir.path().into(),
            cgroup: None,
            dies_with_parent: false,
            credentials: None,
            open_files: None,
            umask: None,
        };
        let output = ChildStdio { stdin: None, stdout: write.try_clone().unwrap(), stderr: write };
        spawn.start(output, Some(&lock)).unwrap();
        let mut text = String::new();
        File::from(read).read_to_string(&mut text).unwrap();
        drop(lock);
        assert!(DirectoryLock::acquire(&path).unwrap().is_none());
        // Children being forked by the script or by another test also hold the lock briefly.
        assert!(!lock_holders(&path).is_empty());
        std::fs::remove_file(&hold_file).unwrap();
        while DirectoryLock::acquire(&path).unwrap().is_none() {
            std::thread::yield_now();
        }
        assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
    }

    #[test]
    fn rejects_regular_files() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(DirectoryLock::acquire(file.path()).is_err());
        assert!(DirectoryLock::inherited(file.into_file().into()).unwrap().is_none());
    }
}
