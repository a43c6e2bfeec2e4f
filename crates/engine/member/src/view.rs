//! How a member and its cluster stand, at one moment.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{ClusterId, Digest, LogIndex, MemberId, Time};
use synod_replica::{Membership, RaftStatus};

/// A leader hears from each follower with every heartbeat, so who was silent for this long is down
/// or cut off.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(1);

/// When each other member was heard last.
#[derive(Debug, Default)]
pub(crate) struct PeerActivity(BTreeMap<MemberId, Time>);

impl PeerActivity {
    pub(crate) fn record(&mut self, from: MemberId, now: Time) {
        self.0.insert(from, now);
    }

    /// Those who are not silent.
    pub(crate) fn active_peers(&self, now: Time) -> impl Iterator<Item = MemberId> {
        let recent = self.0.iter().filter(move |(_, time)| now.since(**time) <= ACTIVITY_TIMEOUT);
        recent.map(|(member, _)| *member)
    }
}

/// A member's view of itself and the others.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaView {
    pub(crate) cluster: ClusterId,
    pub(crate) status: RaftStatus,
    pub(crate) membership: Membership,
    /// The newest one that no other leader can take back.
    pub(crate) committed_membership: Membership,
    /// The last entry applied.
    pub(crate) applied: LogIndex,
    /// The digest of the state there.
    pub(crate) digest: Digest,
    /// What entries may ask for.
    pub(crate) feature_level: u32,
    /// Who was heard lately, itself included.
    pub(crate) active: Vec<MemberId>,
}

impl ReplicaView {
    /// The leader, as far as this member knows, unless it is itself.
    pub(crate) fn remote_leader(&self) -> Option<MemberId> {
        self.status.leader.filter(|leader| *leader != self.status.id)
    }
}

/// The voters of the newest membership, of both halves while it is joint.
pub(crate) fn voters(
    own: MemberId,
    membership: &Membership,
    configured: &[MemberId],
) -> Vec<MemberId> {
    let both = membership.voters().iter().chain(membership.outgoing());
    let mut voters: Vec<MemberId> = match membership.members().next() {
        Some(_) => both.copied().collect(),
        None => configured.iter().copied().filter(|configured| *configured != own).collect(),
    };
    voters.sort_unstable();
    voters.dedup();
    voters
}
