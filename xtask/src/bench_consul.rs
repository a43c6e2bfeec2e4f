//! Benchmarks three Synod servers against three Consul servers, with `interop/consul/bench`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{build, cargo, disk, interop};

#[derive(clap::Args)]
pub(crate) struct BenchConsulOptions {
    /// Runs one short round with few services.
    #[arg(long)]
    quick: bool,
    /// The `consul` to compare with [default: the one from `interop/install.sh`].
    #[arg(long, value_name = "FILE")]
    consul: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, options: &BenchConsulOptions) -> anyhow::Result<()> {
    let consul = options
        .consul
        .clone()
        .unwrap_or_else(|| interop::clients_dir(root).join("consul/bin/consul"));
    ensure!(
        consul.is_file(),
        "{} is missing; run interop/install.sh or pass --consul",
        consul.display()
    );
    let synod = build::synod(root, "release")?;
    let dir =
        tempfile::Builder::new().prefix("bench-consul-").tempdir_in(cargo::target_dir(root))?;
    disk::ensure_on_disk(dir.path())?;
    println!("{}", disk::sync_times(dir.path())?);

    let program = dir.path().join("bench");
    let mut build = Command::new("go");
    build.args(["build", "-buildvcs=false", "-o"]).arg(&program);
    let built = build.current_dir(root.join("interop/consul/bench")).status();
    ensure!(
        built.context("the load generator needs Go")?.success(),
        "failed to build the load generator"
    );

    let mut bench = Command::new(program);
    bench.arg("-synod").arg(synod).arg("-consul").arg(consul).arg("-dir").arg(dir.path());
    ensure!(
        bench.args(options.quick.then_some("-quick")).status()?.success(),
        "the benchmark failed"
    );
    Ok(())
}
