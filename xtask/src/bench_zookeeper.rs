//! Benchmarks three Synod members against three ZooKeeper servers, with `interop/zookeeper/bench`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{build, cargo, disk, interop};

#[derive(clap::Args)]
pub(crate) struct BenchZookeeperOptions {
    /// Runs each workload briefly, with few nodes.
    #[arg(long)]
    quick: bool,
    /// Measures only Synod.
    #[arg(long)]
    alone: bool,
}

pub(crate) fn run(root: &Path, options: &BenchZookeeperOptions) -> anyhow::Result<()> {
    let libraries = interop::clients_dir(root).join("zookeeper/lib");
    ensure!(
        options.alone || libraries.is_dir(),
        "{} is missing; run interop/install.sh or pass --alone",
        libraries.display()
    );
    let synod = build::synod(root, "release")?;
    let dir =
        tempfile::Builder::new().prefix("bench-zookeeper-").tempdir_in(cargo::target_dir(root))?;
    disk::ensure_on_disk(dir.path())?;
    println!("{}", disk::sync_times(dir.path())?);

    let program = dir.path().join("bench");
    let mut build = Command::new("go");
    build.args(["build", "-buildvcs=false", "-o"]).arg(&program);
    let built = build.current_dir(root.join("interop/zookeeper/bench")).status();
    ensure!(
        built.context("the load generator needs Go")?.success(),
        "failed to build the load generator"
    );

    let mut bench = Command::new(program);
    bench.arg("-synod").arg(synod).arg("-dir").arg(dir.path());
    if !options.alone {
        bench.arg("-zookeeper").arg(libraries);
    }
    ensure!(
        bench.args(options.quick.then_some("-quick")).status()?.success(),
        "the benchmark failed"
    );
    Ok(())
}
