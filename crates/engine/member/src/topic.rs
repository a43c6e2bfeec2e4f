//! The topic numbers that identify the type of an RPC between members.

/// A request forwarded to the leader.
pub(crate) const LEADER: u16 = 1;
/// A request for the receiver's health.
pub(crate) const HEALTH: u16 = 16;
/// A request for the receiver's cluster id.
pub(crate) const CLUSTER: u16 = 17;
/// A request to join the cluster.
pub(crate) const JOIN: u16 = 2;
/// The sender shares the cluster's certificate authority.
pub(crate) const AUTHORITY: u16 = 5;
/// The sender has diverged and is stopping.
pub(crate) const DIVERGED: u16 = 18;

/// The payload of a health request for only the status. Release 0.2.0 ignores it and returns the
/// full response, which starts with the status.
pub(crate) const STATUS_ONLY: &[u8] = &[1];
