//! Benchmarks the gateway's cost per request against nginx and Envoy.
//!
//! All proxies forward to the same loopback endpoint, with one worker thread, keep-alive on both
//! sides and no access log. They get the same load in rotation: `A B C A B C ..`. The reliable
//! figures are CPU time per request and the ratio to nginx; latency depends on background load. A
//! proxy that is not installed is reported as skipped.
//!
//! The endpoint, the load generator and our proxy are roles of `request_cost`, a bench of
//! `synod-proxy`. If `SYNOD_BINARY` is set, the gateway of that binary is measured too, with
//! metrics and traces on.

mod proxy;
mod results;

use std::path::{Path, PathBuf};

use anyhow::Context;

use proxy::{BenchProxy, ProxyConfigDir};
use results::{GatewaySample, table};

use crate::build;
use crate::child::ChildGuard;

/// Benchmark options.
#[derive(clap::Args)]
pub(crate) struct BenchGatewayOptions {
    /// Runs per proxy; the table shows the medians.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=50))]
    rounds: u32,
    /// Requests per run, over 32 connections.
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u32).range(100..=2_000_000))]
    requests: u32,
    /// The profile that our proxy is built with.
    #[arg(long, default_value = "release")]
    profile: String,
    /// Another build of `request_cost` to compare with, such as one from before a change.
    #[arg(long)]
    beside: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, options: &BenchGatewayOptions) -> anyhow::Result<()> {
    let request_cost = build::bench(root, "synod-proxy", "request_cost", &options.profile)?;
    let config_dir = ProxyConfigDir::new()?;
    let endpoint = ChildGuard::start_and_read(&request_cost, &["upstream"])?;
    let mut proxies = vec![
        BenchProxy::start_role("relay", &request_cost, endpoint.first_line())?,
        BenchProxy::start_role("proxy", &request_cost, endpoint.first_line())?,
    ];
    if let Some(synod) = build::installed_synod()? {
        proxies.push(proxy::start_installed_gateway(&config_dir, &synod, &request_cost)?);
    }
    if let Some(other) = &options.beside {
        proxies.push(BenchProxy::start_other_build(other, endpoint.first_line())?);
    }
    for (name, start) in [
        (
            "nginx",
            proxy::start_nginx as fn(&ProxyConfigDir, &Path, &str) -> anyhow::Result<BenchProxy>,
        ),
        ("envoy", proxy::start_envoy),
    ] {
        match build::find_program(name) {
            Some(program) => proxies.push(start(&config_dir, &program, endpoint.first_line())?),
            None => eprintln!("SKIPPED: {name} is not on PATH; install it to include it"),
        }
    }
    let mut measured = vec![Vec::new(); proxies.len()];
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        for (proxy, samples) in proxies.iter().zip(&mut measured) {
            samples.push(run_load(&request_cost, proxy, options.requests)?);
        }
    }
    let names = proxies.iter().map(|proxy| proxy.name.as_str());
    let rows: Vec<_> = names.zip(measured.iter().map(Vec::as_slice)).collect();
    println!("{}", table(&rows));
    Ok(())
}

fn run_load(
    request_cost: &Path,
    proxy: &BenchProxy,
    requests: u32,
) -> anyhow::Result<GatewaySample> {
    let (requests, pid) = (requests.to_string(), proxy.pid.to_string());
    let mut load =
        ChildGuard::start_and_read(request_cost, &["load", &proxy.address, &requests, &pid])
            .with_context(|| format!("{} failed under load", proxy.name))?;
    load.wait()?;
    GatewaySample::parse(load.first_line())
}
