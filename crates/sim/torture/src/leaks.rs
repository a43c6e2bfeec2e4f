//! Checks members for memory and file descriptor leaks under steady load without faults.
//!
//! Clients, connections, watchers and leases churn continuously. After each round the clients
//! disconnect, their data is deleted and compacted, the log is truncated, and each member's
//! resource usage is sampled. Usage must not grow with the number of rounds.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context, ensure};
use synod_base::Xoshiro256;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use synod_etcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, SnapshotRequest,
};
use synod_store::LeaseId;

use crate::client::etcd::{connect, revision};
use crate::client::load::{LoadGenerator, RoundContext};
use crate::client::{LoadClient, etcd, watcher};
use crate::cluster::{ClusterEnv, ProcessCluster};
use crate::history::{Micros, RunClock};
use crate::members;
use crate::network::RAFT_MEMBERS;

/// Duration of the load between samples.
const ROUND_DURATION: Duration = Duration::from_secs(30);
/// Time for a member to notice that its clients have disconnected.
const SETTLE_DELAY: Duration = Duration::from_secs(2);
/// Lifetime of each short-lived client.
const CHURN_INTERVAL: Duration = Duration::from_millis(50);

/// Growth that is attributed to the allocator rather than to a leak.
const MEMORY_SLACK_MIB: f64 = 8.0;
const MEMORY_SLACK_RATIO: f64 = 0.10;
const FILES_SLACK: usize = 3;

/// Filler written per round. It exceeds the log that a member retains for lagging peers, so the
/// retained size is the same at every sample.
const FILLER_MIB: usize = 20;
const VALUE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug)]
struct ResourceSample {
    memory_mib: f64,
    open_files: usize,
    threads: usize,
}

/// Runs for `minutes` and reports the members whose usage grew.
pub(crate) async fn run(minutes: f64, seed: u64, env: ClusterEnv) -> anyhow::Result<Vec<String>> {
    let mut rng = Xoshiro256::new(seed);
    let mut cluster = ProcessCluster::start(env).await.context("failed to start the cluster")?;
    let (clock, serials) = (RunClock::start(), Arc::new(AtomicU64::new(1)));
    let mut samples: Vec<[ResourceSample; RAFT_MEMBERS]> = Vec::new();
    println!("{:>7}  {}", "minutes", "    MiB  files  threads".repeat(RAFT_MEMBERS));
    while clock.now() < (minutes * 60e6) as Micros {
        let round = RoundContext::new(clock, samples.len() + 1, &serials);
        let first_revision = members::newest_revision(&cluster).await? + 1;
        let addresses = cluster.addresses();
        let load = LoadGenerator::start(&addresses, None, first_revision, &mut rng, round);
        // The churn runs until the timeout cancels it.
        let _ = tokio::time::timeout(ROUND_DURATION, churn_clients(&addresses)).await;
        let _ = load.finish().await?;
        reset_store(&addresses[0].0).await?;
        for (etcd, _) in &addresses {
            truncate_log(etcd).await?;
        }
        tokio::time::sleep(SETTLE_DELAY).await;
        cluster.wait_until_healthy().await?;
        let usage = sample(&cluster)?;
        let cells = usage.iter().map(|sample| {
            format!("{:7.1}{:7}{:9}", sample.memory_mib, sample.open_files, sample.threads)
        });
        println!("{:7.1}  {}", clock.now() as f64 / 60e6, cells.collect::<String>());
        samples.push(usage);
    }
    ensure!(
        samples.len() >= 6,
        "at least six rounds are needed to distinguish a leak from warm-up; raise --minutes"
    );
    Ok((0..RAFT_MEMBERS).filter_map(|index| check_growth(&cluster, index, &samples)).collect())
}

