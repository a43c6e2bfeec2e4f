//! What a request costs our gateway beside nginx and Envoy.
//!
//! All stand before the same endpoint on the loopback interface, each with one thread that moves
//! bytes, kept connections on both sides and no access log, and get the same load in turns:
//! `A B C A B C ..`. CPU time per request and the ratio to nginx are what to trust; latency depends
//! on what else the machine does. A proxy that is not installed is left out, and that is said.
//!
//! Endpoint, load and our proxy are roles of the program `request_cost`, a bench of `synod-proxy`.
//! If `SYNOD_BINARY` is set, the gateway of that binary is measured too, with metrics and traces on.

mod contender;
mod figures;

use std::path::{Path, PathBuf};

use anyhow::Context;

use contender::{Contender, Workplace};
use figures::{Figures, table};

use crate::build;
use crate::child::Child;

/// How much is measured.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// How often each proxy gets its turn; the medians of all turns are shown.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=50))]
    rounds: u32,
    /// Requests per turn, over 32 connections.
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u32).range(100..=2_000_000))]
    requests: u32,
    /// The profile that our proxy is built with.
    #[arg(long, default_value = "release")]
    profile: String,
    /// Another build of `request_cost` to compare ours with: before and after a change.
    #[arg(long)]
    beside: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let request_cost = build::bench(root, "synod-proxy", "request_cost", &options.profile)?;
    let place = Workplace::new()?;
    let endpoint = Child::start_and_read(&request_cost, &["upstream"])?;
    let mut contenders = vec![
        Contender::role("relay", &request_cost, endpoint.line())?,
        Contender::role("proxy", &request_cost, endpoint.line())?,
    ];
    if let Some(synod) = build::installed_synod()? {
        contenders.push(contender::installed(&place, &synod, &request_cost)?);
    }
    if let Some(other) = &options.beside {
        contenders.push(Contender::beside(other, endpoint.line())?);
    }
    for (name, start) in [
        ("nginx", contender::nginx as fn(&Workplace, &Path, &str) -> anyhow::Result<Contender>),
        ("envoy", contender::envoy),
    ] {
        match build::find_program(name) {
            Some(program) => contenders.push(start(&place, &program, endpoint.line())?),
            None => eprintln!("SKIPPED: {name} is not on PATH; install it to see it compared"),
        }
    }
    let mut measured = vec![Vec::new(); contenders.len()];
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        for (contender, turns) in contenders.iter().zip(&mut measured) {
            turns.push(load(&request_cost, contender, options.requests)?);
        }
    }
    let names = contenders.iter().map(|contender| contender.name.as_str());
    let rows: Vec<_> = names.zip(measured.iter().map(Vec::as_slice)).collect();
    println!("{}", table(&rows));
    Ok(())
}

fn load(request_cost: &Path, contender: &Contender, requests: u32) -> anyhow::Result<Figures> {
    let (requests, pid) = (requests.to_string(), contender.pid.to_string());
    let mut load =
        Child::start_and_read(request_cost, &["load", &contender.address, &requests, &pid])
            .with_context(|| format!("{} does not bear the load", contender.name))?;
    load.wait()?;
    Figures::parse(load.line())
}
