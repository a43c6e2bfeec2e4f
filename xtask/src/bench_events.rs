//! Benchmarks durable event publishing against Redis, PostgreSQL and NATS.
//!
//! All servers share this machine and one disk, sync every write, and get the same load from the
//! same client in rotation: `A B C A B C ..`. The client shares the CPUs with them, so ratios are
//! more reliable than rates. A server that is not installed is reported as skipped.
//!
//! The client is `events`, a bench of `synod-bench`.

mod baselines;
mod bench_app;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::bench_results::BenchSample;
use crate::child::ChildGuard;
use crate::median::median;
use crate::{build, disk};
use bench_app::BenchApp;

/// Benchmark options.
#[derive(clap::Args)]
pub(crate) struct BenchEventsOptions {
    /// Runs per server; the table shows the medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=50))]
    rounds: u32,
    /// Events per run, 1 KB each.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..=2_000_000))]
    events: u32,
    /// Concurrent publishers.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    publishers: u32,
    /// Parent of the servers' data directories; must be on a disk [default: `target`].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The `synod` to measure [default: `$SYNOD_BINARY`, or a fresh build].
    #[arg(long, value_name = "FILE")]
    synod: Option<PathBuf>,
    /// Measures only Synod.
    #[arg(long)]
    alone: bool,
}

/// A running server under test. Dropping it stops its processes.
pub(super) struct BenchServer {
    name: &'static str,
    /// The protocol name to pass to the load client.
    protocol: &'static str,
    address: String,
    secret: String,
    pids: String,
    can_replay: bool,
    _guard: Box<dyn std::any::Any>,
}

pub(crate) fn run(root: &Path, options: &BenchEventsOptions) -> anyhow::Result<()> {
    let synod = match &options.synod {
        Some(file) => file.clone(),
        None => build::synod(root, "release")?,
    };
    let load_client = build::bench(root, "synod-bench", "events", "release")?;
    let parent = options.dir.clone().unwrap_or_else(|| root.join("target"));
    fs::create_dir_all(&parent)
        .with_context(|| format!("failed to create {}", parent.display()))?;
    let dir = tempfile::Builder::new().prefix("bench-events-").tempdir_in(&parent)?;
    disk::ensure_on_disk(dir.path())?;
    println!("{}", disk::sync_times(dir.path())?);

    let single_member = BenchApp::start(&synod, &dir.path().join("one"), &[])?;
    let three_members = BenchApp::start(&synod, &dir.path().join("three"), &["--members", "3"])?;
    let delivery_latencies =
        [&single_member, &three_members].map(|ours| ours.measure_delivery(&load_client));
    let mut servers =
        vec![single_member.into_server("synod")?, three_members.into_server("synod×3")?];
    if !options.alone {
        servers.extend(baselines::start_all(dir.path())?);
    }
    for (operation, samples) in measure(options, &load_client, &servers)? {
        print_table(operation, &servers, &samples);
    }
    for (name, figures) in ["synod", "synod×3"].iter().zip(delivery_latencies) {
        println!("{name}, published to delivered at 1,000 events/s: {}", figures?);
    }
    Ok(())
}

/// The samples of one operation, indexed by server and then by round.
type SamplesByServer = Vec<Vec<BenchSample>>;

fn measure(
    options: &BenchEventsOptions,
    load_client: &Path,
    servers: &[BenchServer],
) -> anyhow::Result<[(&'static str, SamplesByServer); 2]> {
    let (publishers, events) = (options.publishers.to_string(), options.events.to_string());
    let mut published = vec![Vec::new(); servers.len()];
    let mut replayed = published.clone();
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        for (index, server) in servers.iter().enumerate() {
            published[index].push(server.run_load(
                load_client,
                "publish",
                &[&publishers, &events],
            )?);
            if server.can_replay {
                replayed[index].push(server.run_load(load_client, "replay", &[&events])?);
            }
        }
    }
    Ok([("publish", published), ("replay", replayed)])
}

/// Prints one line per server. The throughput ratio is the median of the per-round ratios, because
/// background load affects all runs of a round equally.
fn print_table(operation: &str, servers: &[BenchServer], samples: &SamplesByServer) {
    println!(
        "{operation:<12}{:>10}{:>10}{:>10}{:>12}{:>12}",
        "events/s", "p50 ms", "p99 ms", "CPU µs", "synod is ×"
    );
    for (server, server_samples) in
        servers.iter().zip(samples).filter(|(_, server_samples)| !server_samples.is_empty())
    {
        let median_of =
            |figure: fn(&BenchSample) -> f64| median(server_samples.iter().map(figure).collect());
        let pairs = samples[0].iter().zip(server_samples);
        let ratio = median(pairs.map(|(ours, other)| ours.per_s / other.per_s).collect());
        println!(
            "{:<12}{:>10.0}{:>10.2}{:>10.2}{:>12.1}{ratio:>12.2}",
            server.name,
            median_of(|sample| sample.per_s),
            median_of(|sample| sample.p50_ms),
            median_of(|sample| sample.p99_ms),
            median_of(|sample| sample.cpu_us),
        );
    }
}

impl BenchServer {
    fn run_load(
        &self,
        load_client: &Path,
        operation: &str,
        amounts: &[&str],
    ) -> anyhow::Result<BenchSample> {
        let target = [operation, self.protocol, &self.address, &self.secret];
        let args = [&target[..], amounts, &[&self.pids]].concat();
        let mut child = ChildGuard::start_and_read(load_client, &args)
            .with_context(|| format!("{} failed to {operation}", self.name))?;
        child.wait()?;
        BenchSample::parse(child.first_line())
    }
}
