//! Passes file descriptors over Unix sockets.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

/// The maximum number of descriptors received per read.
const RECEIVED_MAX: usize = 16;

/// Sends `bytes`, with the descriptor `fd` attached to the first byte. Returns the number of bytes
/// sent.
///
/// # Errors
/// Fails if nothing can be sent.
pub fn send(socket: impl AsFd, bytes: &[u8], fd: Option<BorrowedFd<'_>>) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fd = fd.map(|fd| [fd]);
    if let Some(fd) = &fd {
        control.push(SendAncillaryMessage::ScmRights(fd));
    }
    let sent = sendmsg(socket, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL);
    Ok(sent?)
}

/// Receives bytes into `buffer` and appends any attached descriptors to `descriptors`. Returns the
/// number of bytes, or 0 at end of file. A descriptor arrives no later than the bytes it was sent
/// with.
///
/// # Errors
/// Fails if the read would block or the socket fails.
pub fn receive(
    socket: impl AsFd,
    buffer: &mut [u8],
    descriptors: &mut impl Extend<OwnedFd>,
) -> io::Result<usize> {
    // Keep a concurrently spawned child from inheriting the descriptors.
    let flags = RecvFlags::CMSG_CLOEXEC;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(RECEIVED_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(socket, &mut [IoSliceMut::new(buffer)], &mut control, flags)?;
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(fd) = message {
            descriptors.extend(fd);
        }
    }
    Ok(received.bytes)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn passed_listener_keeps_accepting() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (ours, theirs) = UnixStream::pair().unwrap();
        (&ours).write_all(b"before ").unwrap();
        assert_eq!(send(&ours, b"it", Some(listener.as_fd())).unwrap(), 2);
        drop(listener);
        let (mut descriptors, mut text) = (Vec::new(), Vec::new());
        while text.len() < 9 {
            let mut buffer = [0; 64];
            let count = receive(&theirs, &mut buffer, &mut descriptors).unwrap();
            text.extend_from_slice(&buffer[..count]);
        }
        assert_eq!((&*text, descriptors.len()), (&b"before it"[..], 1));
        let mut client = TcpStream::connect(address).unwrap();
        let (mut accepted, _) = TcpListener::from(descriptors.remove(0)).accept().unwrap();
        client.write_all(b"x").unwrap();
        let mut byte = [0];
        accepted.read_exact(&mut byte).unwrap();
        assert_eq!(&byte, b"x");
    }
}
