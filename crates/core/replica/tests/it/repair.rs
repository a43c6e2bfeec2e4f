//! Tests of corruption in acknowledged data. Peers repair it, and until then the member accounts
//! for the lost entries when it votes.

use synod_base::{LogPosition, MemberId};
use synod_replica::{MachineOpenError, ReplicaOptions};
use synod_wal::{DiskOp, FileName};

use crate::cluster::{ReplicaCluster, cluster_options};
use crate::fixture::put;

fn first_segment(cluster: &mut ReplicaCluster, id: MemberId) -> FileName {
    let files = cluster.node(id).disk.files();
    *files.iter().find(|file| matches!(file, FileName::Segment { .. })).expect("a segment")
}

fn cluster_with_writes(count: u32) -> (ReplicaCluster, MemberId) {
    let mut cluster = ReplicaCluster::new(3, cluster_options());
    for n in 0..count {
        cluster.apply(put(&format!("key-{n}"), &n.to_string()));
    }
    cluster.converge();
    let leader = cluster.elect();
    (cluster, leader)
}

#[test]
fn peers_repair_corrupt_log() {
    for offset in (60..1500).step_by(97) {
        let (mut cluster, leader) = cluster_with_writes(30);
        let victim = cluster
            .live_members()
            .into_iter()
            .find(|id| *id != leader)
            .expect("cluster has a follower");
        cluster.crash(victim);
        let file = first_segment(&mut cluster, victim);
        cluster.node(victim).disk.damage(file, |bytes| bytes[offset] ^= 1);
        cluster.start(victim).expect("peers can repair the member");
        let report = cluster.replica(victim).recovery_report().clone();
        assert!(report.log_corruption.is_some(), "byte {offset}");
        cluster.apply(put("k", "1"));
        cluster.converge();
        assert_eq!(cluster.value(victim, "key-29").as_deref(), Some("29"));
        assert_eq!(cluster.replica(victim).status().lost_up_to, LogPosition::ZERO);
        cluster.crash(victim);
        cluster.start(victim).expect("repaired");
        assert_eq!(cluster.replica(victim).recovery_report().lost_up_to, LogPosition::ZERO);
        cluster.converge();
    }
}

#[test]
fn peers_repair_unreadable_log() {
    let options = ReplicaOptions { segment_bytes: 32 << 10, ..cluster_options() };
    for page in 1..4 {
        let mut cluster = ReplicaCluster::new(3, options);
        for n in 0..60 {
            cluster.apply(put(&format!("key-{n}"), &"x".repeat(200)));
        }
        cluster.converge();
        let leader = cluster.elect();
        let victim = cluster
            .live_members()
            .into_iter()
            .find(|id| *id != leader)
            .expect("cluster has a follower");
        cluster.crash(victim);
        let file = first_segment(&mut cluster, victim);
        cluster.node(victim).disk.make_unreadable(file, page << 12);
        for _ in 0..2 {
            cluster.start(victim).expect("peers can repair the member");
            cluster.apply(put("k", "1"));
            cluster.converge();
            assert_eq!(cluster.value(victim, "key-59").map(|value| value.len()), Some(200));
            assert_eq!(cluster.replica(victim).status().lost_up_to, LogPosition::ZERO);
            cluster.crash(victim);
        }
    }
}

#[test]
fn sole_voter_tolerates_unreadable_page_only_if_unused() {
    let mut cluster =
        ReplicaCluster::new(1, ReplicaOptions { segment_bytes: 32 << 10, ..cluster_options() });
    for n in 0..30 {
        cluster.apply(put(&format!("key-{n}"), &"x".repeat(200)));
    }
    cluster.converge();
    let id = cluster.elect();
    cluster.crash(id);
    let file = first_segment(&mut cluster, id);
    let intact = cluster.node(id).disk.clone();
    cluster.node(id).disk.make_unreadable(file, 4096);
    let error = cluster.start(id).expect_err("acknowledged entries are gone").to_string();
    assert!(error.contains(&file.to_string()) && error.contains("at byte 4096"), "{error}");

    // This page is past the end of the log.
    cluster.node(id).disk = intact;
    cluster.node(id).disk.make_unreadable(file, 16 << 10);
    for _ in 0..2 {
        cluster.start(id).expect("nothing is lost");
        cluster.apply(put("k", "1"));
        assert_eq!(cluster.value(id, "key-29").map(|value| value.len()), Some(200));
        cluster.crash(id);
    }
}

#[test]
fn skips_unreadable_snapshot() {
    let (mut cluster, leader) = cluster_with_writes(30);
    let victim = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    cluster.snapshot(victim);
    cluster.apply(put("k", "last"));
    cluster.converge();
    cluster.crash(victim);
    let file = cluster.snapshots(victim)[0];
    cluster.node(victim).disk.make_unreadable(file, 0);
    cluster.start(victim).expect("the log goes back to the beginning, or peers help");
    assert_eq!(cluster.replica(victim).recovery_report().corrupt_snapshots, [file]);
    cluster.converge();
    assert_eq!(cluster.value(victim, "k").as_deref(), Some("last"));
}

