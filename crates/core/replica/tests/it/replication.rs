//! Several members: what was acknowledged survives its leader, and every member tells the truth.

use std::time::Duration;

use synod_base::{LeaseId, MemberId};
use synod_keyspace::{Command, KeyRange, RangeRequest};
use synod_replica::{
    DiskLane, Error, Input, MachineResponse, Membership, MembershipChange, ReadConsistency,
};

use crate::cluster::{Cluster, group, member};
use crate::world::{SYNOD, put};

#[test]
fn a_write_reaches_every_member() {
    let mut cluster = Cluster::new(3, group());
    for n in 0..20 {
        cluster.apply(put(&format!("k{n}"), &n.to_string()));
    }
    cluster.converge();
    for id in cluster.up() {
        assert_eq!(cluster.value(id, "k7").as_deref(), Some("7"));
    }
}

#[test]
fn acknowledged_writes_survive_their_leader_and_it_comes_back() {
    let mut cluster = Cluster::new(3, group());
    for round in 0..6 {
        cluster.apply(put("k", &round.to_string()));
        let leader = cluster.elect();
        cluster.crash(leader);
        let next = cluster.elect();
        assert_ne!(next, leader);
        assert_eq!(cluster.value(next, "k"), Some(round.to_string()));
        cluster.start(leader).expect("intact");
        cluster.converge();
    }
}

#[test]
fn a_restart_of_all_members_keeps_everything() {
    let mut cluster = Cluster::new(3, group());
    for n in 0..30 {
        cluster.apply(put(&n.to_string(), "x"));
    }
    for id in cluster.up() {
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
fn a_follower_reads_what_was_just_acknowledged() {
    let mut cluster = Cluster::new(3, group());
    let leader = cluster.elect();
    for n in 0..20 {
        cluster.apply(put("k", &n.to_string()));
        for id in cluster.up().into_iter().filter(|id| *id != leader) {
            assert_eq!(cluster.value(id, "k"), Some(n.to_string()), "on {id}");
        }
    }
}

#[test]
fn a_member_cut_off_answers_no_linearizable_read_but_says_what_it_has() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "old"));
    cluster.converge();
    let leader = cluster.elect();
    cluster.cut(leader);
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| id != leader));
    cluster.apply(put("k", "new"));
    let read = cluster.ask_value(leader, "k", ReadConsistency::Linearizable);
    assert_eq!(read, Err(Error::NotLeader { leader: None }), "it has waited for one");
    let read = cluster.ask_value(leader, "k", ReadConsistency::Serializable);
    assert_eq!(read, Ok(Some("old".into())));
    cluster.heal();
    cluster.converge();
    assert_eq!(cluster.value(leader, "k").as_deref(), Some("new"));
}

/// E13, etcd #20418: a member that came back answered from what it had known before.
#[test]
fn a_restarted_member_does_not_take_its_own_log_for_the_newest() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "old"));
    cluster.converge();
    let leader = cluster.elect();
    let other = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.crash(other);
    cluster.apply(put("k", "new"));
    cluster.start(other).expect("intact");
    assert_eq!(cluster.replica(other).status().leader, None);
    assert_eq!(cluster.value(other, "k").as_deref(), Some("new"));
}

#[test]
fn every_member_takes_writes_and_shows_them_at_once() {
    let mut cluster = Cluster::new(3, group());
    cluster.elect();
    for n in 0..30 {
        let id = member(1 + n % 3);
        let token = cluster.propose(id, put("k", &n.to_string()));
        assert!(matches!(cluster.answer(token), Ok(MachineResponse::Applied(_))));
        let seen = cluster.ask_value(id, "k", ReadConsistency::Serializable);
        assert_eq!(seen, Ok(Some(n.to_string())));
    }
}

#[test]
fn a_follower_names_the_leader_to_who_asks_for_a_lease() {
    let mut cluster = Cluster::new(3, group());
    let leader = cluster.elect();
    cluster.converge();
    let follower = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    let token = cluster.token();
    cluster.give(follower, Input::LeaseStatus { token, lease: LeaseId::new(1) });
    assert_eq!(cluster.answer(token), Err(Error::NotLeader { leader: Some(leader) }));
}

