//! Multi-member tests: acknowledged writes survive leader failures, and reads are consistent on
//! every member.

use std::time::Duration;

use synod_base::{LeaseId, MemberId};
use synod_keyspace::{Command, KeyRange, RangeRequest};
use synod_replica::{
    DiskLane, Error, MachineResponse, Membership, MembershipChange, ReadConsistency, ReplicaInput,
};

use crate::cluster::{ReplicaCluster, cluster_options, member};
use crate::fixture::{SYNOD, put};

#[test]
fn replicates_writes_to_every_member() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    for n in 0..20 {
        cluster.apply(put(&format!("k{n}"), &n.to_string()));
    }
    cluster.converge();
    for id in cluster.live_members() {
        assert_eq!(cluster.value(id, "k7").as_deref(), Some("7"));
    }
}

#[test]
fn writes_survive_leader_crashes() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    for round in 0..6 {
        cluster.apply(put("k", &round.to_string()));
        let leader = cluster.elect();
        cluster.crash(leader);
        let new_leader = cluster.elect();
        assert_ne!(new_leader, leader);
        assert_eq!(cluster.value(new_leader, "k"), Some(round.to_string()));
        cluster.start(leader).expect("intact");
        cluster.converge();
    }
}

#[test]
fn writes_survive_full_cluster_restart() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    for n in 0..30 {
        cluster.apply(put(&n.to_string(), "x"));
    }
    for id in cluster.live_members() {
        cluster.crash(id);
    }
    for number in 1..=3 {
        cluster.start(member(number)).expect("intact");
    }
    cluster.elect();
    cluster.converge();
    assert_eq!(cluster.value(member(2), "29").as_deref(), Some("x"));
}

#[test]
fn follower_reads_latest_write() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    for n in 0..20 {
        cluster.apply(put("k", &n.to_string()));
        for id in cluster.live_members().into_iter().filter(|id| *id != leader) {
            assert_eq!(cluster.value(id, "k"), Some(n.to_string()), "on {id}");
        }
    }
}

#[test]
fn isolated_member_serves_only_serializable_reads() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "old"));
    cluster.converge();
    let leader = cluster.elect();
    cluster.isolate(leader);
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| id != leader));
    cluster.apply(put("k", "new"));
    let read = cluster.read_value(leader, "k", ReadConsistency::Linearizable);
    assert_eq!(read, Err(Error::NotLeader { leader: None }), "the read times out without a leader");
    let read = cluster.read_value(leader, "k", ReadConsistency::Serializable);
    assert_eq!(read, Ok(Some("old".into())));
    cluster.heal();
    cluster.converge();
    assert_eq!(cluster.value(leader, "k").as_deref(), Some("new"));
}

/// Guards against etcd bug E13 (etcd #20418): a restarted member served reads from its stale state.
#[test]
fn restarted_member_serves_no_stale_read() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "old"));
    cluster.converge();
    let leader = cluster.elect();
    let other = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    cluster.crash(other);
    cluster.apply(put("k", "new"));
    cluster.start(other).expect("intact");
    assert_eq!(cluster.replica(other).status().leader, None);
    assert_eq!(cluster.value(other, "k").as_deref(), Some("new"));
}

#[test]
fn every_member_reads_its_own_writes() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.elect();
    for n in 0..30 {
        let id = member(1 + n % 3);
        let token = cluster.propose(id, put("k", &n.to_string()));
        assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Applied(_))));
        let seen = cluster.read_value(id, "k", ReadConsistency::Serializable);
        assert_eq!(seen, Ok(Some(n.to_string())));
    }
}

#[test]
fn follower_redirects_lease_requests() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    cluster.converge();
    let follower = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    let token = cluster.token();
    cluster.enqueue(follower, ReplicaInput::LeaseStatus { token, lease: LeaseId::new(1) });
    assert_eq!(cluster.wait_for_response(token), Err(Error::NotLeader { leader: Some(leader) }));
}

