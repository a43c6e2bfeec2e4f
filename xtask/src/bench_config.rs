//! Measures the time from `config set` to the last waiting reader, beside an etcd watch.
//!
//! This module starts the servers. The client is `config`, a bench of `xtask/bench`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::bench_etcd::cluster::{ClusterKind, arguments, free_ports};
use crate::child::ChildGuard;
use crate::daemon::PrivateDaemon;
use crate::{build, cargo, disk, interop};

/// The service uses the configuration, so each change also writes a job and replaces a file.
const MANIFEST: &str = r#"
app = "bench"

[config.settings]
format = "yaml"
value = "round: none"

[service.reader]
run = "sleep 100000"
files = { "settings.yaml" = "config.settings" }
reload = "none"
"#;

#[derive(clap::Args)]
pub(crate) struct BenchConfigOptions {
    /// Waiting readers, each on its own connection.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=2000))]
    readers: u32,
    /// Changes per case.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The load client [default: a fresh release build].
    #[arg(long, value_name = "FILE")]
    client: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, options: &BenchConfigOptions) -> anyhow::Result<()> {
    let synod = build::synod(root, "release")?;
    let client = match &options.client {
        Some(file) => std::path::absolute(file)?,
        None => build::bench(root, "synod-bench", "config", "release")?,
    };
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let parent = cargo::target_dir(root);
    fs::create_dir_all(&parent)?;
    let dir = tempfile::Builder::new().prefix("bench-config-").tempdir_in(parent)?;
    disk::ensure_on_disk(dir.path())?;
    println!("{}", disk::sync_times(dir.path())?);

    let daemon = PrivateDaemon::new(&synod, dir.path())?;
    daemon.up("bench", MANIFEST, &[])?;
    let variables =
        daemon.run(&["exec", "bench/reader", "--", "printenv", "SYNOD_URL", "SYNOD_TOKEN"])?;
    let etcd = start_etcd(root, dir.path())?;
    let status = Command::new(client)
        .args([options.readers.to_string(), options.rounds.to_string()])
        .args(etcd.as_ref().map(|(address, _)| address))
        .env("SYNOD_BINARY", synod)
        .envs(daemon.env())
        .envs(["SYNOD_URL", "SYNOD_TOKEN"].into_iter().zip(variables.lines()))
        .current_dir(dir.path())
        .status();
    ensure!(status.context("failed to start the benchmark")?.success(), "the benchmark failed");
    Ok(())
}

/// Starts one member, as the daemon has, and returns its address.
fn start_etcd(root: &Path, dir: &Path) -> anyhow::Result<Option<(String, ChildGuard)>> {
    let configured = std::env::var_os("SYNOD_ETCD").map(PathBuf::from);
    let Some(etcd) =
        configured.or_else(|| build::find_program("etcd")).or_else(|| interop::etcd(root))
    else {
        eprintln!(
            "SKIPPED: etcd is missing; run `interop/install.sh target/clients`, or set SYNOD_ETCD"
        );
        return Ok(None);
    };
    let ports = free_ports(2)?;
    let peers = [format!("n0=http://127.0.0.1:{}", ports[1])];
    let args = arguments(ClusterKind::Etcd, 0, ports[0], ports[1], &peers, &dir.join("etcd"));
    let address = format!("127.0.0.1:{}", ports[0]);
    let process = ChildGuard::start_and_connect(Command::new(etcd).args(args), &address)?;
    Ok(Some((address, process)))
}
