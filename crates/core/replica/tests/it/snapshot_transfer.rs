//! Tests that a follower that needs compacted entries gets a snapshot, despite failures during the
//! transfer.

use std::time::Duration;

use synod_base::{MemberId, Revision};
use synod_keyspace::{Command, HistoryBudget, KeyRange};
use synod_replica::{
    DiskLane, Error, MachineResponse, Membership, MembershipChange, ReplicaInput, ReplicaOptions,
    WatchId,
};
use synod_wal::FileName;

use crate::cluster::{ReplicaCluster, cluster_options, member};
use crate::fixture::{SYNOD, put};

/// Returns a cluster, its leader, and an isolated follower that needs a snapshot to catch up.
fn cluster_with_lagging_follower() -> (ReplicaCluster, MemberId, MemberId) {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("before", "x"));
    cluster.converge();
    let leader = cluster.elect();
    let lagging = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    cluster.isolate(lagging);
    for n in 0..60 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("value {n}")));
    }
    cluster.snapshot(leader);
    for n in 0..5 {
        cluster.apply(put("after", &n.to_string()));
    }
    assert!(cluster.replica(leader).status().first_retained > cluster.replica(lagging).applied());
    (cluster, leader, lagging)
}

#[test]
fn lagging_follower_catches_up_from_snapshot() {
    let (mut cluster, leader, lagging) = cluster_with_lagging_follower();
    assert_eq!(cluster.elect(), leader);
    cluster.heal();
    cluster.converge();
    assert_eq!(cluster.snapshots(lagging), cluster.snapshots(leader));
    let content = |cluster: &mut ReplicaCluster, id, file| cluster.node(id).disk.content(file);
    let file = cluster.snapshots(leader)[0];
    assert_eq!(content(&mut cluster, lagging, file), content(&mut cluster, leader, file));
    assert_eq!(cluster.value(lagging, "key-7").as_deref(), Some("value 47"));
    let files: Vec<FileName> = cluster.node(lagging).disk.files();
    assert!(files.iter().all(|file| !file.is_draft()), "{files:?}");

    // The follower restarts from the received snapshot.
    cluster.crash(lagging);
    cluster.start(lagging).expect("intact");
    assert!(cluster.replica(lagging).recovery_report().snapshot.get() > 60);
    cluster.converge();
}

#[test]
fn new_member_catches_up_from_snapshot() {
    let (mut cluster, leader, _) = cluster_with_lagging_follower();
    cluster.heal();
    let new_member = member(4);
    cluster.add(new_member, &Membership::default());
    let change = MembershipChange::AddLearner(new_member);
    assert_eq!(cluster.change_membership(leader, change), Ok(MachineResponse::MembershipChanged));
    cluster.converge();
    assert_eq!(cluster.value(new_member, "key-7").as_deref(), Some("value 47"));
    cluster.crash(new_member);
    cluster.start(new_member).expect("intact");
    cluster.converge();
    assert!(cluster.replica(new_member).raft().membership().learners().contains(&new_member));
}

/// Guards against etcd bug E4 (etcd #20650): concurrent work during a snapshot install corrupted
/// the data.
#[test]
fn survives_crash_after_any_disk_job() {
    for jobs_before_crash in 0.. {
        let (mut cluster, _, lagging) = cluster_with_lagging_follower();
        cluster.heal();
        let mut jobs = 0;
        let is_finished = |cluster: &ReplicaCluster| {
            cluster.snapshots(lagging).len() == 1
                && cluster.replica(lagging).applied().get() > 60
                && !cluster.has_jobs(lagging)
        };
        cluster.stalled_disks.insert(lagging);
        while jobs < jobs_before_crash && !is_finished(&cluster) {
            cluster.stalled_disks.clear();
            jobs += usize::from(cluster.disk_step(lagging));
            cluster.stalled_disks.insert(lagging);
            cluster.round();
        }
        let is_complete = is_finished(&cluster);
        cluster.stalled_disks.clear();
        cluster.crash(lagging);
        cluster.start(lagging).expect("a crash must not corrupt data");
        cluster.apply(put("again", &jobs_before_crash.to_string()));
        cluster.converge();
        assert_eq!(
            cluster.value(lagging, "key-7").as_deref(),
            Some("value 47"),
            "{jobs_before_crash} jobs"
        );
        if is_complete {
            assert!(jobs_before_crash > 5, "{jobs_before_crash} jobs");
            return;
        }
    }
}