/// E13, etcd #20418 and #21378: a leader that had been paused took what its followers had said before
/// for a confirmation of reads that came later, and answered from the past.
#[test]
fn a_leader_that_was_paused_answers_no_read_from_the_past() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "old"));
    let leader = cluster.elect();
    cluster.converge();
    let ask = |cluster: &mut Cluster| {
        let token = cluster.token();
        let request = RangeRequest::new(SYNOD, KeyRange::key("k"));
        let consistency = ReadConsistency::Linearizable;
        cluster.give(leader, Input::Read { token, request, consistency });
        token
    };
    let early = ask(&mut cluster);
    cluster.round();
    cluster.paused.insert(leader);
    // The followers confirm the early read. It is the last that the leader will hear of them.
    cluster.round();
    cluster.cut(leader);
    cluster.apply(put("k", "new"));
    let late = ask(&mut cluster);
    cluster.paused.clear();
    cluster.run_for(Duration::from_millis(100));
    cluster.heal();
    let value = |answer: Result<MachineResponse, Error>| match answer {
        Ok(MachineResponse::Range(range)) => range.kvs[0].value.to_text_lossy(),
        other => panic!("a read answered with {other:?}"),
    };
    assert_eq!(value(cluster.answer(late)), "new");
    // Whoever asked before the write may see either.
    assert!(["old", "new"].contains(&&*value(cluster.answer(early))));
}

/// How often each key was written.
fn versions(cluster: &Cluster, id: MemberId) -> Vec<u64> {
    let request = RangeRequest::new(SYNOD, KeyRange::all());
    let found = cluster.replica(id).keyspaces().range(&request).expect("readable");
    found.kvs.iter().map(|kv| kv.version).collect()
}

#[test]
fn a_crash_of_the_leader_is_a_pause_for_clients_of_the_others() {
    let mut cluster = Cluster::new(3, group());
    let mut writes = Vec::new();
    for round in 0..4 {
        let leader = cluster.elect();
        let others: Vec<_> = cluster.up().into_iter().filter(|id| *id != leader).collect();
        let mut reads = Vec::new();
        for n in 0..20 {
            let id = others[n % 2];
            writes.push(cluster.propose(id, put(&format!("{round}.{n}"), "x")));
            let token = cluster.token();
            let request = RangeRequest::new(SYNOD, KeyRange::all());
            let consistency = ReadConsistency::Linearizable;
            cluster.give(id, Input::Read { token, request, consistency });
            reads.push(token);
            if n % 4 == round {
                cluster.round();
            }
            if n == 10 {
                cluster.crash(leader);
            }
        }
        for token in reads {
            assert!(matches!(cluster.answer(token), Ok(MachineResponse::Range(_))));
        }
        cluster.elect();
        cluster.start(leader).expect("intact");
    }
    for token in writes {
        assert!(matches!(cluster.answer(token), Ok(MachineResponse::Applied(_))));
    }
    cluster.converge();
    assert_eq!(versions(&cluster, member(1)), [1; 80], "each is done once");
}

#[test]
fn what_a_deposed_leader_could_not_do_the_next_one_does() {
    let mut cluster = Cluster::new(3, group());
    let leader = cluster.elect();
    cluster.cut(leader);
    let left: Vec<_> = (0..5).map(|n| cluster.propose(leader, put(&n.to_string(), "x"))).collect();
    cluster.round();
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| id != leader));
    cluster.apply(put("k", "1"));
    assert!(left.iter().all(|token| !cluster.replies.contains_key(token)), "nobody knows yet");
    cluster.heal();
    for token in left {
        assert!(matches!(cluster.answer(token), Ok(MachineResponse::Applied(_))));
    }
    cluster.converge();
    assert_eq!(versions(&cluster, leader), [1; 6]);
}

#[test]
fn who_waits_in_vain_is_told_whether_it_was_done() {
    let mut cluster = Cluster::new(3, group());
    let leader = cluster.elect();
    cluster.converge();
    cluster.cut(leader);
    let appended = cluster.propose(leader, put("appended", "x"));
    cluster.run_until(|cluster| cluster.replica(leader).status().leader.is_none());
    let waiting = cluster.propose(leader, put("waiting", "x"));
    assert!(matches!(cluster.answer(appended), Err(Error::Unknown { .. })));
    assert_eq!(cluster.answer(waiting), Err(Error::NotLeader { leader: None }));
    cluster.heal();
    cluster.converge();
    assert_eq!(cluster.value(leader, "waiting"), None);
}

