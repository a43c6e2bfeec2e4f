//! Power cuts, and directories that a member must not start from.

use synod_base::Xoshiro256;
use synod_byzantine::PbftOpenError;
use synod_pbft::EpochChain;
use synod_wal::FileName;

use crate::cluster::{ReplicaCluster, WRITER, id, put, roster};

fn segments(cluster: &ReplicaCluster, number: u8) -> Vec<FileName> {
    let mut files = cluster.disks[&id(number)].files();
    files.retain(|file| matches!(file, FileName::Segment { .. }));
    files.sort();
    files
}

#[test]
fn power_loss_causes_no_data_loss_or_equivocation() {
    for seed in 0..12 {
        let (mut cluster, mut rng) = (ReplicaCluster::new(), Xoshiro256::new(seed));
        let mut acknowledged_keys = Vec::new();
        for round in 0..40 {
            let key = format!("k{round}");
            let request = cluster.request_with_calls(WRITER, &[put(&key, &"v".repeat(200))]);
            cluster.signed_replies.clear();
            cluster.send(&request);
            cluster.run((rng.next_u64() % 90) as usize);
            acknowledged_keys.extend(cluster.agreed_response(&request).map(|_| key));
            let crash_mask = rng.next_u64();
            for number in (1..=4).filter(|number| crash_mask >> number & 1 == 1) {
                cluster.crash(number, || rng.next_u64() % 2 == 0);
                cluster.start(number).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            }
            cluster.call(WRITER, put("last", &round.to_string()));
        }
        assert!(acknowledged_keys.len() > 5, "seed {seed}: too few results arrived before a crash");
        for key in acknowledged_keys {
            assert!(cluster.get(&key).is_some(), "seed {seed}: {key} is lost");
        }
        cluster.converge();
    }
}

#[test]
fn compacts_journal_after_snapshots() {
    let mut cluster = ReplicaCluster::new();
    cluster.write_many("a");
    let count = segments(&cluster, 1).len();
    (0..3).for_each(|_| cluster.write_many("a"));
    let last = segments(&cluster, 1);
    assert!(last.len() <= 3 * count, "{count} segments, then {last:?}");
    assert!(!matches!(last[0], FileName::Segment { sequence: 1, .. }));
    cluster.crash(1, || false);
    cluster.start(1).expect("start member");
    cluster.converge();
}

#[test]
fn fails_to_start_with_missing_segment() {
    let mut cluster = ReplicaCluster::new();
    cluster.write_many("a");
    cluster.crash(2, || true);
    let (disk, segments) = (cluster.disks[&id(2)].clone(), segments(&cluster, 2));
    assert!(segments.len() > 2, "{segments:?}");
    for segment in segments {
        let mut damaged = disk.clone();
        damaged.lose_file(segment);
        cluster.disks.insert(id(2), damaged);
        let error = cluster.start(2).expect_err("a member that lost votes must not start");
        assert!(error.to_string().contains("synod roster set-key"), "{segment}: {error}");
    }
}

#[test]
fn wiped_primary_does_not_equivocate() {
    let mut cluster = ReplicaCluster::new();
    cluster.call(WRITER, put("a", "1"));
    cluster.crash(1, || true);
    cluster.disks.remove(&id(1));
    cluster.start(1).expect("start member");
    cluster.call(WRITER, put("a", "2"));
    cluster.converge();
    assert_eq!(cluster.running[&id(2)].pbft().status().view.get(), 0);
}

#[test]
fn rejects_directory_of_other_member_or_cluster() {
    let mut cluster = ReplicaCluster::new();
    cluster.call(WRITER, put("a", "1"));
    cluster.crash(2, || true);
    assert_eq!(cluster.start(9), Err(PbftOpenError::UnknownKey));
    cluster.disks.insert(id(3), cluster.disks[&id(2)].clone());
    assert_eq!(cluster.start(3), Err(PbftOpenError::MemberMismatch));
    cluster.epochs = EpochChain::new(roster(1..=5));
    assert_eq!(cluster.start(2), Err(PbftOpenError::ClusterMismatch));
}
