//! The netlink messages that configure a namespace and control its packet queue.
//!
//! The layouts are those of `netlink(7)`, `rtnetlink(7)` and `linux/netfilter/nfnetlink_queue.h`.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::net::{self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

pub(crate) const HEADER_SIZE: usize = 16;
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_CREATE: u16 = 0x400;

/// Opens a non-blocking socket. The kernel handles a request before `send` returns.
pub(crate) fn socket(protocol: Option<Protocol>) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?)
}

pub(crate) struct NetlinkMessage(Vec<u8>);

impl NetlinkMessage {
    pub(crate) fn new(kind: u16, family_header: &[u8]) -> Self {
        Self([&[0; 4], &kind.to_ne_bytes()[..], &[0; 10], family_header].concat())
    }

    pub(crate) fn attribute(mut self, kind: u16, value: &[u8]) -> Self {
        self.0.extend((4 + value.len() as u16).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(crate) fn send(mut self, socket: impl AsFd, flags: u16) -> io::Result<()> {
        let size = self.0.len() as u32;
        self.0[..4].copy_from_slice(&size.to_ne_bytes());
        self.0[6..8].copy_from_slice(&(NLM_F_REQUEST | flags).to_ne_bytes());
        net::send(socket, &self.0, SendFlags::empty())?;
        Ok(())
    }

    /// Sends a request that creates an object, and returns the kernel's result.
    pub(crate) fn create(self, socket: &OwnedFd) -> io::Result<()> {
        self.send(socket, NLM_F_ACK | NLM_F_CREATE)?;
        let mut response = [0; HEADER_SIZE + 4];
        net::recv(socket, &mut response, RecvFlags::empty())?;
        let [.., a, b, c, d] = response;
        match i32::from_ne_bytes([a, b, c, d]) {
            0 => Ok(()),
            code => Err(io::Error::from_raw_os_error(-code)),
        }
    }
}

pub(crate) fn find_attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let &[a, b, c, d] = attributes.first_chunk()?;
        let size = usize::from(u16::from_ne_bytes([a, b]));
        let value = attributes.get(4..size)?;
        if u16::from_ne_bytes([c, d]) == kind {
            return Some(value);
        }
        attributes = attributes.get(size.next_multiple_of(4)..)?;
    }
}
