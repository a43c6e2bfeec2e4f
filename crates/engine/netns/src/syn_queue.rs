//! The kernel queue that holds the first packet of each outgoing connection.

use std::io;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;

use rustix::net::netlink::NETFILTER;
use rustix::net::sockopt;
use tokio::net::UdpSocket;

use crate::netlink::{self, NetlinkMessage, find_attribute};

const NFQNL_MSG_PACKET: u16 = 0x300;
const NFQNL_MSG_VERDICT: u16 = 0x301;
const NFQNL_MSG_CONFIG: u16 = 0x302;
const NFQA_CFG_CMD: u16 = 1;
const NFQA_CFG_PARAMS: u16 = 2;
const NFQA_PACKET_HDR: u16 = 1;
const NFQA_VERDICT_HDR: u16 = 2;
const NFQA_MARK: u16 = 3;
const NFQA_PAYLOAD: u16 = 10;
const NFQNL_CFG_CMD_BIND: u8 = 1;
const NFQNL_COPY_PACKET: u8 = 2;
/// Addresses queue 0.
const QUEUE_HEADER: [u8; 4] = [0; 4];
/// The longest IP header, and two ports.
const COPIED_BYTES: u8 = 64;

/// The verdict on a SYN. The value is the packet mark that the namespace's rules match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Pass = 0,
    Refuse = 1,
    Redirect = 2,
    Discard = 3,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Syn {
    id: [u8; 4],
    pub(crate) source: SocketAddrV4,
    pub(crate) destination: SocketAddrV4,
}

/// Wraps a netlink socket, which receives like any other datagram socket.
pub(crate) struct SynQueue(UdpSocket);

impl SynQueue {
    /// Returns a socket for the queue of this thread's namespace.
    pub(crate) fn bind() -> io::Result<OwnedFd> {
        let socket = netlink::socket(Some(NETFILTER))?;
        sockopt::set_socket_recv_buffer_size(&socket, 1 << 20)?;
        NetlinkMessage::new(NFQNL_MSG_CONFIG, &QUEUE_HEADER)
            .attribute(NFQA_CFG_CMD, &[NFQNL_CFG_CMD_BIND, 0, 0, 0])
            .attribute(NFQA_CFG_PARAMS, &[0, 0, 0, COPIED_BYTES, NFQNL_COPY_PACKET])
            .create(&socket)?;
        Ok(socket)
    }

    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        UdpSocket::from_std(socket.into()).map(Self)
    }

    pub(crate) async fn next(&self) -> Syn {
        let mut buffer = [0; 512];
        loop {
            // An error reports that the kernel dropped SYNs, which their senders retransmit.
            if let Ok(size) = self.0.recv(&mut buffer).await
                && let Some(syn) = parse(&buffer[..size])
            {
                return syn;
            }
        }
    }

    pub(crate) fn release(&self, syn: Syn, verdict: Verdict) {
        let is_accepted = u32::from(verdict != Verdict::Discard);
        // If this fails, the sender retransmits.
        let _ = NetlinkMessage::new(NFQNL_MSG_VERDICT, &QUEUE_HEADER)
            .attribute(NFQA_VERDICT_HDR, &[is_accepted.to_be_bytes(), syn.id].concat())
            .attribute(NFQA_MARK, &(verdict as u32).to_be_bytes())
            .send(&self.0, 0);
    }
}

fn parse(message: &[u8]) -> Option<Syn> {
    if message.get(4..6)? != NFQNL_MSG_PACKET.to_ne_bytes() {
        return None;
    }
    let attributes = message.get(netlink::HEADER_SIZE + QUEUE_HEADER.len()..)?;
    let id = *find_attribute(attributes, NFQA_PACKET_HDR)?.first_chunk()?;
    let ip = find_attribute(attributes, NFQA_PAYLOAD)?;
    let tcp = ip.get(usize::from(ip.first()? & 0xf) * 4..)?;
    let address = |ip_offset: usize, port_offset: usize| {
        let ip: [u8; 4] = *ip.get(ip_offset..)?.first_chunk()?;
        let port = u16::from_be_bytes(*tcp.get(port_offset..)?.first_chunk()?);
        Some(SocketAddrV4::new(ip.into(), port))
    };
    Some(Syn { id, source: address(12, 0)?, destination: address(16, 2)? })
}
