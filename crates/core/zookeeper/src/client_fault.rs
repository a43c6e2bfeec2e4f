//! The reasons for closing a connection that the protocol cannot send to the client.

use core::fmt;

use synod_base::Revision;

/// A client sees only a lost connection, so the member logs the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFault {
    FutureZxid { seen: Revision, newest: Revision },
    PacketLength { length: i32, max: usize },
    UnreadEvents,
}

impl fmt::Display for ClientFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FutureZxid { seen, newest } => write!(
                f,
                "it has seen zxid {:#x}, and the newest is {:#x}; restart it if it comes from another \
                 cluster",
                seen.get(),
                newest.get()
            ),
            Self::PacketLength { length, max } => write!(
                f,
                "it sent a packet of {length} bytes, and the limit is {max}; check the size of its \
                 data, and that both sides agree on TLS"
            ),
            Self::UnreadEvents => write!(f, "it does not read its watch events fast enough"),
        }
    }
}
