//! A summary of a member's state, for status reports.

use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{MemberId, Time};

use crate::evidence::Evidence;
use crate::hash::Hash;
use crate::message::PbftStatus;
use crate::vote::QuorumCertificate;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PbftOverview {
    pub id: MemberId,
    /// Whether the current roster lists this member with its key.
    pub is_voter: bool,
    pub status: PbftStatus,
    pub primary: MemberId,
    /// The agreed time.
    pub time: Time,
    /// The member's own clock.
    pub wall: Time,
    /// The current request timeout, after which the primary is suspected.
    pub timeout: Duration,
    /// The number of requests waiting for execution.
    pub pending: usize,
    /// The proof of the stable checkpoint; `None` at the start of an epoch.
    pub stable: Option<QuorumCertificate>,
    /// The commit certificate of the last batch executed, if it is still kept.
    pub committed: Option<QuorumCertificate>,
    /// The digest of the next roster that each member has endorsed.
    pub endorsements: Vec<(MemberId, Hash)>,
    pub evidence: Vec<Evidence>,
    pub peers: Vec<PeerOverview>,
}

/// A peer's last reported status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerOverview {
    pub id: MemberId,
    pub status: PbftStatus,
    pub silent_for: Duration,
}