#[test]
fn catches_up_after_leader_crashes_mid_transfer() {
    let (mut cluster, leader, lagging) = cluster_with_lagging_follower();
    cluster.heal();
    let is_receiving = |cluster: &ReplicaCluster| {
        cluster.files(lagging).iter().any(|file| matches!(file, FileName::SnapshotIncoming(_)))
    };
    cluster.run_until(is_receiving);
    cluster.crash(leader);
    cluster.apply(put("k", "new leader"));
    cluster.converge();
    assert_eq!(cluster.value(lagging, "k").as_deref(), Some("new leader"));
}

/// Guards against etcd bug E6 (etcd #15271): a member that had caught up from a snapshot resent old
/// events to its watchers.
#[test]
fn watch_resumes_after_snapshot_unless_compacted() {
    for compacted in [false, true] {
        let (mut cluster, leader, lagging) = cluster_with_lagging_follower();
        cluster.heal();
        cluster.converge();
        let watch = WatchId::new(1);
        let token = cluster.token();
        let open = ReplicaInput::WatchOpen {
            token,
            watch,
            keyspace: SYNOD,
            range: KeyRange::all(),
            from: None,
            credit: 1,
        };
        cluster.enqueue(lagging, open);
        let Ok(MachineResponse::WatchOpened { start }) = cluster.wait_for_response(token) else {
            panic!("failed to open the watch")
        };
        cluster.isolate(lagging);
        for n in 0..60 {
            cluster.apply(put(&format!("key-{}", n % 20), &n.to_string()));
        }
        let last = start.get() + 59;
        if compacted {
            let revision = Revision::new(last - 10);
            cluster.apply(Command::Compact { keyspace: SYNOD, revision });
            // Let the compacted history be freed before the snapshot.
            cluster.run_for(Duration::from_secs(1));
        }
        cluster.snapshot(leader);
        cluster.heal();
        cluster.converge();
        cluster.apply(put("key-0", "last"));
        cluster.converge();
        if compacted {
            let watch_error = cluster.watch_errors.get(&watch);
            let is_compacted = |error: &Error| {
                matches!(error, Error::Rejected(synod_keyspace::Error::Compacted { .. }))
            };
            assert!(watch_error.is_some_and(is_compacted), "{watch_error:?}");
            assert_eq!(cluster.watch_revisions.get(&watch), None);
        } else {
            let all: Vec<u64> = (start.get()..=last + 1).collect();
            assert_eq!(cluster.watch_revisions[&watch], all);
        }
    }
}

#[test]
fn idle_watch_resumes_at_last_applied_revision() {
    for missed in [0, 1] {
        let (mut cluster, leader, lagging) = cluster_with_lagging_follower();
        cluster.heal();
        cluster.converge();
        let (watch, token) = (WatchId::new(1), cluster.token());
        let (keyspace, range) = (SYNOD, KeyRange::key("quiet"));
        let open = ReplicaInput::WatchOpen { token, watch, keyspace, range, from: None, credit: 1 };
        cluster.enqueue(lagging, open);
        cluster.wait_for_response(token).expect("open watch");
        for n in 0..20 {
            cluster.apply(put("other", &n.to_string()));
        }
        cluster.converge();
        let seen = cluster.replica(lagging).keyspaces().revision(SYNOD).expect("keyspace exists");
        cluster.isolate(lagging);
        for n in 0..60 {
            cluster.apply(put("other", &n.to_string()));
        }
        let revision = Revision::new(seen.get() + 1 + missed);
        cluster.apply(Command::Compact { keyspace, revision });
        // Let the compacted history be freed before the snapshot.
        cluster.run_for(Duration::from_secs(1));
        cluster.snapshot(leader);
        cluster.heal();
        cluster.converge();
        cluster.apply(put("quiet", "now"));
        cluster.converge();
        assert!(
            cluster.replica(lagging).status().snapshot.index.get() > 80,
            "a snapshot was received"
        );
        assert_eq!(
            cluster.watch_errors.contains_key(&watch),
            missed > 0,
            "{missed} revisions missed"
        );
        assert_eq!(cluster.watch_revisions.contains_key(&watch), missed == 0);
    }
}

