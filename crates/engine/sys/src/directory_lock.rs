//! Directories that one owner at a time has.
//!
//! The lock is one of `flock(2)` on the directory itself, so nothing is written into it, and each of
//! its names means the same lock: links and bind mounts, too. Whoever inherits the descriptor holds
//! the lock as well. It is free when the last of them has closed it or has gone, in whatever way.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// Programs that inherit the descriptor find it from here on: scripts use small numbers themselves.
const INHERITED_FD_MIN: RawFd = 200;

/// A directory that this process owns, alone or with those that it handed the descriptor on to.
#[derive(Debug)]
#[must_use]
pub struct DirectoryLock(File);

impl DirectoryLock {
    /// Owns the directory from now on. `None` when another process does.
    ///
    /// # Errors
    /// When it is no directory, may not be read, or is on a file system without such locks.
    pub fn acquire(path: &Path) -> io::Result<Option<Self>> {
        let directory = OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY).open(path)?;
        match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Self(directory))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The directory that this process was handed, if the descriptor is one of a directory.
    ///
    /// # Errors
    /// When the system tells nothing of the descriptor.
    pub fn inherited(descriptor: OwnedFd) -> io::Result<Option<Self>> {
        let directory = File::from(descriptor);
        if !directory.metadata()?.is_dir() {
            return Ok(None);
        }
        // Where so high a number is not allowed, any will do.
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

/// The processes that own the directory, as far as this user may know them.
#[must_use]
pub fn lock_holders(path: &Path) -> Vec<u32> {
    crate::process::with_lock(path)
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
        assert_eq!(lock_holders(&link), [std::process::id()]);
        let lock = DirectoryLock::inherited(lock.into()).unwrap().unwrap();

        // The heir is a child of what was started, and outlives it.
        let (read, write) = pipe().unwrap();
        let (hold, release) = (dir.path().join("hold"), "while [ -e hold ]; do sleep 0.01; done");
        std::fs::write(&hold, "").unwrap();
        let script = format!("( {release} ) > /dev/null 2>&1 & echo started");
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
        // Who is just being started by the heir, or by another test, owns it for a moment, too.
        assert!(!lock_holders(&path).is_empty());
        std::fs::remove_file(&hold).unwrap();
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
