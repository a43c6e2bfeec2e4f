//! The packets of ZooKeeper 3.9, in its *jute* encoding.
//!
//! A packet is a big-endian length and a body. A connection's first packets are a
//! [`ConnectRequest`] and a [`ConnectResponse`]. Each later one starts with an *xid*, which a
//! response repeats.

mod connect;
mod jute;
mod request;
mod response;

pub use connect::{ConnectRequest, ConnectResponse, PASSWORD_LEN};
pub(crate) use jute::JuteWriter;
pub use jute::{MalformedError, PACKET_BYTES_MAX, PacketLengthError, SplitInput, split_packet};
pub use request::{
    ReadKind, ReadOp, Request, RequestError, SetWatches, WatchKinds, WriteOp, opcode,
};
pub use response::{EVENT_XID, EventType, Response, ResponseHeader, WatchEvent};
pub(crate) use response::{write_multi_results, write_op_result};