#[test]
fn proposals_taken_together_share_a_batch() {
    let mut cluster = Cluster::new(3, group());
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

/// E14, etcd #17132: how much time a lease had again depended on how many elections there had been.
#[test]
fn leases_run_where_the_leader_is_and_begin_anew_under_the_next() {
    let mut cluster = Cluster::new(3, group());
    let lease = LeaseId::new(7);
    cluster.apply(Command::LeaseGrant { id: lease, ttl: Duration::from_secs(20) });
    let leader = cluster.elect();
    cluster.run_for(Duration::from_secs(15));
    let token = cluster.token();
    cluster.give(leader, Input::LeaseStatus { token, lease });
    let Ok(MachineResponse::Lease(status)) = cluster.answer(token) else { panic!("it lives") };
    assert!(status.remaining <= Duration::from_secs(5), "{status:?}");
    cluster.crash(leader);
    let next = cluster.elect();
    let token = cluster.token();
    cluster.give(next, Input::LeaseStatus { token, lease });
    let Ok(MachineResponse::Lease(status)) = cluster.answer(token) else { panic!("it lives") };
    assert!(status.remaining > Duration::from_secs(15), "{status:?}");
    let token = cluster.token();
    cluster.give(next, Input::LeaseKeepAlive { token, lease });
    assert!(matches!(cluster.answer(token), Ok(MachineResponse::Lease(_))));
    cluster.run_for(Duration::from_secs(21));
    cluster.converge();
    assert_eq!(cluster.replica(next).keyspaces().lease(lease), None);
}

/// E14, etcd #15247 and #16822: a leader that had been paused ended leases by its own clock, though
/// clients had renewed them with the next leader.
#[test]
fn a_leader_that_was_paused_ends_no_lease_that_the_next_one_renewed() {
    let mut cluster = Cluster::new(3, group());
    let lease = LeaseId::new(7);
    cluster.apply(Command::LeaseGrant { id: lease, ttl: Duration::from_secs(20) });
    let leader = cluster.elect();
    cluster.paused.insert(leader);
    cluster.cut(leader);
    let next = cluster.elect();
    cluster.run_for(Duration::from_secs(15));
    let token = cluster.token();
    cluster.give(next, Input::LeaseKeepAlive { token, lease });
    assert!(matches!(cluster.answer(token), Ok(MachineResponse::Lease(_))));
    cluster.run_for(Duration::from_secs(10));
    // First it finds that the lease ran out long ago, and only then that others went on.
    cluster.give(leader, Input::Timeout);
    cluster.paused.clear();
    cluster.round();
    cluster.heal();
    cluster.run_for(Duration::from_secs(2));
    cluster.converge();
    assert!(cluster.replica(leader).keyspaces().lease(lease).is_some());
    cluster.run_for(Duration::from_secs(10));
    cluster.converge();
    assert_eq!(cluster.replica(leader).keyspaces().lease(lease), None, "in its own time it ends");
}

#[test]
fn a_leader_that_is_cut_off_renews_no_lease() {
    let mut cluster = Cluster::new(3, group());
    let lease = LeaseId::new(7);
    cluster.apply(Command::LeaseGrant { id: lease, ttl: Duration::from_secs(20) });
    let leader = cluster.elect();
    cluster.cut(leader);
    let token = cluster.token();
    cluster.give(leader, Input::LeaseKeepAlive { token, lease });
    assert!(matches!(cluster.answer(token), Err(Error::NotLeader { .. })));
}

/// E17, etcd #19557, #20793 and #20995: the membership was kept in two places, and a promotion or a
/// removal reached one of them only.
#[test]
fn a_member_is_added_promoted_and_takes_the_place_of_another() {
    let mut cluster = Cluster::new(3, group());
    for n in 0..10 {
        cluster.apply(put(&n.to_string(), "x"));
    }
    let leader = cluster.elect();
    let new = member(4);
    cluster.add(new, &Membership::default());
    let changed = Ok(MachineResponse::MembershipChanged);
    assert_eq!(cluster.change(leader, MembershipChange::AddLearner(new)), changed);
    cluster.converge();
    assert_eq!(cluster.value(new, "9").as_deref(), Some("x"));
    assert_eq!(cluster.change(leader, MembershipChange::Promote(new)), changed);
    assert!(matches!(
        cluster.change(leader, MembershipChange::Promote(new)),
        Err(Error::ChangeRejected(_))
    ));
    let old = cluster.up().into_iter().find(|id| *id != leader && *id != new).expect("four");
    assert_eq!(cluster.change(leader, MembershipChange::Remove(old)), changed);
    cluster.crash(old);
    let voters = cluster.replica(leader).raft().membership().voters().to_vec();
    assert!(voters.contains(&new) && !voters.contains(&old), "{voters:?}");
    // The new member counts: with another one gone, nothing goes without it.
    cluster.crash(leader);
    cluster.apply(put("after", "x"));
    cluster.crash(new);
    cluster.start(new).expect("intact");
    cluster.converge();
    assert_eq!(cluster.replica(new).raft().membership().voters(), voters);
}

#[test]
fn leadership_is_handed_over() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "1"));
    let leader = cluster.elect();
    let to = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    let token = cluster.token();
    cluster.give(leader, Input::TransferLeadership { token, to: Some(to) });
    assert_eq!(cluster.answer(token), Ok(MachineResponse::LeadershipTransferred { to }));
    cluster.run_until(|cluster| cluster.leader() == Some(to));
    cluster.apply(put("k", "2"));
    cluster.converge();

    let gone = cluster.up().into_iter().find(|id| *id != to).expect("there are three");
    cluster.crash(gone);
    let token = cluster.token();
    cluster.give(to, Input::TransferLeadership { token, to: Some(gone) });
    assert_eq!(cluster.answer(token), Err(Error::TransferTimedOut));
    cluster.apply(put("k", "3"));
}