/// Guards against etcd bug E11 (etcd #18055): a second snapshot arrived while the first was being
/// written. The first file was treated as a leftover, and the member crashed.
#[test]
fn second_snapshot_supersedes_one_being_written() {
    for jobs_before_crash in 0.. {
        let (mut cluster, lagging) = cluster_with_two_unwritten_snapshots();
        // Run `jobs_before_crash` more disk jobs, then cut the power.
        cluster.stalled_disks.insert(lagging);
        for _ in 0..jobs_before_crash {
            cluster.stalled_disks.clear();
            cluster.disk_step(lagging);
            cluster.stalled_disks.insert(lagging);
            cluster.round();
        }
        let is_complete = !cluster.has_jobs(lagging);
        cluster.stalled_disks.clear();
        cluster.crash(lagging);
        cluster.start(lagging).expect("a crash must not corrupt data");
        cluster.converge();
        assert_eq!(
            cluster.value(lagging, "key-7").as_deref(),
            Some("later"),
            "{jobs_before_crash} jobs"
        );
        if is_complete {
            assert!(jobs_before_crash > 5, "{jobs_before_crash} jobs");
            return;
        }
    }
}

/// Returns a cluster and a follower that has received two snapshots from two leaders, and has
/// written neither.
fn cluster_with_two_unwritten_snapshots() -> (ReplicaCluster, MemberId) {
    let (mut cluster, leader, lagging) = cluster_with_lagging_follower();
    let mut others =
        cluster.live_members().into_iter().filter(|id| ![leader, lagging].contains(id));
    let new_leader = others.next().expect("cluster has a third member");
    cluster.snapshot(new_leader);
    cluster.stalled_snapshots.insert(lagging);
    cluster.heal();
    cluster.run_for(Duration::from_secs(2));
    let token = cluster.token();
    cluster.enqueue(leader, ReplicaInput::TransferLeadership { token, to: Some(new_leader) });
    assert_eq!(
        cluster.wait_for_response(token),
        Ok(MachineResponse::LeadershipTransferred { to: new_leader })
    );
    cluster.run_for(Duration::from_secs(2));
    cluster.apply(put("key-7", "later"));
    cluster.stalled_snapshots.clear();
    assert_eq!(cluster.unwritten_snapshots(lagging), 2);
    (cluster, lagging)
}

#[test]
fn proposal_superseded_by_snapshot_has_unknown_outcome() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let leader = cluster.elect();
    cluster.isolate(leader);
    let lost = cluster.propose(leader, put("lost", "x"));
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| id != leader));
    for n in 0..60 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("value {n}")));
    }
    let new_leader = cluster.elect();
    cluster.snapshot(new_leader);
    cluster.apply(put("k", "1"));
    cluster.heal();
    cluster.converge();
    assert!(cluster.replica(leader).recovery_report().is_new);
    assert_eq!(cluster.snapshots(leader).len(), 1, "a snapshot was received");
    let response = cluster.wait_for_response(lost);
    assert!(
        matches!(response, Err(Error::Unknown { .. } | Error::NotLeader { .. })),
        "{response:?}"
    );
}

