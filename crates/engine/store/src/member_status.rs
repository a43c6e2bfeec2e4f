//! A member's view of its own consensus state.

use synod_base::{ClusterId, Digest, LogIndex, MemberId, Term};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub cluster: ClusterId,
    pub id: MemberId,
    /// The leader, as far as this member knows.
    pub leader: Option<MemberId>,
    pub term: Term,
    /// The last entry known to be committed.
    pub committed: LogIndex,
    /// The last entry applied.
    pub applied: LogIndex,
    /// The state's digest at `applied`. Equal on all members at the same index.
    pub digest: Digest,
    pub is_learner: bool,
    /// The cluster's feature level as of `applied`, which determines the available commands. It
    /// rises automatically once every voter supports a higher level.
    pub feature_level: u32,
}
