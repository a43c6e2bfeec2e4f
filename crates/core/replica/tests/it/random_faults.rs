//! Runs three members through random crashes, partitions and snapshots. Acknowledged writes must
//! survive, and the members must converge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use synod_base::{Digest, LogIndex, Xoshiro256};
use synod_keyspace::{KeyRange, RangeRequest};
use synod_replica::{
    ChecksumLookup, Error, MachineResponse, ReplicaInput, ReplicaOptions, RequestToken,
};

use crate::cluster::{ReplicaCluster, cluster_options, member};
use crate::fixture::{SYNOD, put};

/// The outcomes of the writes, each of which uses a unique key.
#[derive(Debug, Default)]
struct WriteOutcomes {
    pending: BTreeMap<RequestToken, u64>,
    acknowledged: Vec<u64>,
    rejected: Vec<u64>,
}

impl WriteOutcomes {
    fn collect(&mut self, cluster: &mut ReplicaCluster) {
        let replies = &mut cluster.replies;
        self.pending.retain(|token, serial| match replies.remove(token) {
            Some(Ok(MachineResponse::Applied(_))) => {
                self.acknowledged.push(*serial);
                false
            }
            Some(Err(Error::NotLeader { .. } | Error::Busy)) => {
                self.rejected.push(*serial);
                false
            }
            Some(Err(Error::Unknown { .. })) => false,
            Some(other) => panic!("unexpected response to a write: {other:?}"),
            None => true,
        });
    }
}

fn key(serial: u64) -> String {
    format!("key-{serial}")
}

/// Asserts that every member's checksums match all that were ever reported, and starts new recordings.
fn compare_checksums(cluster: &mut ReplicaCluster, reported: &mut BTreeMap<LogIndex, Digest>) {
    for id in cluster.live_members() {
        let replica = cluster.replica_mut(id);
        reported.entry(replica.applied()).or_insert(replica.keyspaces().digest());
        for index in (0..=replica.status().last.index.get()).map(LogIndex::new) {
            if let ChecksumLookup::Known(digest) = replica.checksum_at(index) {
                assert_eq!(*reported.entry(index).or_insert(digest), digest, "{id} at {index}");
            }
        }
        replica.start_checksums();
    }
}

fn run(seed: u64) {
    let mut rng = Xoshiro256::new(seed);
    let snapshot_after_bytes =
        [1500, 4000, u64::MAX][usize::try_from(rng.below(3)).expect("fits in usize")];
    let options = ReplicaOptions { snapshot_after_bytes, ..cluster_options() };
    let mut cluster = ReplicaCluster::new(3, options);
    let mut writes = WriteOutcomes::default();
    let mut serial = 0;
    let mut checksums = BTreeMap::new();
    for _ in 0..rng.below(200) + 50 {
        let id = member(1 + rng.below(3));
        let is_up = cluster.live_members().contains(&id);
        match rng.below(40) {
            0 if is_up => {
                let survival_mode = rng.below(3);
                let mut crash_rng = rng.fork(1);
                cluster.crash_keeping(id, || match survival_mode {
                    0 => false,
                    1 => crash_rng.chance(500_000),
                    _ => crash_rng.chance(900_000),
                });
            }
            1 | 2 if !is_up => cluster.start(id).expect("a crash must not corrupt data"),
            3 => cluster.isolate(id),
            4 | 5 => cluster.heal(),
            6 => drop(cluster.stalled_disks.insert(id)),
            7 | 8 => cluster.stalled_disks.clear(),
            9 if is_up => {
                let token = cluster.token();
                cluster.enqueue(id, ReplicaInput::Snapshot { token });
            }
            10 if is_up => {
                let token = cluster.token();
                cluster.enqueue(id, ReplicaInput::TransferLeadership { token, to: None });
            }
            11 => cluster.run_for(Duration::from_millis(rng.below(3000))),
            12..26 if is_up => {
                serial += 1;
                let value = "v".repeat(usize::try_from(rng.below(80)).expect("fits in usize"));
                let token = cluster.propose(id, put(&key(serial), &value));
                writes.pending.insert(token, serial);
            }
            _ => (0..rng.below(8)).for_each(|_| cluster.round()),
        }
        writes.collect(&mut cluster);
        compare_checksums(&mut cluster, &mut checksums);
    }
    cluster.stalled_disks.clear();
    cluster.heal();
    for number in 1..=3 {
        if !cluster.live_members().contains(&member(number)) {
            cluster.start(member(number)).expect("a crash must not corrupt data");
        }
    }
    // Let any leadership transfer finish or time out, so that writes are accepted again.
    cluster.run_for(Duration::from_secs(3));
    cluster.apply(put("end", "x"));
    cluster.converge();
    writes.collect(&mut cluster);
    compare_checksums(&mut cluster, &mut checksums);
    let request = RangeRequest::new(SYNOD, KeyRange::all());
    let state = cluster.replica(member(1)).keyspaces().range(&request).expect("readable");
    let keys: BTreeSet<String> = state.kvs.iter().map(|kv| kv.key.to_text_lossy()).collect();
    for serial in writes.acknowledged {
        assert!(keys.contains(&key(serial)), "write {serial} was acknowledged but lost");
    }
    for serial in writes.rejected {
        assert!(!keys.contains(&key(serial)), "write {serial} was rejected but applied");
    }
}

/// Runs 40 cases unless `PROPTEST_CASES` is set.
fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { default.cases } else { 40 };
    ProptestConfig { cases, ..default }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn acknowledged_writes_survive_random_faults(seed in any::<u64>()) {
        run(seed);
    }
}
