//! What a member looks like from outside.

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
    /// Whether the current roster lists it with the key that it has.
    pub is_voter: bool,
    pub status: PbftStatus,
    pub primary: MemberId,
    /// The agreed time.
    pub time: Time,
    /// The member's own clock.
    pub wall: Time,
    /// How long a request may wait now before the primary is suspected.
    pub timeout: Duration,
    /// Requests that wait to be executed.
    pub pending: usize,
    /// The proof of the stable checkpoint; `None` at the start of an epoch.
    pub stable: Option<QuorumCertificate>,
    /// The commit certificate of the last batch executed, if it is still kept.
    pub committed: Option<QuorumCertificate>,
    /// The digests of the next rosters that members have consented to.
    pub endorsements: Vec<(MemberId, Hash)>,
    pub evidence: Vec<Evidence>,
    pub peers: Vec<PeerOverview>,
}

/// What another member has last said of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerOverview {
    pub id: MemberId,
    pub status: PbftStatus,
    pub silent_for: Duration,
}
