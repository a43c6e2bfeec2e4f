//! `cargo xtask torture`: what the simulator can't know, tried on real processes.
//!
//! The simulator runs the same cores through millions of faults, but it replaces the kernel, the disk,
//! the sockets and the fronts. Here members run as they do in production, each on its own wires,
//! while a nemesis kills, pauses, cuts, delays, fills, replaces and restarts them, and clients of both
//! protocols go on working. Then everything they were told is checked ([`check`]).
//!
//! The seed decides which faults come when and what clients ask; what meets what is up to the machine. So
//! a seed repeats a test, not a run, and the history file is what shows a failure.
//!
//! With `--apps` the victims are [`apps`] and the commands that run them.

mod apps;
mod bulk;
mod check;
mod client;
mod cluster;
mod consensus;
mod disk;
mod fault;
mod history;
mod leaks;
mod machine;
mod members;
mod nemesis;
mod network;
mod options;
mod parties;
mod report;
mod torture;
mod truth;
mod wall_clock;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Parser;

use crate::cluster::Ground;
use crate::consensus::Consensus;
use crate::disk::Disk;
use crate::machine::INTERRUPTED;
use crate::network::{Network, PLACES};
use crate::options::Options;
use crate::parties::PARTIES;
use crate::report::Report;
use crate::wall_clock::WallClocks;

fn main() -> ExitCode {
    let ended = match std::env::args_os().nth(1).is_some_and(|word| word == apps::program::PLAY) {
        true => apps::program::play(&std::env::args().skip(2).collect::<Vec<_>>()),
        false => prepare_and_run(&Options::parse()),
    };
    match ended {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn prepare_and_run(options: &Options) -> anyhow::Result<ExitCode> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is set")?;
    let seed = options.seed.unwrap_or(now.as_secs());
    if options.apps {
        return apps::run(options, seed);
    }
    let is_own = machine::enter()?;
    let folder = options.dir.join(format!("{seed}-{}", now.as_secs()));
    fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let folder = folder.canonicalize()?;
    let begins_with = options.from.as_ref().unwrap_or(&options.synod);
    let ground = ground(begins_with, options.consensus, &folder, is_own, seed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // One thread bounds what the clients cost the machine.
    let clients = tokio::task::LocalSet::new();
    let ended = clients.block_on(&runtime, async {
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => None,
            ended = run(options, seed, ground) => Some(ended),
        }
    });
    let Some(ended) = ended else {
        remove(&folder)?;
        return Ok(ExitCode::from(INTERRUPTED));
    };
    let found = ended.unwrap_or_else(|error| vec![format!("{error:#}")]);
    if found.is_empty() {
        remove(&folder)?;
        println!("nothing was found");
        return Ok(ExitCode::SUCCESS);
    }
    println!("\nFOUND: {}", found[0]);
    keep_small_disk(&folder)?;
    fs::write(folder.join("found.txt"), found.join("\n\n"))?;
    println!("\n{} in all. Data, logs, history and found.txt: {}", found.len(), folder.display());
    println!("again: cargo xtask torture --seed {seed} {}", options.repeated());
    Ok(ExitCode::FAILURE)
}

async fn run(options: &Options, seed: u64, ground: Ground) -> anyhow::Result<Vec<String>> {
    if options.leaks {
        return leaks::run(options.minutes(), seed, ground).await;
    }
    println!("seed {seed}, data in {}", ground.folder.display());
    let mut report = Report::default();
    let ended = torture::run(options, seed, ground, &mut report).await;
    println!("\n{report}");
    ended
}

fn ground(
    synod: &Path,
    consensus: Consensus,
    folder: &Path,
    is_own: bool,
    seed: u64,
) -> anyhow::Result<Ground> {
    let places = if consensus == Consensus::Pbft { PARTIES } else { PLACES };
    let network = match is_own {
        true => Network::lay(places)?,
        false => Network::Shared { net: [1 + (seed % 254) as u8, std::process::id() as u8] },
    };
    let disk = (is_own && consensus == Consensus::Raft).then(|| Disk::mount(folder)).transpose()?;
    let synod: PathBuf = synod.canonicalize().with_context(|| synod.display().to_string())?;
    let clocks = WallClocks::find(folder);
    Ok(Ground { synod, consensus, places, folder: folder.to_owned(), network, clocks, disk })
}

/// What lies on the small disk would go with the machine.
fn keep_small_disk(folder: &Path) -> anyhow::Result<()> {
    let small = folder.join("small");
    if small.exists() {
        machine::run("cp", [Path::new("-a"), &small, &folder.join("small-kept")])?;
    }
    Ok(())
}

/// The small disk can't be removed while it is mounted, and goes with the machine: only what it lies on
/// is left, and that is an empty folder.
fn remove(folder: &Path) -> anyhow::Result<()> {
    disk::unmount(folder)?;
    fs::remove_dir_all(folder).with_context(|| folder.display().to_string())
}
