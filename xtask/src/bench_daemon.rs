//! Runs a benchmark of `xtask/bench` on the binary in `SYNOD_BINARY`, or on a fresh release build.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::build;

#[derive(clap::Args)]
pub(crate) struct BenchDaemonOptions {
    /// The benchmark; `platform` measures start-up and memory.
    #[arg(value_parser = ["platform", "sagas", "telemetry"])]
    name: String,
    /// Arguments for the benchmark, such as the number of days for `telemetry`.
    arguments: Vec<String>,
}

pub(crate) fn run(root: &Path, options: &BenchDaemonOptions) -> anyhow::Result<()> {
    let synod = build::synod(root, "release")?;
    let bench = build::bench(root, "synod-bench", &options.name, "release")?;
    let status = Command::new(bench).args(&options.arguments).env("SYNOD_BINARY", synod).status();
    ensure!(status.context("failed to start the benchmark")?.success(), "the benchmark failed");
    Ok(())
}
