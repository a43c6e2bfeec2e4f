//! The connection to a container's init process, which is built from `init.c`.
//!
//! Each message is one byte:
//!
//! 1. Init reports that it runs. The kernel attaches its pid.
//! 2. Synod lets it start the program.
//! 3. Init sends the errno of the exec. Zero and end of file mean success.
//! 4. Synod may ask it to wait for all processes, and not only for the program.
//! 5. Init sends the signal that ended the program, or zero. Process 1 cannot raise it on itself.
//!
//! If Synod's end closes, init kills the program and exits.

use std::io::{self, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use rustix::io::{Errno, retry_on_intr};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg, sockopt};

/// The executable; empty on an unsupported architecture.
pub(crate) const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/init"));
/// The path in the container. `/dev` is a tmpfs, so this works with any root.
pub(crate) const PATH: &str = "/dev/init";
/// If this file exists, init refuses the unix sockets of other processes. Each line is a path at or
/// below which they stay reachable.
pub(crate) const SOCKETS_PATH: &str = "/dev/init.sockets";

/// Returns the arguments that run `command` as the child of init, or else in its place.
pub(crate) fn wrap(command: &[String], supervises: bool) -> Vec<String> {
    let mode = if supervises { "supervise" } else { "replace" };
    [&[PATH.to_owned(), mode.to_owned()], command].concat()
}

#[derive(Debug)]
pub(crate) struct InitLink(UnixStream);

impl InitLink {
    /// Returns the link and the descriptor for init.
    pub(crate) fn new() -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = UnixStream::pair()?;
        sockopt::set_socket_passcred(&ours, true)?;
        Ok((Self(ours), theirs.into()))
    }

    /// Waits for init, and returns its pid. Returns `None` if the runtime failed to start it.
    pub(crate) fn accept(&self) -> Option<u32> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmCredentials(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        // At end of file, the credentials are invalid.
        let peek = || rustix::net::recv(&self.0, &mut [0], RecvFlags::PEEK);
        retry_on_intr(peek).ok().filter(|(count, _)| *count > 0)?;
        recvmsg(&self.0, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())
            .ok()?;
        control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmCredentials(sender) => sender.pid.as_raw_pid().try_into().ok(),
            _ => None,
        })
    }

    /// Starts the program. The error has the kind `NotFound` if it does not exist.
    pub(crate) fn start(&self, program: &str) -> io::Result<()> {
        (&self.0).write_all(&[0])?;
        let Some(errno) = self.receive().map(Errno::from_raw_os_error) else { return Ok(()) };
        let hint = match errno {
            Errno::ACCESS => "; check that the container's user can execute it",
            Errno::AGAIN => "; increase `resources.pids`",
            Errno::NOENT => "; check that the container has it and its interpreter",
            Errno::NOEXEC => "; it was built for another platform, or is a script without `#!`",
            _ => "",
        };
        Err(io::Error::new(errno.kind(), format!("cannot run {program:?}: {errno}{hint}")))
    }

    pub(crate) fn wait_for_all(&self) {
        let _ = (&self.0).write_all(&[0]);
    }

    /// Returns the signal that ended the program. Init must have exited.
    pub(crate) fn exit_signal(&self) -> Option<i32> {
        self.0.set_nonblocking(true).ok().and_then(|()| self.receive())
    }

    fn receive(&self) -> Option<i32> {
        let mut byte = [0];
        (&self.0).read_exact(&mut byte).ok()?;
        (byte[0] != 0).then_some(byte[0].into())
    }
}
