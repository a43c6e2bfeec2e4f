//! Checks that all members have the same history, hash and digest.

use synod_etcd_proto::etcdserverpb::HashKvRequest;
use synod_etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::client::etcd::{connect, revision};
use crate::client::watcher::read_history;
use crate::cluster::ProcessCluster;
use crate::committed_log::CommittedLog;

/// The maximum number of tries to catch all members at the same applied index, so that their
/// digests are comparable.
const DIGEST_ATTEMPTS: usize = 100;

/// Compares the members over revisions `first..=last`. Returns the first member's events and any
/// differences.
pub(crate) async fn compare(
    cluster: &mut ProcessCluster,
    first: u64,
    last: u64,
) -> anyhow::Result<(CommittedLog, Vec<String>)> {
    let mut violations = Vec::new();
    let mut histories = Vec::new();
    let mut hashes = Vec::new();
    for (index, (address, _)) in cluster.addresses().iter().enumerate() {
        let events = read_history(address, first, last).await;
        let name = cluster.name(index).to_owned();
        let events = events
            .map_err(|error| anyhow::anyhow!("failed to read the history of {name}: {error}"))?;
        histories.push((name.clone(), events));
        let request = HashKvRequest { revision: last.cast_signed() };
        let hash = MaintenanceClient::new(connect(address)).hash_kv(request).await?.into_inner();
        hashes.push((name, hash.hash, hash.compact_revision));
    }
    let (name, events) = histories.swap_remove(0);
    for (other, other_events) in histories {
        if events != other_events {
            let index =
                events.iter().zip(&other_events).take_while(|(one, two)| one == two).count();
            violations.push(format!(
                "the histories of {name} and {other} diverge at event {index}: {:?} and {:?}",
                events.get(index),
                other_events.get(index)
            ));
        }
    }
    if hashes.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        violations.push(format!("the members' hashes at revision {last} differ: {hashes:?}"));
    }
    match cluster.pbft() {
        // Evidence is a pair of conflicting votes by one member. No member is Byzantine here, and a
        // restarted one must remember its votes, so any evidence is a bug.
        Some(pbft) => {
            let evidence = pbft.poll_members().await.evidence;
            violations
                .extend(evidence.iter().map(|it| format!("a member has voted twice: {it:?}")));
        }
        None => violations.extend(differing_digests(cluster).await?),
    }
    let log =
        CommittedLog::new(events).map_err(|error| anyhow::anyhow!("{name}'s history: {error}"))?;
    Ok((log, violations))
}

/// Compares the members' state digests at the same applied index.
async fn differing_digests(cluster: &mut ProcessCluster) -> anyhow::Result<Option<String>> {
    for _ in 0..DIGEST_ATTEMPTS {
        let statuses = cluster.wait_for_raft().await?;
        if statuses.windows(2).all(|pair| pair[0].applied == pair[1].applied) {
            let is_same = statuses.windows(2).all(|pair| pair[0].digest == pair[1].digest);
            return Ok((!is_same)
                .then(|| format!("digests differ at the same applied index: {statuses:#?}")));
        }
    }
    Ok(None)
}

pub(crate) async fn newest_revision(cluster: &ProcessCluster) -> anyhow::Result<u64> {
    let (address, _) = &cluster.addresses()[0];
    let request = HashKvRequest { revision: 0 };
    let response = MaintenanceClient::new(connect(address)).hash_kv(request).await?.into_inner();
    Ok(revision(response.header.as_ref()))
}
