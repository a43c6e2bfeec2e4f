//! Basic types shared by the core crates: ids, time, immutable bytes, the canonical codec and
//! digests.
//!
//! Nothing here depends on a protocol. A type belongs in this crate only if it is exchanged by
//! crates that must not depend on each other. Other types live beside the interface that uses them.

#![no_std]

extern crate alloc;

mod backoff;
mod bytes;
mod codec;
mod derive;
mod digest;
mod hex;
mod id;
mod mark;
mod membership;
mod position;
mod snapshot;
mod time;
mod xoshiro;

pub use backoff::Backoff;
pub use bytes::Bytes;
pub use codec::{Decode, DecodeError, Encode, Reader, decode_all, encode_to_vec};
pub use digest::{Digest, checksum, checksum_of_parts};
pub use hex::hex;
pub use id::{
    ClientId, ClusterId, GroupId, KeyspaceId, LeaseId, LogIndex, MemberId, Position, Revision,
    Term, Ticket,
};
pub use mark::Mark;
#[cfg(feature = "marks")]
pub use mark::{hit_mark, mark_hits};
pub use membership::{Membership, MembershipChange};
pub use position::{HardState, LogPosition};
pub use snapshot::SnapshotMeta;
pub use time::Time;
pub use xoshiro::Xoshiro256;
