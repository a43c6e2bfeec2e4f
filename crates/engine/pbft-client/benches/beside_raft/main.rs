//! What PBFT costs beside Raft. `cargo xtask bench-pbft` builds and runs it.
//!
//! Members are real processes that sync every write. They share the processors with each other and
//! with the clients, which run on one thread. Each turn has a new cluster, and the cases take turns.

mod cluster;
mod load;
mod report;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Parser;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

use crate::cluster::{Cluster, Consensus};
use crate::load::{CALLERS, Figures};

/// A slow member stands still for the first time, and then runs for the second.
const SLOW: [Duration; 2] = [Duration::from_millis(80), Duration::from_millis(20)];

#[derive(Parser)]
struct Options {
    /// The `synod` to measure. Without one nothing is measured, as under `cargo bench --workspace`.
    #[arg(long)]
    synod: Option<PathBuf>,
    /// Where the members keep their data.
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
enum Clients {
    /// Each caller has its own session and connections.
    Separate,
    Shared,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    Raft,
    Pbft,
    SilentBackup,
    SlowBackup,
    SlowPrimary,
}

const CASES: [Case; 5] =
    [Case::Raft, Case::Pbft, Case::SilentBackup, Case::SlowBackup, Case::SlowPrimary];

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let Some(synod) = &options.synod else {
        eprintln!("SKIPPED: run this as `cargo xtask bench-pbft`");
        return Ok(());
    };
    // Each separate client has a connection to each member.
    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files })?;
    let start = async |consensus| Cluster::start(consensus, synod, &options.dir).await;
    let mut report = report::Report::default();
    for round in 1..=options.rounds {
        for (clients, case) in [Clients::Separate, Clients::Shared]
            .into_iter()
            .flat_map(|it| CASES.map(|case| (it, case)))
        {
            let cluster = start(if case == Case::Raft { Consensus::Raft } else { Consensus::Pbft });
            let time = Duration::from_secs(options.seconds);
            let figures = turn(&cluster.await?, clients, case, time).await;
            let figures = figures.with_context(|| format!("{clients:?} clients, {case:?}"))?;
            eprintln!("round {round}: {clients:?} clients, {case:?}: {:.0} puts/s", figures.rate);
            report.turns.entry((clients, case)).or_default().push(figures);
        }
        report.outages.push(outage(&start(Consensus::Pbft).await?).await?);
    }
    print!("{report}");
    Ok(())
}

async fn turn(
    cluster: &Cluster,
    clients: Clients,
    case: Case,
    time: Duration,
) -> anyhow::Result<Figures> {
    let mut stores = vec![cluster.client().await?];
    while stores.len() < CALLERS {
        let is_shared = clients == Clients::Shared;
        stores.push(if is_shared { stores[0].clone() } else { cluster.client().await? });
    }
    tokio::select! {
        figures = load::run(stores, time) => figures,
        Err(error) = hinder(cluster, case) => Err(error),
    }
}

/// Does to a member what the case says, until the future is dropped.
async fn hinder(cluster: &Cluster, case: Case) -> anyhow::Result<()> {
    let backup = (cluster.leader() + 1) % cluster.size();
    let slow = match case {
        Case::Pbft | Case::Raft => return Ok(()),
        Case::SilentBackup => return cluster.signal(backup, Signal::STOP),
        Case::SlowBackup => backup,
        Case::SlowPrimary => cluster.leader(),
    };
    loop {
        for (signal, time) in [Signal::STOP, Signal::CONT].into_iter().zip(SLOW) {
            cluster.signal(slow, signal)?;
            tokio::time::sleep(time).await;
        }
    }
}

/// The time from the primary's death to the first commit.
async fn outage(cluster: &Cluster) -> anyhow::Result<Duration> {
    let store = cluster.client().await?;
    load::put(&*store, 0).await?;
    cluster.signal(cluster.leader(), Signal::KILL)?;
    let killed = Instant::now();
    load::put(&*store, 0).await.context("nothing commits after the primary's death")?;
    Ok(killed.elapsed())
}
