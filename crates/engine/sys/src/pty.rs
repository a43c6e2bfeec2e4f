//! Pseudo-terminals for child processes.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::fs::{Mode, OFlags};
use rustix::termios::{Winsize, tcsetwinsize};

/// Gives `command` a new session, with a new terminal as its standard streams. Returns the
/// terminal's non-blocking master. Reads fail once `command` is dropped and its processes have ended.
pub fn attach(command: &mut Command) -> io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let master = rustix::fs::open("/dev/ptmx", flags | OFlags::NONBLOCK, Mode::empty())?;
    // SAFETY: the calls take no pointers, and the ioctl returns a new descriptor.
    let peer = unsafe {
        if libc::unlockpt(master.as_raw_fd()) != 0 {
            return Err(io::Error::last_os_error());
        }
        match libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags.bits()) {
            -1 => return Err(io::Error::last_os_error()),
            peer => OwnedFd::from_raw_fd(peer),
        }
    };
    command.stdin(peer.try_clone()?).stdout(peer.try_clone()?).stderr(peer);
    let take_control = || Ok(rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?);
    // SAFETY: the closure makes one system call, and does not allocate.
    unsafe { crate::spawn::detach(command).pre_exec(take_control) };
    Ok(master)
}

pub fn resize(master: &OwnedFd, columns: u16, rows: u16) -> io::Result<()> {
    Ok(tcsetwinsize(master, Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 })?)
}