#[test]
fn replaces_snapshot_found_corrupt_while_sending() {
    for is_idle in [false, true] {
        let (mut cluster, leader, lagging) = cluster_with_lagging_follower();
        if is_idle {
            cluster.snapshot(leader);
        }
        let bad = *cluster.snapshots(leader).last().expect("a snapshot exists");
        let len = cluster.node(leader).disk.len(bad).expect("file exists");
        cluster.node(leader).disk.damage(bad, |bytes| bytes[len / 2] ^= 4);
        cluster.heal();
        cluster.converge();
        assert_eq!(cluster.value(lagging, "key-7").as_deref(), Some("value 47"));
        cluster.crash(leader);
        cluster.start(leader).expect("the new snapshot is intact");
        assert!(cluster.replica(leader).recovery_report().corrupt_snapshots.is_empty() || is_idle);
        cluster.converge();
    }
}

#[test]
fn every_member_snapshots_as_log_grows() {
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let options = ReplicaOptions { history, snapshot_after_bytes: 2000, ..cluster_options() };
    let mut cluster = ReplicaCluster::new(3, options);
    for n in 0..200 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("value {n}")));
    }
    cluster.converge();
    for id in cluster.live_members() {
        assert_eq!(cluster.snapshots(id).len(), 2, "on {id}");
        let status = cluster.replica(id).status();
        assert!(status.first_retained.get() > 100, "{status:?}");
    }
    let follower = cluster.live_members().into_iter().find(|id| Some(*id) != cluster.leader());
    let follower = follower.expect("cluster has a follower");
    // The follower restarts from its own snapshot and catches up.
    cluster.crash(follower);
    cluster.start(follower).expect("intact");
    cluster.converge();
    assert!(!cluster.has_lane_jobs(follower, DiskLane::Log));
}

#[test]
fn removes_partial_snapshots_after_crash() {
    for is_local in [true, false] {
        let (mut cluster, leader, lagging) = cluster_with_lagging_follower();
        cluster.heal();
        let id = if is_local { leader } else { lagging };
        if is_local {
            let token = cluster.token();
            cluster.enqueue(leader, ReplicaInput::Snapshot { token });
        }
        let is_draft = |file: &FileName| {
            matches!(file, FileName::SnapshotDraft(_) | FileName::SnapshotIncoming(_))
        };
        cluster.run_until(|cluster| cluster.files(id).iter().any(is_draft));
        cluster.crash_keeping(id, || true);
        assert!(cluster.files(id).iter().any(is_draft));
        cluster.start(id).expect("a crash must not corrupt data");
        // Cleanup must run in the snapshot lane. In a slow log lane, it could remove a newer file.
        cluster.finish_lane(id, DiskLane::Snapshot);
        assert!(!cluster.files(id).iter().any(is_draft), "{:?}", cluster.files(id));
        cluster.converge();
    }
}

#[test]
fn replaces_sole_voter_with_initially_unreachable_members() {
    let mut cluster = ReplicaCluster::new(1, cluster_options());
    for n in 0..5 {
        cluster.apply(put(&n.to_string(), "x"));
    }
    let first = cluster.elect();
    let voters: Vec<MemberId> = (2..=3).map(member).collect();
    for id in &voters {
        cluster.add(*id, &Membership::default());
        cluster.isolate(*id);
    }
    let token = cluster.token();
    let change = MembershipChange::Replace { voters: voters.clone() };
    cluster.enqueue(first, ReplicaInput::ChangeMembership { token, change });
    // Wait long enough for the leader to step down, since it cannot reach the new voters.
    cluster.run_for(Duration::from_secs(5));
    cluster.heal();
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| voters.contains(&id)));
    cluster.crash(first);
    cluster.apply(put("k", "1"));
    cluster.converge();
    assert_eq!(cluster.value(voters[0], "4").as_deref(), Some("x"));
}