/// Guards against etcd bug E13 (etcd #20418 and #21378): a leader that had been paused used old
/// follower replies to confirm later reads, and returned stale data.
#[test]
fn paused_leader_serves_no_stale_read() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "old"));
    let leader = cluster.elect();
    cluster.converge();
    let start_read = |cluster: &mut ReplicaCluster| {
        let token = cluster.token();
        let request = RangeRequest::new(SYNOD, KeyRange::key("k"));
        let consistency = ReadConsistency::Linearizable;
        cluster.enqueue(leader, ReplicaInput::Read { token, request, consistency });
        token
    };
    let early = start_read(&mut cluster);
    cluster.round();
    cluster.paused.insert(leader);
    // The followers confirm the early read. These are their last replies before the partition.
    cluster.round();
    cluster.isolate(leader);
    cluster.apply(put("k", "new"));
    let late = start_read(&mut cluster);
    cluster.paused.clear();
    cluster.run_for(Duration::from_millis(100));
    cluster.heal();
    let value = |response: Result<MachineResponse, Error>| match response {
        Ok(MachineResponse::Range(range)) => range.kvs[0].value.to_text_lossy(),
        other => panic!("unexpected response to a read: {other:?}"),
    };
    assert_eq!(value(cluster.wait_for_response(late)), "new");
    // A read that started before the write may return either value.
    assert!(["old", "new"].contains(&&*value(cluster.wait_for_response(early))));
}

/// Returns the number of writes to each key.
fn versions(cluster: &ReplicaCluster, id: MemberId) -> Vec<u64> {
    let request = RangeRequest::new(SYNOD, KeyRange::all());
    let found = cluster.replica(id).keyspaces().range(&request).expect("readable");
    found.kvs.iter().map(|kv| kv.version).collect()
}

#[test]
fn follower_requests_survive_leader_crash() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let mut writes = Vec::new();
    for round in 0..4 {
        let leader = cluster.elect();
        let others: Vec<_> =
            cluster.live_members().into_iter().filter(|id| *id != leader).collect();
        let mut reads = Vec::new();
        for n in 0..20 {
            let id = others[n % 2];
            writes.push(cluster.propose(id, put(&format!("{round}.{n}"), "x")));
            let token = cluster.token();
            let request = RangeRequest::new(SYNOD, KeyRange::all());
            let consistency = ReadConsistency::Linearizable;
            cluster.enqueue(id, ReplicaInput::Read { token, request, consistency });
            reads.push(token);
            if n % 4 == round {
                cluster.round();
            }
            if n == 10 {
                cluster.crash(leader);
            }
        }
        for token in reads {
            assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Range(_))));
        }
        cluster.elect();
        cluster.start(leader).expect("intact");
    }
    for token in writes {
        assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Applied(_))));
    }
    cluster.converge();
    assert_eq!(versions(&cluster, member(1)), [1; 80], "each write is applied once");
}

#[test]
fn deposed_leader_retries_proposals_on_new_leader() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    cluster.isolate(leader);
    let pending: Vec<_> =
        (0..5).map(|n| cluster.propose(leader, put(&n.to_string(), "x"))).collect();
    cluster.round();
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| id != leader));
    cluster.apply(put("k", "1"));
    assert!(
        pending.iter().all(|token| !cluster.replies.contains_key(token)),
        "the outcomes are not known yet"
    );
    cluster.heal();
    for token in pending {
        assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Applied(_))));
    }
    cluster.converge();
    assert_eq!(versions(&cluster, leader), [1; 6]);
}

#[test]
fn timeout_distinguishes_unknown_from_failed() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    cluster.converge();
    cluster.isolate(leader);
    let appended = cluster.propose(leader, put("appended", "x"));
    cluster.run_until(|cluster| cluster.replica(leader).status().leader.is_none());
    let waiting = cluster.propose(leader, put("waiting", "x"));
    assert!(matches!(cluster.wait_for_response(appended), Err(Error::Unknown { .. })));
    assert_eq!(cluster.wait_for_response(waiting), Err(Error::NotLeader { leader: None }));
    cluster.heal();
    cluster.converge();
    assert_eq!(cluster.value(leader, "waiting"), None);
}

#[test]
fn concurrent_proposals_share_a_batch() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    cluster.converge();
    let tokens: Vec<_> =
        (0..50).map(|n| cluster.propose(leader, put("k", &n.to_string()))).collect();
    let mut jobs = 0;
    while !tokens.iter().all(|token| cluster.replies.contains_key(token)) {
        jobs += usize::from(cluster.disk_step(leader));
        cluster.round();
    }
    assert!(jobs <= 3, "{jobs} batches");
}

