//! Tests that a cluster of mixed releases never logs an entry that a member cannot decode.

use synod_base::Revision;
use synod_keyspace::{Command, Error as KeyspaceError};
use synod_replica::{Error, MachineResponse};

use crate::cluster::{ReplicaCluster, cluster_options, member};
use crate::fixture::{SYNOD, put};

const SKIP_PAST: Revision = Revision::new(1000);

fn level_2_command() -> Command {
    Command::SkipRevisions { keyspace: SYNOD, past: SKIP_PAST }
}

fn is_feature_level_error(response: &Result<MachineResponse, Error>) -> bool {
    matches!(
        response,
        Err(Error::Rejected(KeyspaceError::FeatureLevelTooLow { needed: 2, level: 1 }))
    )
}

#[test]
fn rejects_command_above_feature_level() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "v"));
    cluster.converge();
    let last = cluster.replica(member(1)).applied();
    for id in cluster.live_members() {
        let token = cluster.propose(id, level_2_command());
        let response = cluster.wait_for_response(token);
        assert!(is_feature_level_error(&response), "{response:?}");
        let message = response.expect_err("refused").to_string();
        assert!(message.contains("needs feature level 2, and the cluster has 1"), "{message}");
    }
    cluster.converge();
    assert_eq!(cluster.replica(member(1)).applied(), last, "no entry was appended");
}

/// The cluster may allow the command, but only an applied level change is known to precede it in
/// every log.
#[test]
fn lagging_member_uses_its_applied_level() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    cluster.converge();
    let lagging = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    cluster.isolate(lagging);
    cluster.apply(Command::RaiseFeatures { level: 2 });
    let token = cluster.propose(lagging, level_2_command());
    let response = cluster.wait_for_response(token);
    assert!(is_feature_level_error(&response), "{response:?}");
    cluster.heal();
    cluster.converge();
    let token = cluster.propose(lagging, level_2_command());
    assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Applied(_))));
}

#[test]
fn forwarded_command_stays_valid_after_leader_change() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(Command::RaiseFeatures { level: 2 });
    cluster.converge();
    let leader = cluster.elect();
    let other = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    cluster.isolate(leader);
    let token = cluster.propose(other, level_2_command());
    assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Applied(_))));
    assert_ne!(cluster.elect(), leader);
    cluster.heal();
    cluster.converge();
    for id in cluster.live_members() {
        let revision = cluster.replica(id).keyspaces().revision(SYNOD).expect("keyspace exists");
        assert!(revision > SKIP_PAST, "{revision} on {id}");
    }
}

/// A rolling upgrade under load.
#[test]
fn mixed_releases_work_until_level_is_raised() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.set_supported_level(1);
    for number in 1..=3 {
        cluster.crash(member(number));
        cluster.start(member(number)).expect("intact");
    }
    for number in 1..=3 {
        cluster.set_supported_level(2);
        cluster.crash(member(number));
        cluster.start(member(number)).expect("intact");
        cluster.elect();
        // Forwarding works from old members to new leaders, and the reverse.
        for id in cluster.live_members() {
            let token = cluster.propose(id, put("k", &format!("{id} in round {number}")));
            assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Applied(_))));
        }
        cluster.converge();
    }
    // A downgraded member halts when the level rises. It keeps its data and reports the level that
    // it needs.
    cluster.set_supported_level(1);
    cluster.crash(member(3));
    cluster.start(member(3)).expect("the level has not risen yet");
    let token = cluster.propose(member(3), Command::RaiseFeatures { level: 2 });
    let response = cluster.wait_for_response(token);
    assert!(matches!(response, Err(Error::Unknown { .. })), "{response:?}");
    let reason = cluster.node(member(3)).halted.clone().expect("member has halted");
    assert!(reason.contains("has feature level 2, and this release understands 1"), "{reason}");
    cluster.set_supported_level(2);
    cluster.crash(member(3));
    cluster.start(member(3)).expect("intact");
    cluster.apply(level_2_command());
    cluster.converge();
}
