//! Four members that run PBFT beside three that run Raft, on this machine and its disk.
//!
//! `beside_raft`, a bench of `synod-pbft-client`, starts the members and measures. Here both are built.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{build, disk};

/// How much is measured.
#[derive(clap::Args)]
pub(crate) struct BenchPbftOptions {
    /// How often each case gets its turn; the medians of all turns are shown.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=50))]
    rounds: u32,
    /// How long a turn is measured.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Where the members keep their data: a folder on a disk [default: the folder `target`].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The `synod` to measure [default: `$SYNOD_BINARY`, or a fresh build].
    #[arg(long, value_name = "FILE")]
    synod: Option<PathBuf>,
    /// The profile of what is built.
    #[arg(long, default_value = "release")]
    profile: String,
}

/// Measures and prints.
pub(crate) fn run(root: &Path, options: &BenchPbftOptions) -> anyhow::Result<()> {
    let synod = match &options.synod {
        Some(synod) => synod.clone(),
        None => build::synod(root, &options.profile)?,
    };
    let mut bench =
        Command::new(build::bench(root, "synod-pbft-client", "beside_raft", &options.profile)?);
    let parent = options.dir.clone().unwrap_or_else(|| root.join("target"));
    fs::create_dir_all(&parent).with_context(|| format!("{} is no folder", parent.display()))?;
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
    let status = bench.status().context("the bench cannot be started")?;
    ensure!(status.success(), "the bench ended with {status}");
    Ok(())
}
