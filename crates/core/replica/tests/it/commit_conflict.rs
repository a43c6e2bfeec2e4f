//! Tests that a member remembers commits across restarts and never drops them for a leader.

use std::time::Duration;

use synod_base::MemberId;
use synod_wal::ModelDisk;

use crate::cluster::{ReplicaCluster, cluster_options};
use crate::fixture::{SYNOD, put};

/// Builds a cluster in which only the isolated old leader has 20 acknowledged writes, and the
/// others have elected a leader without them. Also returns the old leader and the message text for
/// the lost revisions.
fn rolled_back_cluster() -> (ReplicaCluster, MemberId, String) {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    let before = cluster.apply(put("before", "x")).changed[0].1;
    cluster.converge();
    let old_leader = cluster.elect();
    let others: Vec<MemberId> =
        cluster.live_members().into_iter().filter(|id| *id != old_leader).collect();
    let copy: ModelDisk = cluster.node(others[0]).disk.clone();
    cluster.crash(others[1]);
    for n in 0..20 {
        cluster.apply(put(&format!("key-{n}"), "x"));
    }
    // The log records a commit only with the next batch.
    cluster.apply(synod_keyspace::Command::Noop);
    cluster.converge();
    let last = cluster.replica(old_leader).keyspaces().revision(SYNOD).expect("keyspace exists");
    cluster.isolate(old_leader);
    cluster.crash(others[0]);
    cluster.node(others[0]).disk = copy;
    others.iter().for_each(|id| cluster.start(*id).expect("intact"));
    cluster.run_for(Duration::from_secs(5));
    assert_ne!(cluster.elect(), old_leader);
    (cluster, old_leader, format!("revisions {} to {last} of keyspace", before.next()))
}

#[test]
fn halts_instead_of_dropping_committed_entries() {
    for is_restarted in [false, true] {
        let (mut cluster, old_leader, revisions) = rolled_back_cluster();
        let last = cluster.replica(old_leader).status().last;
        if is_restarted {
            cluster.crash_keeping(old_leader, || true);
            cluster.start(old_leader).expect("intact");
        }
        cluster.heal();
        // The member halts again after each restart.
        for is_first in [true, false] {
            cluster.run_until(|cluster| cluster.replica(old_leader).is_halted());
            let message = cluster.node(old_leader).halted.take().expect("member has halted");
            assert!(message.contains(&revisions), "{message}");
            // Only the first time does the leader probe for the exact point of divergence.
            assert!(!is_first || !message.contains("earlier"), "{message}");
            cluster.crash_keeping(old_leader, || true);
            cluster.start(old_leader).expect("intact");
            assert_eq!(cluster.replica(old_leader).status().last, last);
        }
    }
}

#[test]
fn rejects_snapshot_that_conflicts_with_commits() {
    let (mut cluster, old_leader, _) = rolled_back_cluster();
    let last = cluster.replica(old_leader).status().last;
    for n in 0..8 {
        cluster.apply(put("other", &format!("{n:0>400}")));
    }
    let leader = cluster.elect();
    cluster.snapshot(leader);
    cluster.crash_keeping(old_leader, || true);
    cluster.start(old_leader).expect("intact");
    cluster.heal();
    cluster.run_until(|cluster| cluster.replica(old_leader).is_halted());
    assert_eq!(cluster.replica(old_leader).status().last, last);
    assert_eq!(cluster.snapshots(old_leader), []);
}

#[test]
fn recovery_reports_committed_position() {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    cluster.apply(put("k", "acknowledged"));
    cluster.converge();
    let leader = cluster.elect();
    let committed = cluster.replica(leader).status().last;
    cluster.isolate(leader);
    cluster.propose(leader, put("k", "never acknowledged"));
    cluster.run_for(Duration::from_millis(300));
    cluster.crash_keeping(leader, || true);
    cluster.start(leader).expect("intact");
    let replica = cluster.replica(leader);
    assert_eq!(replica.recovery_report().committed, committed);
    assert_eq!(replica.status().last.index, committed.index.next());
}
