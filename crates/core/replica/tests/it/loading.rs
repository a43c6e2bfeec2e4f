//! A follower stores a large snapshot, frees its state, and only then loads the new one.

use synod_base::{LogIndex, MemberId};
use synod_keyspace::{KeyRange, RangeRequest};
use synod_replica::{
    Error, MachineResponse, ReadConsistency, ReplicaInput, ReplicaOptions, RequestToken, WatchId,
};

use crate::cluster::ReplicaCluster;
use crate::fixture::{SYNOD, put};

const WATCH: WatchId = WatchId::new(1);

/// Returns a cluster and a follower that has started to load a 17 MiB snapshot. The follower has a
/// watch on the key `watched`.
fn cluster_with_loading_follower() -> (ReplicaCluster, MemberId) {
    let raft =
        synod_raft::RaftOptions { retained_bytes_max: 1000, ..synod_raft::RaftOptions::default() };
    let options = ReplicaOptions {
        raft,
        snapshot_after_bytes: u64::MAX,
        segment_bytes: 2 << 20,
        ..ReplicaOptions::default()
    };
    let mut cluster = ReplicaCluster::new(3, options);
    cluster.apply(put("watched", "old"));
    cluster.converge();
    let leader = cluster.elect();
    let lagging = cluster
        .live_members()
        .into_iter()
        .find(|id| *id != leader)
        .expect("cluster has a follower");
    let (token, range) = (cluster.token(), KeyRange::key("watched"));
    let open = ReplicaInput::WatchOpen {
        token,
        watch: WATCH,
        keyspace: SYNOD,
        range,
        from: None,
        credit: 1,
    };
    cluster.enqueue(lagging, open);
    cluster.wait_for_response(token).expect("open watch");
    cluster.isolate(lagging);
    cluster.apply(put("watched", "in the snapshot"));
    let value = "x".repeat(1 << 20);
    for n in 0..17 {
        cluster.apply(put(&format!("key-{n}"), &value));
    }
    cluster.snapshot(leader);
    cluster.apply(put("watched", "behind the snapshot"));
    cluster.heal();
    cluster.run_until(|cluster| cluster.replica(lagging).is_loading());
    (cluster, lagging)
}

fn read(cluster: &mut ReplicaCluster, id: MemberId, consistency: ReadConsistency) -> RequestToken {
    let (token, request) = (cluster.token(), RangeRequest::new(SYNOD, KeyRange::key("watched")));
    cluster.enqueue(id, ReplicaInput::Read { token, request, consistency });
    token
}

#[test]
fn frees_old_state_and_delays_requests_while_loading() {
    let (mut cluster, lagging) = cluster_with_loading_follower();
    let replica = cluster.replica(lagging);
    assert_eq!(replica.applied(), LogIndex::ZERO);
    assert_eq!(replica.keyspaces().applied_index(), LogIndex::ZERO);
    assert_eq!(cluster.snapshots(lagging).len(), 1, "the snapshot is stored before it is loaded");

    let serializable = read(&mut cluster, lagging, ReadConsistency::Serializable);
    let linearizable = read(&mut cluster, lagging, ReadConsistency::Linearizable);
    let write = cluster.propose(lagging, put("other", "x"));
    cluster.enqueue(lagging, ReplicaInput::WatchCredit { watch: WATCH, batches: 1 });
    for (token, value) in [(serializable, "in the snapshot"), (linearizable, "behind the snapshot")]
    {
        let Ok(MachineResponse::Range(range)) = cluster.wait_for_response(token) else {
            panic!("read failed")
        };
        assert_eq!(range.kvs[0].value.to_text_lossy(), value);
    }
    cluster.wait_for_response(write).expect("write succeeds");
    cluster.converge();
    assert_eq!(cluster.watch_revisions[&WATCH].len(), 2, "both writes, once each");
}

#[test]
fn crash_while_loading_recovers_from_snapshot() {
    let (mut cluster, lagging) = cluster_with_loading_follower();
    cluster.round();
    cluster.crash(lagging);
    cluster.start(lagging).expect("a crash must not corrupt data");
    assert!(cluster.replica(lagging).recovery_report().snapshot.get() > 17);
    cluster.converge();
}

#[test]
fn corruption_while_loading_halts_until_restart() {
    let (mut cluster, lagging) = cluster_with_loading_follower();
    let file = cluster.snapshots(lagging)[0];
    cluster.node(lagging).disk.damage(file, |bytes| bytes[10 << 20] ^= 4);
    let token = read(&mut cluster, lagging, ReadConsistency::Serializable);
    let response = cluster.wait_for_response(token);
    let Err(Error::Stopped { reason }) = response else { panic!("{response:?}") };
    assert!(reason.contains(&format!("failed to load the received snapshot {file}")), "{reason}");
    cluster.crash(lagging);
    cluster.start(lagging).expect("peers can repair the member");
    cluster.converge();
}