/// Guards against etcd bug E14 (etcd #17132): a lease's remaining time depended on the number of
/// past elections.
#[test]
fn new_leader_resets_lease_ttl() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let lease = LeaseId::new(7);
    cluster.apply(Command::LeaseGrant { id: lease, ttl: Duration::from_secs(20) });
    let leader = cluster.elect();
    cluster.run_for(Duration::from_secs(15));
    let token = cluster.token();
    cluster.enqueue(leader, ReplicaInput::LeaseStatus { token, lease });
    let Ok(MachineResponse::Lease(status)) = cluster.wait_for_response(token) else {
        panic!("expected a live lease")
    };
    assert!(status.remaining <= Duration::from_secs(5), "{status:?}");
    cluster.crash(leader);
    let new_leader = cluster.elect();
    let token = cluster.token();
    cluster.enqueue(new_leader, ReplicaInput::LeaseStatus { token, lease });
    let Ok(MachineResponse::Lease(status)) = cluster.wait_for_response(token) else {
        panic!("expected a live lease")
    };
    assert!(status.remaining > Duration::from_secs(15), "{status:?}");
    let token = cluster.token();
    cluster.enqueue(new_leader, ReplicaInput::LeaseKeepAlive { token, lease });
    assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Lease(_))));
    cluster.run_for(Duration::from_secs(21));
    cluster.converge();
    assert_eq!(cluster.replica(new_leader).keyspaces().lease(lease), None);
}

/// Guards against etcd bug E14 (etcd #15247 and #16822): a leader that had been paused expired
/// leases by its own clock, although clients had renewed them with the next leader.
#[test]
fn paused_leader_does_not_expire_renewed_lease() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let lease = LeaseId::new(7);
    cluster.apply(Command::LeaseGrant { id: lease, ttl: Duration::from_secs(20) });
    let leader = cluster.elect();
    cluster.paused.insert(leader);
    cluster.isolate(leader);
    let new_leader = cluster.elect();
    cluster.run_for(Duration::from_secs(15));
    let token = cluster.token();
    cluster.enqueue(new_leader, ReplicaInput::LeaseKeepAlive { token, lease });
    assert!(matches!(cluster.wait_for_response(token), Ok(MachineResponse::Lease(_))));
    cluster.run_for(Duration::from_secs(10));
    // The old leader's lease timer fires before it learns of the new leader.
    cluster.enqueue(leader, ReplicaInput::Timeout);
    cluster.paused.clear();
    cluster.round();
    cluster.heal();
    cluster.run_for(Duration::from_secs(2));
    cluster.converge();
    assert!(cluster.replica(leader).keyspaces().lease(lease).is_some());
    cluster.run_for(Duration::from_secs(10));
    cluster.converge();
    assert_eq!(
        cluster.replica(leader).keyspaces().lease(lease),
        None,
        "the lease expires after its renewed TTL"
    );
}

#[test]
fn isolated_leader_rejects_lease_renewal() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let lease = LeaseId::new(7);
    cluster.apply(Command::LeaseGrant { id: lease, ttl: Duration::from_secs(20) });
    let leader = cluster.elect();
    cluster.isolate(leader);
    let token = cluster.token();
    cluster.enqueue(leader, ReplicaInput::LeaseKeepAlive { token, lease });
    assert!(matches!(cluster.wait_for_response(token), Err(Error::NotLeader { .. })));
}

/// Guards against etcd bug E17 (etcd #19557, #20793 and #20995): the membership was kept in two
/// places, and a promotion or a removal reached one of them only.
#[test]
fn adds_promotes_and_removes_members() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    for n in 0..10 {
        cluster.apply(put(&n.to_string(), "x"));
    }
    let leader = cluster.elect();
    let new_member = member(4);
    cluster.add(new_member, &Membership::default());
    let changed = Ok(MachineResponse::MembershipChanged);
    assert_eq!(
        cluster.change_membership(leader, MembershipChange::AddLearner(new_member)),
        changed
    );
    cluster.converge();
    assert_eq!(cluster.value(new_member, "9").as_deref(), Some("x"));
    assert_eq!(cluster.change_membership(leader, MembershipChange::Promote(new_member)), changed);
    assert!(matches!(
        cluster.change_membership(leader, MembershipChange::Promote(new_member)),
        Err(Error::ChangeRejected(_))
    ));
    let removed_member = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader && *id != new_member)
        .expect("cluster has another follower");
    assert_eq!(
        cluster.change_membership(leader, MembershipChange::Remove(removed_member)),
        changed
    );
    cluster.crash(removed_member);
    let voters = cluster.replica(leader).raft().membership().voters().to_vec();
    assert!(voters.contains(&new_member) && !voters.contains(&removed_member), "{voters:?}");
    // With the leader down, the quorum needs the new member.
    cluster.crash(leader);
    cluster.apply(put("after", "x"));
    cluster.crash(new_member);
    cluster.start(new_member).expect("intact");
    cluster.converge();
    assert_eq!(cluster.replica(new_member).raft().membership().voters(), voters);
}

