//! Tests lease expiry, which follows the timestamps of the decided batches.

use std::time::Duration;

use synod_base::LeaseId;
use synod_byzantine::{CallResult, PbftCall, PbftReplica, PbftReplicaInput};
use synod_keyspace::Command;

use crate::cluster::{ReplicaCluster, WRITER, apply, id};

const LEASE: LeaseId = LeaseId::new(7);

fn grant(cluster: &mut ReplicaCluster) {
    cluster.call(WRITER, apply(Command::LeaseGrant { id: LEASE, ttl: Duration::from_secs(5) }));
}

fn count_members_with_lease(cluster: &ReplicaCluster) -> usize {
    let holds = |replica: &&PbftReplica| replica.keyspaces().lease(LEASE).is_some();
    cluster.running.values().filter(holds).count()
}

#[test]
fn renewed_lease_expires_in_idle_cluster() {
    let mut cluster = ReplicaCluster::new();
    grant(&mut cluster);
    cluster.run_for(Duration::from_secs(4));
    let CallResult::Lease(renewed) = cluster.call(WRITER, PbftCall::LeaseKeepAlive(LEASE)) else {
        panic!()
    };
    assert_eq!(renewed.remaining_ms, 5000);
    cluster.run_for(Duration::from_millis(4800));
    assert_eq!(count_members_with_lease(&cluster), 4);
    cluster.run_for(Duration::from_millis(400));
    assert_eq!(count_members_with_lease(&cluster), 0);
}

#[test]
fn deadline_survives_snapshot_restart_and_view_change() {
    let mut cluster = ReplicaCluster::new();
    grant(&mut cluster);
    cluster.run_for(Duration::from_secs(3));
    cluster.write_many("k");
    (1..=4).for_each(|number| cluster.crash(number, || true));
    (2..=4).for_each(|number| cluster.start(number).expect("start member"));
    cluster.run_for(Duration::from_millis(1800));
    assert_eq!(count_members_with_lease(&cluster), 3);
    // Only the lease expiry triggers a batch, which first requires replacing the dead primary.
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(count_members_with_lease(&cluster), 0);
}

#[test]
fn fast_clock_does_not_flood_batches() {
    let mut cluster = ReplicaCluster::new();
    grant(&mut cluster);
    cluster.enqueue(4, PbftReplicaInput::Clock { wall: cluster.now + Duration::from_secs(40) });
    cluster.run_for(Duration::from_secs(4));
    assert_eq!(cluster.running[&id(1)].pbft().status().executed.get(), 2);
}
