//! The topics of requests between members.

/// Something that only the leader can do.
pub(crate) const LEADER: u16 = 1;
/// How the member that is asked stands.
pub(crate) const HEALTH: u16 = 16;
/// Which cluster the member that is asked belongs to.
pub(crate) const CLUSTER: u16 = 17;
/// Becoming a member.
pub(crate) const JOIN: u16 = 2;
/// Taking the cluster's authority.
pub(crate) const AUTHORITY: u16 = 5;
/// The sender has diverged and is stopping.
pub(crate) const DIVERGED: u16 = 18;

/// The payload of a checkup request for only the status. Release 0.2.0 ignores it and returns the full response,
/// which starts with the status.
pub(crate) const STATUS_ONLY: &[u8] = &[1];
