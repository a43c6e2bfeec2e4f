//! A point-in-time view of a member's Raft status and membership.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{ClusterId, Digest, LogIndex, MemberId, Time};
use synod_replica::{Membership, RaftStatus};

/// Followers reply to every heartbeat, so a peer that is silent for this long is down or
/// partitioned.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(1);

/// The time of the last message from each peer.
#[derive(Debug, Default)]
pub(crate) struct PeerActivity(BTreeMap<MemberId, Time>);

impl PeerActivity {
    pub(crate) fn record(&mut self, from: MemberId, now: Time) {
        self.0.insert(from, now);
    }

    /// Returns the peers that sent a message within [`ACTIVITY_TIMEOUT`].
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
    /// The latest membership that no future leader can revert.
    pub(crate) committed_membership: Membership,
    /// The last entry applied.
    pub(crate) applied: LogIndex,
    /// The digest of the state at `applied`.
    pub(crate) digest: Digest,
    /// The cluster's current feature level.
    pub(crate) feature_level: u32,
    /// This member and its recently active peers.
    pub(crate) active: Vec<MemberId>,
}

impl ReplicaView {
    /// Returns the known leader, unless it is this member.
    pub(crate) fn remote_leader(&self) -> Option<MemberId> {
        self.status.leader.filter(|leader| *leader != self.status.id)
    }
}

/// Returns the voters, from both halves of a joint membership. Falls back to the `configured` peers
/// if the membership is empty.
pub(crate) fn voters(
    local_member: MemberId,
    membership: &Membership,
    configured: &[MemberId],
) -> Vec<MemberId> {
    let joint_voters = membership.voters().iter().chain(membership.outgoing());
    let mut voters: Vec<MemberId> = match membership.members().next() {
        Some(_) => joint_voters.copied().collect(),
        None => {
            configured.iter().copied().filter(|configured| *configured != local_member).collect()
        }
    };
    voters.sort_unstable();
    voters.dedup();
    voters
}