#[test]
fn does_not_vote_for_candidate_missing_lost_entries() {
    let (mut cluster, leader) = cluster_with_writes(10);
    let others: Vec<MemberId> =
        cluster.live_members().into_iter().filter(|id| *id != leader).collect();
    let [lagging, victim] = others[..] else { panic!("expected two followers") };
    cluster.isolate(lagging);
    for n in 0..20 {
        cluster.apply(put("k", &n.to_string()));
    }
    // The last writes are on two members. One loses them, the other is gone.
    cluster.crash(victim);
    cluster.crash(leader);
    let file = first_segment(&mut cluster, victim);
    cluster.node(victim).disk.damage(file, |bytes| bytes[800] ^= 1);
    cluster.heal();
    cluster.start(victim).expect("peers can repair the member");
    let lost_up_to = cluster.replica(victim).recovery_report().lost_up_to;
    assert!(lost_up_to > LogPosition::ZERO);
    cluster.run_for(std::time::Duration::from_secs(30));
    assert_eq!(cluster.leader(), None, "no running member has the writes");
    cluster.start(leader).expect("intact");
    cluster.elect();
    cluster.converge();
    assert_eq!(cluster.value(victim, "k").as_deref(), Some("19"));
}

#[test]
fn peers_repair_corrupt_snapshot() {
    let (mut cluster, leader) = cluster_with_writes(30);
    let victim = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    for round in 0..3 {
        cluster.snapshot(victim);
        cluster.apply(put("k", &round.to_string()));
        cluster.converge();
    }
    cluster.snapshot(leader);
    cluster.apply(put("k", "last"));
    cluster.converge();
    cluster.crash(victim);
    for file in cluster.snapshots(victim) {
        cluster.node(victim).disk.damage(file, |bytes| bytes[100] ^= 1);
    }
    cluster.start(victim).expect("peers can repair the member");
    assert_eq!(cluster.replica(victim).recovery_report().corrupt_snapshots.len(), 2);
    cluster.converge();
    assert_eq!(cluster.value(victim, "k").as_deref(), Some("last"));
    cluster.crash(victim);
    cluster.start(victim).expect("repaired");
    cluster.converge();
}

#[test]
fn refetches_corrupt_received_snapshot() {
    let (mut cluster, leader) = cluster_with_writes(10);
    let victim = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    cluster.snapshot(victim);
    cluster.isolate(victim);
    for n in 0..60 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("value {n}")));
    }
    cluster.snapshot(leader);
    cluster.heal();
    cluster.converge();
    cluster.apply(put("k", "1"));
    cluster.converge();
    cluster.crash(victim);
    let file = *cluster.snapshots(victim).last().expect("a snapshot was received");
    cluster.node(victim).disk.damage(file, |bytes| bytes[100] ^= 1);
    cluster.start(victim).expect("peers can repair the member");
    cluster.converge();
    assert_eq!(cluster.value(victim, "key-7").as_deref(), Some("value 47"));
}

#[test]
fn open_fails_on_unrepairable_log_or_missing_format() {
    let mut cluster = ReplicaCluster::new(1, cluster_options());
    for n in 0..10 {
        cluster.apply(put(&n.to_string(), "x"));
    }
    cluster.converge();
    let id = cluster.elect();
    cluster.crash(id);
    let file = first_segment(&mut cluster, id);
    cluster.node(id).disk.damage(file, |bytes| bytes[300] ^= 1);
    assert!(matches!(cluster.start(id), Err(MachineOpenError::Log(_))));

    let (mut cluster, leader) = cluster_with_writes(10);
    cluster.crash(leader);
    let files = cluster.node(leader).disk.files();
    cluster.node(leader).disk.lose_file(FileName::Format);
    let error = cluster.start(leader).expect_err("the directory has no identity");
    assert!(matches!(error, MachineOpenError::MissingFormat { .. }), "{error}");
    let remaining_files = cluster.node(leader).disk.files();
    assert!(files.iter().all(|file| *file == FileName::Format || remaining_files.contains(file)));
}

#[test]
fn rejects_snapshot_from_unknown_term() {
    let (mut cluster, old_leader) = cluster_with_writes(3);
    let lagging = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != old_leader)
        .expect("cluster has a follower");
    cluster.crash(lagging);
    cluster.crash(old_leader);
    cluster.start(old_leader).expect("intact");
    cluster.apply(put("k", "in a newer term"));
    let leader = cluster.elect();
    cluster.snapshot(leader);
    let file = cluster.snapshots(leader)[0];
    let bytes = cluster.node(leader).disk.content(file).expect("listed");
    let disk = &mut cluster.node(lagging).disk;
    disk.execute(&DiskOp::Create { file, len: bytes.len() as u64 });
    disk.execute(&DiskOp::Write { file, offset: 0, bytes });
    let error = cluster.start(lagging).expect_err("the snapshot's term is ahead of the log");
    assert!(matches!(error, MachineOpenError::ForeignSnapshot { .. }), "{error}");
    assert!(error.to_string().starts_with(&file.to_string()), "{error}");
}
