//! Waiting on several descriptors, for programs of one thread.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};

/// A descriptor and what to wait for.
#[derive(Clone, Copy, Debug)]
pub struct PollInterest<'a> {
    fd: BorrowedFd<'a>,
    interest: PollFlags,
}

impl<'a> PollInterest<'a> {
    /// Until there is something to read, or the other end is gone.
    #[must_use]
    pub fn read(fd: BorrowedFd<'a>) -> Self {
        Self { fd, interest: PollFlags::IN }
    }

    /// Until the other end is gone, which counts as readable.
    #[must_use]
    pub fn hangup(fd: BorrowedFd<'a>) -> Self {
        Self { fd, interest: PollFlags::empty() }
    }

    /// As [`PollInterest::read`], and also until there is room to write.
    #[must_use]
    pub fn read_write(fd: BorrowedFd<'a>) -> Self {
        Self { fd, interest: PollFlags::IN | PollFlags::OUT }
    }
}

/// What a wait ended with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PollReadiness {
    /// There is something to read, or the other end is gone.
    pub readable: bool,
    /// There is room to write.
    pub writable: bool,
}

/// Waits until one of `waits` is ready or `timeout` is over, and says which are, in their order. A
/// signal ends the wait with none ready.
///
/// # Errors
/// When the system refuses, which it does only for lack of memory.
pub fn wait(
    interests: &[PollInterest<'_>],
    timeout: Option<Duration>,
) -> io::Result<Vec<PollReadiness>> {
    let mut fds: Vec<PollFd<'_>> =
        interests.iter().map(|entry| PollFd::from_borrowed_fd(entry.fd, entry.interest)).collect();
    let timeout = timeout.map(|timeout| Timespec {
        tv_sec: timeout.as_secs().try_into().unwrap_or(i64::MAX),
        tv_nsec: timeout.subsec_nanos().into(),
    });
    match rustix::event::poll(&mut fds, timeout.as_ref()) {
        Ok(_) | Err(rustix::io::Errno::INTR) => {}
        Err(error) => return Err(error.into()),
    }
    let closed = PollFlags::HUP | PollFlags::ERR | PollFlags::NVAL;
    let readiness = |fd: &PollFd<'_>| PollReadiness {
        readable: fd.revents().intersects(PollFlags::IN | closed),
        writable: fd.revents().contains(PollFlags::OUT),
    };
    Ok(fds.iter().map(readiness).collect())
}

/// Lets reads and writes of `fd` fail with `WouldBlock` instead of waiting.
///
/// # Errors
/// When `fd` is no open descriptor.
pub fn set_nonblocking(fd: &impl AsFd) -> io::Result<()> {
    Ok(rustix::io::ioctl_fionbio(fd, true)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_ready_descriptors() {
        let (quiet, _keep) = crate::spawn::pipe().unwrap();
        let (closed, write) = crate::spawn::pipe().unwrap();
        let interests = [PollInterest::read(quiet.as_fd()), PollInterest::read(closed.as_fd())];
        let none = wait(&interests, Some(Duration::ZERO)).unwrap();
        assert_eq!(none, [PollReadiness::default(); 2]);
        drop(write);
        let ready = wait(&interests, None).unwrap();
        assert!(!ready[0].readable && ready[1].readable);
    }

    #[test]
    fn writer_sees_reader_hangup() {
        let (read, write) = crate::spawn::pipe().unwrap();
        let interests = [PollInterest::hangup(write.as_fd())];
        assert_eq!(wait(&interests, Some(Duration::ZERO)).unwrap(), [PollReadiness::default()]);
        drop(read);
        assert!(wait(&interests, None).unwrap()[0].readable);
    }
}
