//! Requests from a [confined](crate::confinement) process to its *broker*, an unconfined process
//! that decides what it does on the other's behalf.
//!
//! Each request has its own socket, which is passed over a shared one, so a slow request delays no
//! other. Confinement applies to the whole process, so its broker is global.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::OnceLock;

use crate::descriptor;

/// The verb that asks for a connection to the unix socket at a path.
pub const CONNECT: &str = "connect";
/// The verb that asks for the IP addresses of a host, separated by spaces.
pub const RESOLVE: &str = "resolve";

const REQUEST_BYTES_MAX: u64 = 8192;

static BROKER: OnceLock<Broker> = OnceLock::new();

/// The confined side. All calls block, and fail if the broker refuses them or has exited.
#[derive(Debug)]
pub struct Broker(UnixStream);

#[derive(Debug, Default)]
pub struct BrokerReply {
    pub text: String,
    pub descriptor: Option<OwnedFd>,
}

impl Broker {
    /// Makes the peer of `channel` this process's broker, unless it has one.
    pub fn install(channel: UnixStream) -> &'static Self {
        BROKER.get_or_init(|| Self(channel))
    }

    #[must_use]
    pub fn current() -> Option<&'static Self> {
        BROKER.get()
    }

    /// Returns a non-blocking connection to the unix socket at `path`.
    pub fn connect(&self, path: &str) -> io::Result<UnixStream> {
        let descriptor = self.request(CONNECT, path)?.descriptor;
        let stream = UnixStream::from(descriptor.ok_or(io::ErrorKind::InvalidData)?);
        stream.set_nonblocking(true)?;
        Ok(stream)
    }

    pub fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let reply = self.request(RESOLVE, host)?;
        let addresses = reply.text.split(' ').filter_map(|address| address.parse().ok());
        Ok(addresses.map(|address| SocketAddr::new(address, port)).collect())
    }

    pub fn request(&self, verb: &str, argument: &str) -> io::Result<BrokerReply> {
        let (mut ours, theirs) = UnixStream::pair()?;
        descriptor::send(&self.0, &[0], Some(theirs.as_fd()))?;
        drop(theirs);
        ours.write_all(format!("{verb} {argument}").as_bytes())?;
        ours.shutdown(Shutdown::Write)?;
        let (is_ok, descriptor) = receive_byte(&ours)?;
        let text = io::read_to_string(ours)?;
        if is_ok == 1 { Ok(BrokerReply { text, descriptor }) } else { Err(io::Error::other(text)) }
    }
}

/// A request on the broker's side.
#[derive(Debug)]
pub struct BrokerRequest(UnixStream);

impl BrokerRequest {
    /// Waits for a request. Returns `None` once the confined process has exited.
    pub fn accept(channel: impl AsFd) -> Option<Self> {
        Some(Self(receive_byte(channel).ok()?.1?.into()))
    }

    /// Responds with what `handle` returns for the request's verb and argument.
    ///
    /// # Errors
    /// Fails if the request is malformed or its sender has exited.
    pub fn respond(
        mut self,
        handle: impl FnOnce(&str, &str) -> io::Result<BrokerReply>,
    ) -> io::Result<()> {
        let request = io::read_to_string((&self.0).take(REQUEST_BYTES_MAX))?;
        let (verb, argument) = request.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
        let (is_ok, reply) = match handle(verb, argument) {
            Ok(reply) => (1, reply),
            Err(error) => (0, BrokerReply { text: error.to_string(), descriptor: None }),
        };
        descriptor::send(&self.0, &[is_ok], reply.descriptor.as_ref().map(AsFd::as_fd))?;
        self.0.write_all(reply.text.as_bytes())
    }
}

fn receive_byte(socket: impl AsFd) -> io::Result<(u8, Option<OwnedFd>)> {
    let (mut byte, mut descriptors) = ([0], Vec::new());
    match descriptor::receive(socket, &mut byte, &mut descriptors)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok((byte[0], descriptors.pop())),
    }
}
