//! The native protocol between clients and members.
//!
//! A client sends [`PREFACE`] and [`NativeHello`]. The member responds with [`HelloResponse`], and
//! closes the connection if it rejects the client. After that the client sends [`ToMember`] and the
//! member sends [`ToClient`]. Each message is a frame: a little-endian `u32` length followed by the
//! canonical encoding.
//!
//! Each [`NativeCall`] has a client-chosen id and one response; responses may arrive in any order.
//! Watches and snapshots continue as streams after the response. The member sends one part per
//! *credit* granted by the client, so neither side buffers for a slow reader.
//!
//! A write carries a client session and a sequence number in its [`RequestOrigin`]. A client that
//! has lost a response resends the same bytes to any member.
//!
//! A member of a PBFT store accepts only [PBFT calls](NativeCall::is_pbft), and announces that with
//! [`SIGNED_ONLY`]. A member of a Raft store accepts all other calls.

mod call;
mod frame;
mod hello;
mod outbox;
mod reply;
mod report;
mod statement;

pub(crate) use call::{APPLY_TAG, encode_call_header};
pub use call::{NativeCall, ToMember};
pub(crate) use frame::push_frame_with;
pub use frame::{FrameBuffer, FrameError, OversizedFrameError, push_frame};
pub use hello::{HelloResponse, NativeHello, PREFACE, SIGNED_ONLY, VERSION};
pub use outbox::FrameOutbox;
pub use reply::{NativeReply, ToClient};
pub use report::PbftMemberReport;
pub use statement::{KeyStatement, SignedStatement};
pub use synod_keyspace::RequestOrigin;

/// The largest frame that a member accepts. Exceeds the size of any valid request.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;

/// The largest frame that a client accepts. Watch batches are split, so only an unlimited range
/// read can exceed it, and that read is rejected.
pub const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The largest frame during the handshake.
pub const HELLO_BYTES_MAX: usize = 4 << 10;

#[cfg(test)]
mod tests;
