//! Compares the performance of PBFT and Raft. `cargo xtask bench-pbft` builds and runs it.
//!
//! Members are real processes that sync every write. They share the processors with each other and
//! with the clients, which run on one thread. Each run uses a new cluster, and the cases are
//! interleaved.

mod cluster;
mod load;
mod report;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Parser;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

use crate::cluster::{BenchCluster, BenchConsensus};
use crate::load::{CALLERS, PutStats};

/// A slow member is alternately stopped for the first duration and running for the second.
const SLOW_DUTY_CYCLE: [Duration; 2] = [Duration::from_millis(80), Duration::from_millis(20)];

#[derive(Parser)]
struct PbftBenchArgs {
    /// The `synod` to measure. Without one nothing is measured, as under `cargo bench --workspace`.
    #[arg(long)]
    synod: Option<PathBuf>,
    /// The directory for the members' data.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// `cargo bench` passes it.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ClientSharing {
    /// Each caller has its own session and connections.
    Separate,
    Shared,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ConsensusCase {
    Raft,
    Pbft,
    SilentBackup,
    SlowBackup,
    SlowPrimary,
}

const CASES: [ConsensusCase; 5] = [
    ConsensusCase::Raft,
    ConsensusCase::Pbft,
    ConsensusCase::SilentBackup,
    ConsensusCase::SlowBackup,
    ConsensusCase::SlowPrimary,
];

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let args = PbftBenchArgs::parse();
    let Some(synod) = &args.synod else {
        eprintln!("SKIPPED: run this as `cargo xtask bench-pbft`");
        return Ok(());
    };
    // Raise the open file limit, because each separate client connects to every member.
    let open_files_max = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: open_files_max, maximum: open_files_max })?;
    let start = async |consensus| BenchCluster::start(consensus, synod, &args.dir).await;
    let mut report = report::ComparisonReport::default();
    for round in 1..=args.rounds {
        for (sharing, case) in [ClientSharing::Separate, ClientSharing::Shared]
            .into_iter()
            .flat_map(|it| CASES.map(|case| (it, case)))
        {
            let cluster = start(if case == ConsensusCase::Raft {
                BenchConsensus::Raft
            } else {
                BenchConsensus::Pbft
            });
            let duration = Duration::from_secs(args.seconds);
            let stats = run_case(&cluster.await?, sharing, case, duration).await;
            let stats = stats.with_context(|| format!("{sharing:?} clients, {case:?}"))?;
            eprintln!("round {round}: {sharing:?} clients, {case:?}: {:.0} puts/s", stats.rate);
            report.runs.entry((sharing, case)).or_default().push(stats);
        }
        report.failover_times.push(measure_failover(&start(BenchConsensus::Pbft).await?).await?);
    }
    print!("{report}");
    Ok(())
}

async fn run_case(
    cluster: &BenchCluster,
    sharing: ClientSharing,
    case: ConsensusCase,
    duration: Duration,
) -> anyhow::Result<PutStats> {
    let mut stores = vec![cluster.client().await?];
    while stores.len() < CALLERS {
        let is_shared = sharing == ClientSharing::Shared;
        stores.push(if is_shared { stores[0].clone() } else { cluster.client().await? });
    }
    tokio::select! {
        stats = load::run(stores, duration) => stats,
        Err(error) = inject_fault(cluster, case) => Err(error),
    }
}

/// Stops or slows a member as `case` requires, until the future is dropped.
async fn inject_fault(cluster: &BenchCluster, case: ConsensusCase) -> anyhow::Result<()> {
    let backup = (cluster.leader() + 1) % cluster.size();
    let slow_member = match case {
        ConsensusCase::Pbft | ConsensusCase::Raft => return Ok(()),
        ConsensusCase::SilentBackup => return cluster.signal(backup, Signal::STOP),
        ConsensusCase::SlowBackup => backup,
        ConsensusCase::SlowPrimary => cluster.leader(),
    };
    loop {
        for (signal, duration) in [Signal::STOP, Signal::CONT].into_iter().zip(SLOW_DUTY_CYCLE) {
            cluster.signal(slow_member, signal)?;
            tokio::time::sleep(duration).await;
        }
    }
}

/// Measures the time from killing the primary to the first commit.
async fn measure_failover(cluster: &BenchCluster) -> anyhow::Result<Duration> {
    let store = cluster.client().await?;
    load::put(&*store, 0).await?;
    cluster.signal(cluster.leader(), Signal::KILL)?;
    let killed_at = Instant::now();
    load::put(&*store, 0).await.context("failed to commit after killing the primary")?;
    Ok(killed_at.elapsed())
}
