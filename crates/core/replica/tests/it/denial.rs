//! A member knows what is committed across starts, and drops none of it for any leader.

use std::time::Duration;

use synod_base::MemberId;
use synod_wal::ModelDisk;

use crate::cluster::{Cluster, group};
use crate::world::{SYNOD, put};

/// A cluster whose leader alone has 20 acknowledged writes. The others have elected one of them, who lacks them.
/// Answers the old leader, which is cut off, and the words that name the revisions.
fn gone_back() -> (Cluster, MemberId, String) {
    let mut cluster = Cluster::new(3, group());
    let before = cluster.apply(put("before", "x")).changed[0].1;
    cluster.converge();
    let keeper = cluster.elect();
    let others: Vec<MemberId> = cluster.up().into_iter().filter(|id| *id != keeper).collect();
    let copy: ModelDisk = cluster.node(others[0]).disk.clone();
    cluster.crash(others[1]);
    for n in 0..20 {
        cluster.apply(put(&format!("key-{n}"), "x"));
    }
    // The ring tells of a write with the batch after it.
    cluster.apply(synod_keyspace::Command::Noop);
    cluster.converge();
    let last = cluster.replica(keeper).keyspaces().revision(SYNOD).expect("it is there");
    cluster.cut(keeper);
    cluster.crash(others[0]);
    cluster.node(others[0]).disk = copy;
    others.iter().for_each(|id| cluster.start(*id).expect("intact"));
    cluster.run_for(Duration::from_secs(5));
    assert_ne!(cluster.elect(), keeper);
    (cluster, keeper, format!("revisions {} to {last} of keyspace", before.next()))
}

#[test]
fn a_member_that_is_told_to_drop_committed_entries_stops_and_keeps_them() {
    for is_restarted in [false, true] {
        let (mut cluster, keeper, revisions) = gone_back();
        let last = cluster.replica(keeper).status().last;
        if is_restarted {
            cluster.crash_keeping(keeper, || true);
            cluster.start(keeper).expect("intact");
        }
        cluster.heal();
        // It stops as often as it is started.
        for is_first in [true, false] {
            cluster.run_until(|cluster| cluster.replica(keeper).is_halted());
            let said = cluster.node(keeper).halted.take().expect("it has halted");
            assert!(said.contains(&revisions), "{said}");
            // Later the leader no longer asks where the logs meet.
            assert!(!is_first || !said.contains("earlier"), "{said}");
            cluster.crash_keeping(keeper, || true);
            cluster.start(keeper).expect("intact");
            assert_eq!(cluster.replica(keeper).status().last, last);
        }
    }
}

#[test]
fn no_snapshot_takes_the_place_of_committed_entries_that_it_denies() {
    let (mut cluster, keeper, _) = gone_back();
    let last = cluster.replica(keeper).status().last;
    for n in 0..8 {
        cluster.apply(put("other", &format!("{n:0>400}")));
    }
    let leader = cluster.elect();
    cluster.snapshot(leader);
    cluster.crash_keeping(keeper, || true);
    cluster.start(keeper).expect("intact");
    cluster.heal();
    cluster.run_until(|cluster| cluster.replica(keeper).is_halted());
    assert_eq!(cluster.replica(keeper).status().last, last);
    assert_eq!(cluster.snapshots(keeper), []);
}

#[test]
fn a_start_reports_what_is_known_to_be_committed() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "acknowledged"));
    cluster.converge();
    let leader = cluster.elect();
    let committed = cluster.replica(leader).status().last;
    cluster.cut(leader);
    cluster.propose(leader, put("k", "never acknowledged"));
    cluster.run_for(Duration::from_millis(300));
    cluster.crash_keeping(leader, || true);
    cluster.start(leader).expect("intact");
    let replica = cluster.replica(leader);
    assert_eq!(replica.recovery_report().committed, committed);
    assert_eq!(replica.status().last.index, committed.index.next());
}
