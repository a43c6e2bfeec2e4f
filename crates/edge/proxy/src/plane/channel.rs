//! Sends newline-delimited JSON messages over a unix socket, each with an optional file descriptor.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_sys::descriptor;
use synod_sys::socket::ShortPath;
use tokio::io::Interest;
use tokio::net::UnixStream;

const READ_SIZE: usize = 4096;
/// Far above the largest message, which lists an error for every object in the store.
const MESSAGE_SIZE_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct ControlSender(Arc<UnixStream>);

#[derive(Debug)]
pub(super) struct ControlReceiver {
    stream: Arc<UnixStream>,
    inbox: Vec<u8>,
    descriptors: VecDeque<OwnedFd>,
}

pub(super) async fn connect(path: &Path) -> io::Result<(ControlSender, ControlReceiver)> {
    Ok(split(UnixStream::connect(ShortPath::new(path)?.path()).await?))
}

pub(super) fn split(stream: UnixStream) -> (ControlSender, ControlReceiver) {
    let stream = Arc::new(stream);
    let receiver =
        ControlReceiver { stream: stream.clone(), inbox: Vec::new(), descriptors: VecDeque::new() };
    (ControlSender(stream), receiver)
}

impl ControlSender {
    /// Returns the peer's process ID, if the OS provides it.
    pub(super) fn peer_pid(&self) -> Option<u32> {
        u32::try_from(self.0.peer_cred().ok()?.pid()?).ok()
    }

    /// Sends a message with an optional file descriptor.
    ///
    /// Not cancel safe: a partial message corrupts the stream.
    pub(super) async fn send(
        &self,
        message: &impl Serialize,
        mut fd: Option<BorrowedFd<'_>>,
    ) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        let mut rest = &*line;
        while !rest.is_empty() {
            let send = || descriptor::send(&*self.0, rest, fd);
            let sent = self.0.async_io(Interest::WRITABLE, send).await?;
            rest = &rest[sent..];
            // The descriptor was sent with the first bytes.
            fd = None;
        }
        Ok(())
    }
}

impl ControlReceiver {
    /// Returns the next message, or `None` if the peer has disconnected.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    pub(super) async fn receive<M: DeserializeOwned>(&mut self) -> io::Result<Option<M>> {
        loop {
            if let Some(end) = self.inbox.iter().position(|byte| *byte == b'\n') {
                let message = serde_json::from_slice(&self.inbox[..end]);
                self.inbox.drain(..=end);
                return Ok(Some(message?));
            }
            if self.inbox.len() > MESSAGE_SIZE_MAX {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "control message is too large",
                ));
            }
            let mut buffer = [0; READ_SIZE];
            let (stream, descriptors) = (&self.stream, &mut self.descriptors);
            let receive = || descriptor::receive(&**stream, &mut buffer, descriptors);
            let count = match stream.async_io(Interest::READABLE, receive).await {
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
                received => received?,
            };
            if count == 0 {
                return Ok(None);
            }
            self.inbox.extend_from_slice(&buffer[..count]);
        }
    }

    /// Takes the descriptor of the last received message, which must be of a kind that carries one.
    pub(super) fn take_descriptor(&mut self) -> io::Result<OwnedFd> {
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "a descriptor is missing");
        self.descriptors.pop_front().ok_or_else(missing)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream as Pipe;

    use super::*;

    #[tokio::test]
    async fn each_descriptor_stays_with_its_message() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let ((sender, _ours), (_theirs, mut receiver)) = (split(ours), split(theirs));
        let pipes: Vec<_> = (0..40).map(|_| Pipe::pair().unwrap()).collect();
        for (number, (end, _)) in pipes.iter().enumerate() {
            sender.send(&format!("long {}", "x".repeat(number * 7)), None).await.unwrap();
            sender.send(&number, Some(end.as_fd())).await.unwrap();
        }
        drop((sender, _ours));
        for (number, (_, other)) in pipes.iter().enumerate() {
            assert!(receiver.receive::<String>().await.unwrap().unwrap().starts_with("long"));
            assert_eq!(receiver.receive::<usize>().await.unwrap(), Some(number));
            let mut fd = Pipe::from(receiver.take_descriptor().unwrap());
            fd.write_all(&[u8::try_from(number).unwrap()]).unwrap();
            let mut byte = [0];
            (&*other).read_exact(&mut byte).unwrap();
            assert_eq!(usize::from(byte[0]), number);
        }
        assert_eq!(receiver.receive::<usize>().await.unwrap(), None);
    }
}
