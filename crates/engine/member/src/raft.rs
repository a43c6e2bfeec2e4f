//! What the core thread needs to know of Raft: the member's role, and who votes.

use synod_base::Time;
use synod_raft::RaftRole;
use synod_replica::{ReadConsistency, Replica};

use crate::slow_writes::Standing;
use crate::view::{Heard, View};

pub(crate) fn standing(replica: &Replica) -> Standing {
    match replica.raft().role() {
        RaftRole::Leader if is_only_voter(replica) => Standing::Alone,
        RaftRole::Leader => Standing::Leads,
        _ => Standing::Follows,
    }
}

/// A sole voter is its own quorum: being up to date costs it nothing, and right after a start its state is
/// older than its log.
pub(crate) fn consistency(replica: &Replica, wanted: ReadConsistency) -> ReadConsistency {
    if is_only_voter(replica) { ReadConsistency::Linearizable } else { wanted }
}

pub(crate) fn view(replica: &Replica, heard: &Heard, now: Time) -> View {
    let status = replica.status();
    let active = heard.lately(now).chain([status.id]).collect();
    View {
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