/// Repeatedly opens a connection, a lease and a watch, and drops them without cleanup.
async fn churn_clients(members: &[(String, String)]) {
    let mut number = 0;
    loop {
        let addresses: Vec<String> = members.iter().map(|(etcd, _)| etcd.clone()).collect();
        let mut client = LoadClient::Etcd(etcd::EtcdLoadClient::new(&addresses, number));
        let lease: Option<LeaseId> = client.grant(Duration::from_secs(2)).await;
        let watch = watcher::watch_all(&addresses[number % addresses.len()]).await;
        tokio::time::sleep(CHURN_INTERVAL).await;
        drop((client, lease, watch));
        number += 1;
    }
}

/// Fills the retained log, then deletes all keys and compacts the history.
async fn reset_store(member: &str) -> anyhow::Result<()> {
    let mut kv = KvClient::new(connect(member));
    for _ in 0..FILLER_MIB {
        let (key, value) = (b"filler".to_vec().into(), vec![0; VALUE_BYTES].into());
        kv.put(PutRequest { key, value, ..PutRequest::default() }).await?;
    }
    let delete_all =
        DeleteRangeRequest { key: vec![0].into(), range_end: vec![0].into(), prev_kv: false };
    let deleted = kv.delete_range(delete_all).await?.into_inner();
    let revision = revision(deleted.header.as_ref()).cast_signed();
    kv.compact(CompactionRequest { revision, physical: true }).await?;
    Ok(())
}

/// Triggers a snapshot, because a member keeps its log in memory between snapshots.
async fn truncate_log(member: &str) -> anyhow::Result<()> {
    let mut maintenance = MaintenanceClient::new(connect(member));
    let mut parts = maintenance.snapshot(SnapshotRequest {}).await?.into_inner();
    while parts.message().await?.is_some() {}
    Ok(())
}

fn sample(cluster: &ProcessCluster) -> anyhow::Result<[ResourceSample; RAFT_MEMBERS]> {
    let mut samples = [ResourceSample { memory_mib: 0.0, open_files: 0, threads: 0 }; RAFT_MEMBERS];
    for (index, sample) in samples.iter_mut().enumerate() {
        let pid = cluster.pid(index).context("a member is not running")?;
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let status_field = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            let digits = line.and_then(|line| line.split_whitespace().next());
            digits
                .and_then(|digits| digits.parse::<usize>().ok())
                .context("failed to parse the member's /proc status")
        };
        *sample = ResourceSample {
            memory_mib: status_field("RssAnon:")? as f64 / 1024.0,
            open_files: fs::read_dir(format!("/proc/{pid}/fd"))?.count(),
            threads: status_field("Threads:")?,
        };
    }
    Ok(samples)
}

/// Compares the median usage in the last third of the samples with that in the middle third.
fn check_growth(
    cluster: &ProcessCluster,
    index: usize,
    samples: &[[ResourceSample; RAFT_MEMBERS]],
) -> Option<String> {
    let third = samples.len() / 3;
    let member_samples = |samples: &[[ResourceSample; RAFT_MEMBERS]]| -> Vec<ResourceSample> {
        samples.iter().map(|round| round[index]).collect()
    };
    let (before, after) =
        (member_samples(&samples[third..2 * third]), member_samples(&samples[2 * third..]));
    let memory =
        |samples: &[ResourceSample]| median(samples.iter().map(|sample| sample.memory_mib));
    let files =
        |samples: &[ResourceSample]| median(samples.iter().map(|sample| sample.open_files as f64));
    let memory_limit_mib = memory(&before) * (1.0 + MEMORY_SLACK_RATIO) + MEMORY_SLACK_MIB;
    let has_grown =
        memory(&after) > memory_limit_mib || files(&after) > files(&before) + FILES_SLACK as f64;
    has_grown.then(|| {
        format!(
            "{} may leak: {:.1} MiB and {} files, up from {:.1} MiB and {} files",
            cluster.name(index),
            memory(&after),
            files(&after),
            memory(&before),
            files(&before)
        )
    })
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}
