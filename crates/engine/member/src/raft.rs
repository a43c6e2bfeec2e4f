//! Queries of a Raft replica's role and membership, for the core thread.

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

/// Upgrades a sole voter's reads to linearizable, because right after startup its state lags behind
/// its log. The upgrade is free, since there are no peers to contact.
pub(crate) fn effective_consistency(
    replica: &Replica,
    requested: ReadConsistency,
) -> ReadConsistency {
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
