//! Benchmarks four PBFT members against three Raft members on this machine.
//!
//! This module builds `synod` and `beside_raft`, a bench of `synod-pbft-client` that starts and
//! measures the members.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{build, disk};

/// Benchmark options.
#[derive(clap::Args)]
pub(crate) struct BenchPbftOptions {
    /// Runs per case; the table shows the medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=50))]
    rounds: u32,
    /// The duration of each run.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Parent of the members' data directories; must be on a disk [default: `target`].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The `synod` to measure [default: `$SYNOD_BINARY`, or a fresh build].
    #[arg(long, value_name = "FILE")]
    synod: Option<PathBuf>,
    /// The cargo profile to build with.
    #[arg(long, default_value = "release")]
    profile: String,
}

pub(crate) fn run(root: &Path, options: &BenchPbftOptions) -> anyhow::Result<()> {
    let synod = match &options.synod {
        Some(synod) => synod.clone(),
        None => build::synod(root, &options.profile)?,
    };
    let mut bench =
        Command::new(build::bench(root, "synod-pbft-client", "beside_raft", &options.profile)?);
    let parent = options.dir.clone().unwrap_or_else(|| root.join("target"));
    fs::create_dir_all(&parent)
        .with_context(|| format!("failed to create {}", parent.display()))?;
    let dir = tempfile::Builder::new().prefix("bench-pbft-").tempdir_in(&parent)?;
    disk::ensure_on_disk(dir.path())?;
    println!("{}", disk::sync_times(dir.path())?);
    bench.arg("--synod").arg(synod).arg("--dir").arg(dir.path());
    bench.args([
        "--rounds",
        &options.rounds.to_string(),
        "--seconds",
        &options.seconds.to_string(),
    ]);
    let status = bench.status().context("failed to start the benchmark")?;
    ensure!(status.success(), "the benchmark failed with {status}");
    Ok(())
}