#[test]
fn a_halt_tells_everyone_who_waits() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "1"));
    let leader = cluster.elect();
    cluster.cut(leader);
    let write = cluster.propose(leader, put("k", "2"));
    let change = cluster.token();
    cluster.give(
        leader,
        Input::ChangeMembership { token: change, change: MembershipChange::Remove(leader) },
    );
    let lease = cluster.token();
    cluster.give(leader, Input::LeaseStatus { token: lease, lease: LeaseId::new(1) });
    cluster.round();
    cluster.give(leader, Input::DiskFailed { reason: "the disk is gone".into() });
    assert!(matches!(cluster.answer(write), Err(Error::Unknown { .. })));
    assert!(matches!(cluster.answer(change), Err(Error::Unknown { .. })));
    assert!(matches!(cluster.answer(lease), Err(Error::Stopped { .. })));
    assert!(cluster.node(leader).halted.is_some());
}

#[test]
fn a_member_on_its_way_out_leads_while_it_alone_has_the_entry_that_removes_it() {
    let mut cluster = Cluster::new(1, group());
    cluster.apply(put("k", "1"));
    let leader = cluster.elect();
    let voters = vec![member(2), member(3)];
    voters.iter().for_each(|id| cluster.add(*id, &Membership::default()));
    let token = cluster.token();
    let change = MembershipChange::Replace { voters: voters.clone() };
    cluster.give(leader, Input::ChangeMembership { token, change });
    cluster.run_until(|cluster| {
        cluster.replica(leader).raft().membership().voters() == voters
            && !cluster.replica(leader).raft().membership().is_joint()
    });
    // Only its disk gets to keep the entry.
    cluster.finish_lane(leader, DiskLane::Log);
    for id in cluster.up() {
        cluster.crash(id);
    }
    for id in [leader, voters[0], voters[1]] {
        cluster.start(id).expect("intact");
        assert_eq!(cluster.replica(id).raft().membership().is_joint(), id != leader);
    }
    // The others' joint membership asks for its vote, and it votes for nobody with less.
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| voters.contains(&id)));
    cluster.crash(leader);
    cluster.apply(put("k", "2"));
}

#[test]
fn what_a_killed_process_left_is_synced_before_anybody_is_told() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "1"));
    cluster.converge();
    let leader = cluster.elect();
    let mut others = cluster.up().into_iter().filter(|id| *id != leader);
    let (witness, away) = (others.next().expect("of three"), others.next().expect("of three"));
    cluster.cut(away);
    cluster.crash_keeping(witness, || true);
    cluster.stalled.insert(witness);
    cluster.start(witness).expect("intact");
    // Heartbeats need nothing new from the disk; yet the only other voter must not answer them.
    let token = cluster.token();
    let request = RangeRequest::new(SYNOD, KeyRange::key("k"));
    let consistency = ReadConsistency::Linearizable;
    cluster.give(leader, Input::Read { token, request, consistency });
    cluster.run_for(Duration::from_millis(500));
    assert!(!cluster.replies.contains_key(&token), "a read that nobody could confirm");
    cluster.stalled.clear();
    cluster.run_for(Duration::from_millis(300));
    assert!(
        matches!(cluster.replies.get(&token), Some(Ok(MachineResponse::Range(_)))),
        "now it is"
    );
}
