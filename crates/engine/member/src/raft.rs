//! What the core thread needs to know of Raft: the member's role, and who votes.

use synod_base::Time;
use synod_raft::RaftRole;
use synod_replica::{ReadConsistency, Replica};

use crate::slow_writes::WriteRole;
use crate::view::{PeerActivity, ReplicaView};

pub(crate) fn write_role(replica: &Replica) -> WriteRole {
    match replica.raft().role() {
        RaftRole::Leader if is_only_voter(replica) => WriteRole::SoleVoter,
        RaftRole::Leader => WriteRole::Leader,
        _ => WriteRole::Follower,
    }
}

/// A sole voter is its own quorum: being up to date costs it nothing, and right after a start its state is
/// older than its log.
pub(crate) fn consistency(replica: &Replica, requested: ReadConsistency) -> ReadConsistency {
    if is_only_voter(replica) { ReadConsistency::Linearizable } else { requested }
}

pub(crate) fn view(replica: &Replica, last_seen: &PeerActivity, now: Time) -> ReplicaView {
    let status = replica.status();
    let active = last_seen.active_peers(now).chain([status.id]).collect();
    ReplicaView {
        cluster: replica.identity().cluster,
        status,
        membership: replica.raft().membership().clone(),
        committed_membership: replica.raft().committed_membership().clone(),
        applied: replica.applied(),
        digest: replica.keyspaces().digest(),
        feature_level: replica.keyspaces().feature_level(),
        active,
    }
}

fn is_only_voter(replica: &Replica) -> bool {
    replica.raft().membership().is_only_voter(replica.identity().member)
}
