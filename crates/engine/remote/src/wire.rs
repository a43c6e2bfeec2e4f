//! The native protocol: what a client and a member say to each other.
//!
//! A client begins with [`PREFACE`] and [`NativeHello`]; the member answers with [`HelloResponse`], or says why
//! not and closes. After that the client sends [`ToMember`] and the member [`ToClient`]. All of them
//! travel in frames: a `u32` length, little-endian, and so many canonical bytes.
//!
//! Each [`NativeCall`] has an id of the client's choice and one answer; answers come in any order. A watch
//! and a snapshot go on after their answer, one part for each *credit* that the client gives, so that
//! nobody has to keep what a slow reader does not take.
//!
//! Writes name a client session and a number of their own in their [`RequestOrigin`]. A client that has lost
//! an answer sends the same bytes again, to any member.
//!
//! A member of a PBFT store takes only the calls that [are for a party](Call::is_for_party), and says so
//! in its welcome with [`SIGNED_ONLY`]. A member of a Raft store takes all others.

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

/// The longest frame that a member takes: more than any request may have.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;

/// The longest frame that a client takes. Long watches come in parts; only a range read without a
/// limit could be longer, and is refused then.
pub const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The longest frame before both sides know each other.
pub const HELLO_BYTES_MAX: usize = 4 << 10;

#[cfg(test)]
mod tests;
