//! Three members in a storm of crashes, cuts and snapshots: what was acknowledged stays, and when
//! it is over they agree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use synod_base::{Digest, LogIndex, Xoshiro256};
use synod_keyspace::{KeyRange, RangeRequest};
use synod_replica::{Checksum, Error, Input, MachineResponse, Options, RequestToken};

use crate::cluster::{Cluster, group, member};
use crate::world::{SYNOD, put};

/// What became of the writes, each of a key of its own.
#[derive(Debug, Default)]
struct Writes {
    unanswered: BTreeMap<RequestToken, u64>,
    acknowledged: Vec<u64>,
    refused: Vec<u64>,
}

impl Writes {
    fn collect(&mut self, cluster: &mut Cluster) {
        let replies = &mut cluster.replies;
        self.unanswered.retain(|token, serial| match replies.remove(token) {
            Some(Ok(MachineResponse::Applied(_))) => {
                self.acknowledged.push(*serial);
                false
            }
            Some(Err(Error::NotLeader { .. } | Error::Busy)) => {
                self.refused.push(*serial);
                false
            }
            Some(Err(Error::Unknown { .. })) => false,
            Some(other) => panic!("a write answered with {other:?}"),
            None => true,
        });
    }
}

fn key(serial: u64) -> String {
    format!("key-{serial}")
}

/// Asserts that every member's checksums match all that were ever reported, and starts new recordings.
fn compare_checksums(cluster: &mut Cluster, reported: &mut BTreeMap<LogIndex, Digest>) {
    for id in cluster.up() {
        let replica = cluster.replica_mut(id);
        reported.entry(replica.applied()).or_insert(replica.keyspaces().digest());
        for index in (0..=replica.status().last.index.get()).map(LogIndex::new) {
            if let Checksum::Known(digest) = replica.checksum_at(index) {
                assert_eq!(*reported.entry(index).or_insert(digest), digest, "{id} at {index}");
            }
        }
        replica.start_checksums();
    }
}

fn run(seed: u64) {
    let mut random = Xoshiro256::new(seed);
    let after = [1500, 4000, u64::MAX][usize::try_from(random.below(3)).expect("small")];
    let options = Options { snapshot_after_bytes: after, ..group() };
    let mut cluster = Cluster::new(3, options);
    let mut writes = Writes::default();
    let mut serial = 0;
    let mut checksums = BTreeMap::new();
    for _ in 0..random.below(200) + 50 {
        let id = member(1 + random.below(3));
        let is_up = cluster.up().contains(&id);
        match random.below(40) {
            0 if is_up => {
                let keep = random.below(3);
                let mut choices = random.fork(1);
                cluster.crash_keeping(id, || match keep {
                    0 => false,
                    1 => choices.chance(500_000),
                    _ => choices.chance(900_000),
                });
            }
            1 | 2 if !is_up => cluster.start(id).expect("a crash is never damage"),
            3 => cluster.cut(id),
            4 | 5 => cluster.heal(),
            6 => drop(cluster.stalled.insert(id)),
            7 | 8 => cluster.stalled.clear(),
            9 if is_up => {
                let token = cluster.token();
                cluster.give(id, Input::Snapshot { token });
            }
            10 if is_up => {
                let token = cluster.token();
                cluster.give(id, Input::TransferLeadership { token, to: None });
            }
            11 => cluster.run_for(Duration::from_millis(random.below(3000))),
            12..26 if is_up => {
                serial += 1;
                let value = "v".repeat(usize::try_from(random.below(80)).expect("small"));
                let token = cluster.propose(id, put(&key(serial), &value));
                writes.unanswered.insert(token, serial);
            }
            _ => (0..random.below(8)).for_each(|_| cluster.round()),
        }
        writes.collect(&mut cluster);
        compare_checksums(&mut cluster, &mut checksums);
    }
    cluster.stalled.clear();
    cluster.heal();
    for number in 1..=3 {
        if !cluster.up().contains(&member(number)) {
            cluster.start(member(number)).expect("a crash is never damage");
        }
    }
    // A transfer that is under way has its time, then writes are taken again.
    cluster.run_for(Duration::from_secs(3));
    cluster.apply(put("end", "x"));
    cluster.converge();
    writes.collect(&mut cluster);
    compare_checksums(&mut cluster, &mut checksums);
    let request = RangeRequest::new(SYNOD, KeyRange::all());
    let state = cluster.replica(member(1)).keyspaces().range(&request).expect("readable");
    let keys: BTreeSet<String> = state.kvs.iter().map(|kv| kv.key.to_text_lossy()).collect();
    for serial in writes.acknowledged {
        assert!(keys.contains(&key(serial)), "write {serial} was acknowledged and is gone");
    }
    for serial in writes.refused {
        assert!(!keys.contains(&key(serial)), "write {serial} was refused and is there");
    }
}

/// 40 unless `PROPTEST_CASES` says otherwise.
fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { default.cases } else { 40 };
    ProptestConfig { cases, ..default }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn no_storm_loses_an_acknowledged_write(seed in any::<u64>()) {
        run(seed);
    }
}