#[test]
fn transfers_leadership() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "1"));
    let leader = cluster.elect();
    let to = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    let token = cluster.token();
    cluster.enqueue(leader, ReplicaInput::TransferLeadership { token, to: Some(to) });
    assert_eq!(cluster.wait_for_response(token), Ok(MachineResponse::LeadershipTransferred { to }));
    cluster.run_until(|cluster| cluster.leader() == Some(to));
    cluster.apply(put("k", "2"));
    cluster.converge();

    let crashed =
        cluster.live_members().into_iter().find(|id| *id != to).expect("cluster has a follower");
    cluster.crash(crashed);
    let token = cluster.token();
    cluster.enqueue(to, ReplicaInput::TransferLeadership { token, to: Some(crashed) });
    assert_eq!(cluster.wait_for_response(token), Err(Error::TransferTimedOut));
    cluster.apply(put("k", "3"));
}

#[test]
fn halt_fails_pending_requests() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "1"));
    let leader = cluster.elect();
    cluster.isolate(leader);
    let write = cluster.propose(leader, put("k", "2"));
    let change = cluster.token();
    cluster.enqueue(
        leader,
        ReplicaInput::ChangeMembership { token: change, change: MembershipChange::Remove(leader) },
    );
    let lease = cluster.token();
    cluster.enqueue(leader, ReplicaInput::LeaseStatus { token: lease, lease: LeaseId::new(1) });
    cluster.round();
    cluster.enqueue(leader, ReplicaInput::DiskFailed { reason: "the disk is gone".into() });
    assert!(matches!(cluster.wait_for_response(write), Err(Error::Unknown { .. })));
    assert!(matches!(cluster.wait_for_response(change), Err(Error::Unknown { .. })));
    assert!(matches!(cluster.wait_for_response(lease), Err(Error::Stopped { .. })));
    assert!(cluster.node(leader).halted.is_some());
}

#[test]
fn removed_member_leads_until_removal_commits() {
    let mut cluster = ReplicaCluster::new(1, cluster_options());
    cluster.apply(put("k", "1"));
    let leader = cluster.elect();
    let voters = vec![member(2), member(3)];
    voters.iter().for_each(|id| cluster.add(*id, &Membership::default()));
    let token = cluster.token();
    let change = MembershipChange::Replace { voters: voters.clone() };
    cluster.enqueue(leader, ReplicaInput::ChangeMembership { token, change });
    cluster.run_until(|cluster| {
        cluster.replica(leader).raft().membership().voters() == voters
            && !cluster.replica(leader).raft().membership().is_joint()
    });
    // Only the leader persists the final membership.
    cluster.finish_lane(leader, DiskLane::Log);
    for id in cluster.live_members() {
        cluster.crash(id);
    }
    for id in [leader, voters[0], voters[1]] {
        cluster.start(id).expect("intact");
        assert_eq!(cluster.replica(id).raft().membership().is_joint(), id != leader);
    }
    // The others' joint membership needs the old leader's vote, and it rejects their shorter logs.
    // So the old leader must be elected once more and commit its own removal.
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| voters.contains(&id)));
    cluster.crash(leader);
    cluster.apply(put("k", "2"));
}

#[test]
fn syncs_recovered_log_before_sending() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "1"));
    cluster.converge();
    let leader = cluster.elect();
    let mut others = cluster.live_members().into_iter().filter(|id| *id != leader);
    let (restarted, isolated) = (
        others.next().expect("cluster has two followers"),
        others.next().expect("cluster has two followers"),
    );
    cluster.isolate(isolated);
    cluster.crash_keeping(restarted, || true);
    cluster.stalled_disks.insert(restarted);
    cluster.start(restarted).expect("intact");
    // Heartbeats need no new write, but the only reachable follower must not reply before its first
    // sync.
    let token = cluster.token();
    let request = RangeRequest::new(SYNOD, KeyRange::key("k"));
    let consistency = ReadConsistency::Linearizable;
    cluster.enqueue(leader, ReplicaInput::Read { token, request, consistency });
    cluster.run_for(Duration::from_millis(500));
    assert!(!cluster.replies.contains_key(&token), "no follower can confirm the read yet");
    cluster.stalled_disks.clear();
    cluster.run_for(Duration::from_millis(300));
    assert!(
        matches!(cluster.replies.get(&token), Some(Ok(MachineResponse::Range(_)))),
        "the read completes after the sync"
    );
}
