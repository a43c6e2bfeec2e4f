//! Benchmarks the gateway's CPU time per request against nginx, HAProxy and Envoy.
//!
//! The gateway is that of a `synod` binary, started by `synod up`. All proxies forward to the same
//! kind of backend, and get the same load from wrk in rotation: `A B C A B C ..`. The reliable
//! figures are the ratios of CPU time; latency depends on background load.

mod gateway;
mod hop;
mod load;
mod peers;
mod results;

use std::path::{Path, PathBuf};

use anyhow::Context;

use self::load::BenchCase;
use crate::build;

#[derive(clap::Args)]
pub(crate) struct BenchGatewayOptions {
    /// Runs per case; the table shows the medians.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=50))]
    rounds: u32,
    /// The length of a run.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=60))]
    seconds: u32,
    /// Another `synod` binary, such as an earlier release, to measure on a plain route.
    #[arg(long, value_name = "FILE")]
    beside: Option<PathBuf>,
    /// Measures a hop between two nodes instead, beside two Envoys with mutual TLS.
    #[arg(long, conflicts_with = "beside")]
    hop: bool,
    /// The `synod` binary to measure, instead of a new release build.
    #[arg(long, value_name = "FILE")]
    synod: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, options: &BenchGatewayOptions) -> anyhow::Result<()> {
    for program in ["nginx", "openssl", "wrk"] {
        build::find_program(program).with_context(|| format!("install {program}"))?;
    }
    let synod = options.synod.clone().map_or_else(|| build::synod(root, "release"), Ok)?;
    let temp_dir = tempfile::tempdir()?;
    let dir = temp_dir.path();
    let mut cases = Vec::new();
    if options.hop {
        peers::create_certificate(dir)?;
        let _envoys = hop::start_envoys(dir, &mut cases)?;
        let _nodes = hop::start_nodes(dir, &synod, &mut cases)?;
        return compare("hop between nodes", &cases, dir, options);
    }
    let _peers = peers::start_all(dir, &mut cases)?;
    let mut daemons = vec![
        gateway::start_plain(dir, &synod, "synod", 10, &mut cases)?,
        gateway::start_plain(dir, &synod, "synod, 10,000 routes", 10_000, &mut cases)?,
        gateway::start_public(dir, &synod, &mut cases)?,
    ];
    if let Some(other) = &options.beside {
        daemons.push(gateway::start_plain(dir, other, "beside", 10, &mut cases)?);
    }
    for (title, is_tls) in [("plain route", false), ("TLS and rate limit", true)] {
        let cases: Vec<_> = cases.iter().filter(|case| case.is_tls == is_tls).copied().collect();
        compare(title, &cases, dir, options)?;
    }
    Ok(())
}

fn compare(
    title: &str,
    cases: &[BenchCase],
    dir: &Path,
    options: &BenchGatewayOptions,
) -> anyhow::Result<()> {
    let mut measured = vec![Vec::new(); cases.len()];
    for round in 1..=options.rounds {
        eprintln!("{title}: round {round} of {}", options.rounds);
        for (case, samples) in cases.iter().zip(&mut measured) {
            let sample = case.measure(dir, options.seconds);
            samples.push(sample.with_context(|| format!("{} failed under load", case.name))?);
        }
    }
    let names = cases.iter().map(|case| case.name);
    let rows: Vec<_> = names.zip(measured.iter().map(Vec::as_slice)).collect();
    println!("{}\n", results::table(title, &rows));
    Ok(())
}
