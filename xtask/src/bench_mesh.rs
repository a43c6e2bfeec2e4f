//! Runs the benchmark of `interop/mesh`, which measures the mesh beside two Envoy sidecars.

use std::env;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{build, interop};

#[derive(clap::Args)]
pub(crate) struct BenchMeshOptions {
    /// Takes each measurement once, only to show that it works.
    #[arg(long)]
    quick: bool,
}

pub(crate) fn run(root: &Path, options: &BenchMeshOptions) -> anyhow::Result<()> {
    let mut dirs = Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    let clients = interop::clients_dir(root);
    dirs.extend(["debian-nginx/usr/sbin", "envoy/envoy/_bin"].map(|dir| clients.join(dir)));
    for program in ["envoy", "nginx", "openssl", "wrk"] {
        ensure!(
            dirs.iter().any(|dir| dir.join(program).is_file()),
            "install {program}; `interop/install.sh target/clients` fetches envoy and nginx"
        );
    }
    let status = Command::new("python3")
        .args([root.join("interop/mesh/harness.py"), "bench".into()])
        .env("SYNOD_BINARY", build::synod(root, "release")?)
        .env("PATH", env::join_paths(dirs)?)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .envs(options.quick.then_some(("BENCH_QUICK", "1")))
        .status();
    ensure!(status.context("failed to start python3")?.success(), "the benchmark failed");
    Ok(())
}
