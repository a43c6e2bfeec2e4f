//! A follower stores a large snapshot, frees its state, and only then loads the new one.

use synod_base::{LogIndex, MemberId};
use synod_keyspace::{KeyRange, RangeRequest};
use synod_replica::{
    Error, Input, MachineResponse, Options, ReadConsistency, RequestToken, WatchId,
};

use crate::cluster::Cluster;
use crate::world::{SYNOD, put};

const WATCH: WatchId = WatchId::new(1);

/// A cluster, and its member that has begun to load a snapshot of 17 MiB. It has a watch of the key `watched`.
fn loading() -> (Cluster, MemberId) {
    let raft =
        synod_raft::RaftOptions { retained_bytes_max: 1000, ..synod_raft::RaftOptions::default() };
    let options = Options {
        raft,
        snapshot_after_bytes: u64::MAX,
        segment_bytes: 2 << 20,
        ..Options::default()
    };
    let mut cluster = Cluster::new(3, options);
    cluster.apply(put("watched", "old"));
    cluster.converge();
    let leader = cluster.elect();
    let laggard = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    let (token, range) = (cluster.token(), KeyRange::key("watched"));
    let open =
        Input::WatchOpen { token, watch: WATCH, keyspace: SYNOD, range, from: None, credit: 1 };
    cluster.give(laggard, open);
    cluster.answer(token).expect("it opens");
    cluster.cut(laggard);
    cluster.apply(put("watched", "in the snapshot"));
    let value = "x".repeat(1 << 20);
    for n in 0..17 {
        cluster.apply(put(&format!("key-{n}"), &value));
    }
    cluster.snapshot(leader);
    cluster.apply(put("watched", "behind the snapshot"));
    cluster.heal();
    cluster.run_until(|cluster| cluster.replica(laggard).is_loading());
    (cluster, laggard)
}

fn read(cluster: &mut Cluster, id: MemberId, consistency: ReadConsistency) -> RequestToken {
    let (token, request) = (cluster.token(), RangeRequest::new(SYNOD, KeyRange::key("watched")));
    cluster.give(id, Input::Read { token, request, consistency });
    token
}

#[test]
fn the_old_state_is_gone_before_the_new_is_built_and_clients_only_wait() {
    let (mut cluster, laggard) = loading();
    let replica = cluster.replica(laggard);
    assert_eq!(replica.applied(), LogIndex::ZERO);
    assert_eq!(replica.keyspaces().applied_index(), LogIndex::ZERO);
    assert_eq!(cluster.snapshots(laggard).len(), 1, "it is stored first");

    let stale = read(&mut cluster, laggard, ReadConsistency::Serializable);
    let fresh = read(&mut cluster, laggard, ReadConsistency::Linearizable);
    let write = cluster.propose(laggard, put("other", "x"));
    cluster.give(laggard, Input::WatchCredit { watch: WATCH, batches: 1 });
    for (token, value) in [(stale, "in the snapshot"), (fresh, "behind the snapshot")] {
        let Ok(MachineResponse::Range(range)) = cluster.answer(token) else { panic!("it is read") };
        assert_eq!(range.kvs[0].value.to_text_lossy(), value);
    }
    cluster.answer(write).expect("it is applied");
    cluster.converge();
    assert_eq!(cluster.watched[&WATCH].len(), 2, "both writes, once each");
}

#[test]
fn a_crash_while_it_loads_is_a_start_from_the_snapshot() {
    let (mut cluster, laggard) = loading();
    cluster.round();
    cluster.crash(laggard);
    cluster.start(laggard).expect("a crash is never damage");
    assert!(cluster.replica(laggard).recovery_report().snapshot.get() > 17);
    cluster.converge();
}

#[test]
fn a_snapshot_that_rots_before_it_is_loaded_stops_the_member_until_its_next_start() {
    let (mut cluster, laggard) = loading();
    let file = cluster.snapshots(laggard)[0];
    cluster.node(laggard).disk.damage(file, |bytes| bytes[10 << 20] ^= 4);
    let token = read(&mut cluster, laggard, ReadConsistency::Serializable);
    let answer = cluster.answer(token);
    let Err(Error::Stopped { reason }) = answer else { panic!("{answer:?}") };
    assert!(reason.contains(&format!("{file} was received and can't be loaded")), "{reason}");
    cluster.crash(laggard);
    cluster.start(laggard).expect("the others have what it lacks");
    cluster.converge();
}
