//! A wrapper around `poll(2)` for single-threaded programs.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};

/// A descriptor and the events to wait for.
#[derive(Clone, Copy, Debug)]
pub struct PollInterest<'a> {
    fd: BorrowedFd<'a>,
    interest: PollFlags,
}

impl<'a> PollInterest<'a> {
    /// Waits for data or a hangup.
    #[must_use]
    pub fn read(fd: BorrowedFd<'a>) -> Self {
        Self { fd, interest: PollFlags::IN }
    }

    /// Waits only for a hangup, which is reported as readable.
    #[must_use]
    pub fn hangup(fd: BorrowedFd<'a>) -> Self {
        Self { fd, interest: PollFlags::empty() }
    }

    /// Like [`PollInterest::read`], but also waits for the descriptor to become writable.
    #[must_use]
    pub fn read_write(fd: BorrowedFd<'a>) -> Self {
        Self { fd, interest: PollFlags::IN | PollFlags::OUT }
    }
}

/// The events that occurred on a descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PollReadiness {
    /// Data is available, or the peer has hung up.
    pub readable: bool,
    pub writable: bool,
}

/// Waits until a descriptor is ready or `timeout` expires, and returns the readiness of each in
/// order. If a signal interrupts the wait, none is ready.
///
/// # Errors
/// Fails only if the kernel is out of memory.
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

/// Puts `fd` in non-blocking mode.
///
/// # Errors
/// Fails if `fd` is not open.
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
