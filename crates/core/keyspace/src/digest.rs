//! Tag bytes of the items in the state digest, which keep items of different kinds from colliding.

/// A live key with its newest version.
pub(crate) const KEY: u8 = 1;
pub(crate) const LEASE: u8 = 2;
/// A key's attachment to a lease.
pub(crate) const ATTACHMENT: u8 = 3;
/// A suffix counter.
pub(crate) const COUNTER: u8 = 4;
/// A keyspace: name, quota, revision, compaction revision, byte counts.
pub(crate) const KEYSPACE: u8 = 5;
/// The group: configuration, replicated clock, lease generation.
pub(crate) const GROUP: u8 = 6;
/// A client session.
pub(crate) const SESSION: u8 = 7;
/// A completed request of a session, with its response.
pub(crate) const REPLY: u8 = 8;
/// The head of a stream.
pub(crate) const STREAM: u8 = 9;
/// A recent stream record.
pub(crate) const RECORD: u8 = 10;
