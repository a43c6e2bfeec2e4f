//! An exclusive lock file that records its holder's process id.
//!
//! An NFS server may revoke the lock without notifying the holder.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use thiserror::Error;

/// A held lock. It is released on drop or when the process dies. The file is not removed.
#[derive(Debug)]
#[must_use]
pub struct LockFile {
    file: File,
}

/// An error acquiring a lock.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// Another process holds the lock.
    #[error("{path} is held by {holder}", path = .path.display())]
    Held { path: PathBuf, holder: LockHolder },
    /// The file could not be opened or locked.
    #[error("failed to lock {path}", path = .path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockHolder {
    Process(u32),
    /// The holder has not written its id yet.
    Unknown,
}

impl std::fmt::Display for LockHolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Process(pid) => write!(f, "process {pid}"),
            Self::Unknown => write!(f, "another process"),
        }
    }
}

impl LockFile {
    /// Acquires the lock without blocking, and writes this process's id into the file.
    ///
    /// # Errors
    /// Fails with [`Error::Held`] if another process holds the lock, or with [`Error::Io`] if the
    /// file cannot be created.
    pub fn acquire(path: &Path) -> Result<Self, Error> {
        let io = |source| Error::Io { path: path.to_owned(), source };
        let mut file = open(path).map_err(io)?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self::from_locked(file)),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                Err(Error::Held { path: path.to_owned(), holder: read_holder(&mut file) })
            }
            Err(error) => Err(io(error.into())),
        }
    }

    /// Acquires the lock, blocking while another process holds it.
    ///
    /// # Errors
    /// Fails with [`Error::Io`] if the file cannot be created.
    pub fn acquire_blocking(path: &Path) -> Result<Self, Error> {
        let io = |source| Error::Io { path: path.to_owned(), source };
        let file = open(path).map_err(io)?;
        flock(&file, FlockOperation::LockExclusive).map_err(|error| io(error.into()))?;
        Ok(Self::from_locked(file))
    }

    /// Writes this process's id into the locked file. On a full disk, the holder stays unknown.
    fn from_locked(mut file: File) -> Self {
        let write = |file: &mut File| {
            file.set_len(0)?;
            file.rewind()?;
            writeln!(file, "{}", std::process::id())
        };
        let _ = write(&mut file);
        Self { file }
    }

    /// Returns the holder of the lock at `path`, if any.
    ///
    /// # Errors
    /// Fails if the file exists but cannot be opened or tested for a lock.
    pub fn holder(path: &Path) -> io::Result<Option<LockHolder>> {
        let mut file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        match flock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => {
                unlock(&file);
                Ok(None)
            }
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(Some(read_holder(&mut file))),
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // An empty file shows that the last holder exited cleanly. A failure is harmless, because
        // only the kernel's lock counts.
        let _ = self.file.set_len(0);
        unlock(&self.file);
    }
}

/// Unlocks explicitly. Closing the file is not enough, because a concurrently forked child shares
/// it until it execs.
fn unlock(file: &File) {
    let _ = flock(file, FlockOperation::Unlock);
}

fn flock(file: &File, operation: FlockOperation) -> rustix::io::Result<()> {
    rustix::io::retry_on_intr(|| rustix::fs::flock(file, operation))
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

fn read_holder(file: &mut File) -> LockHolder {
    let mut text = String::new();
    let read = file.read_to_string(&mut text);
    match text.trim().parse() {
        Ok(pid) if read.is_ok() => LockHolder::Process(pid),
        _ => LockHolder::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contended_lock_reports_holder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        assert_eq!(LockFile::holder(&path).unwrap(), None);

        let held = LockFile::acquire(&path).unwrap();
        let Err(Error::Held { holder, .. }) = LockFile::acquire(&path) else {
            panic!("the lock was acquired twice");
        };
        assert_eq!(holder, LockHolder::Process(std::process::id()));
        assert_eq!(LockFile::holder(&path).unwrap(), Some(holder));

        let waiter = std::thread::spawn({
            let path = path.clone();
            move || LockFile::acquire_blocking(&path).map(drop)
        });
        drop(held);
        waiter.join().unwrap().unwrap();
        assert_eq!(LockFile::holder(&path).unwrap(), None);
        drop(LockFile::acquire(&path).unwrap());
    }

    #[test]
    fn error_names_lock_file() {
        let dir = tempfile::tempdir().unwrap();
        let error = LockFile::acquire(&dir.path().join("no/lock")).unwrap_err();
        assert!(error.to_string().contains("no/lock"), "{error}");
    }
}
