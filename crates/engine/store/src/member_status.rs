//! A member's view of its own consensus state.

use synod_base::{ClusterId, Digest, LogIndex, MemberId, Term};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub cluster: ClusterId,
    pub id: MemberId,
    /// Whom it takes for the leader.
    pub leader: Option<MemberId>,
    pub term: Term,
    /// The last entry that it knows to be committed.
    pub committed: LogIndex,
    /// The last entry applied.
    pub applied: LogIndex,
    /// The digest of its state there: equal on all members that have applied the same.
    pub digest: Digest,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// The cluster's feature level, as far as this member has applied: what it may be asked for. It
    /// rises by itself once every voter runs a release that understands more.
    pub feature_level: u32,
}
