//! Watches directories with inotify.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::time::Duration;

/// Signals that a watched directory has changed. It gives no details, so callers rescan.
#[derive(Debug)]
pub struct DirectoryWatch {
    inotify: std::os::fd::OwnedFd,
}

impl DirectoryWatch {
    /// Creates an empty watch.
    ///
    /// # Errors
    /// Fails if the user is out of inotify instances or file descriptors.
    pub fn new() -> io::Result<Self> {
        use rustix::fs::inotify::{CreateFlags, init};
        Ok(Self { inotify: init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)? })
    }

    /// Watches `directory` for created, moved, removed and modified files. Adding a directory twice
    /// is harmless.
    ///
    /// # Errors
    /// Fails if the directory does not exist or the user is out of watches.
    pub fn add(&self, directory: &Path) -> io::Result<()> {
        use rustix::fs::inotify::{WatchFlags, add_watch};
        let changes = WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MODIFY
            | WatchFlags::MOVED_TO
            | WatchFlags::ONLYDIR;
        add_watch(&self.inotify, directory, changes)?;
        Ok(())
    }

    /// Waits for a change, for `cancel` to become readable or closed, or for `timeout`. Then
    /// discards all pending events.
    ///
    /// # Errors
    /// Fails if polling or reading the events fails.
    pub fn wait(&self, cancel: BorrowedFd<'_>, timeout: Option<Duration>) -> io::Result<()> {
        use std::os::fd::AsFd;

        use crate::poll::{PollInterest, wait};
        wait(&[PollInterest::read(self.inotify.as_fd()), PollInterest::read(cancel)], timeout)?;
        let mut buffer = [0_u8; 4096];
        loop {
            match rustix::io::read(&self.inotify, &mut buffer) {
                Ok(0) | Err(rustix::io::Errno::WOULDBLOCK) => return Ok(()),
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn wakes_on_write() {
        let dir = tempfile::tempdir().unwrap();
        let watch = DirectoryWatch::new().unwrap();
        watch.add(dir.path()).unwrap();
        let (read, _write) = crate::spawn::pipe().unwrap();
        std::fs::write(dir.path().join("file"), "x").unwrap();
        watch.wait(read.as_fd(), Some(Duration::from_secs(60))).unwrap();
    }

    #[test]
    fn wakes_when_pipe_closes() {
        let watch = DirectoryWatch::new().unwrap();
        let (read, write) = crate::spawn::pipe().unwrap();
        drop(write);
        watch.wait(read.as_fd(), None).unwrap();
    }
}
