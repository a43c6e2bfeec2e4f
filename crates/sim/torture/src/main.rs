//! `cargo xtask torture`: fault testing with real processes.
//!
//! The simulator runs the core crates through millions of faults, but it replaces the kernel, the
//! disk, the sockets and the fronts. Here members run as in production, each in its own network
//! namespace. A fault injector (the nemesis) kills, pauses, partitions, replaces and restarts them,
//! delays their packets and fills their disks, while clients of both protocols keep working. Then
//! [`check`] verifies every response.
//!
//! The seed determines the faults and the client calls, but not their interleaving. A seed
//! therefore does not reproduce a run exactly; the history file is the evidence of a failure.
//!
//! With `--apps`, it tests [`apps`] and the commands that run them instead.

mod apps;
mod bulk;
mod check;
mod client;
mod cluster;
mod committed_log;
mod consensus;
mod curator;
mod disk;
mod fault;
mod history;
mod leaks;
mod members;
mod nemesis;
mod network;
mod options;
mod pbft_setup;
mod report;
mod sandbox;
mod torture;
mod wall_clock;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Parser;

use crate::cluster::ClusterEnv;
use crate::consensus::ConsensusProtocol;
use crate::curator::CuratorProgram;
use crate::disk::SmallDisk;
use crate::network::{MemberNetwork, RAFT_MEMBERS};
use crate::options::TortureArgs;
use crate::pbft_setup::PBFT_MEMBERS;
use crate::report::TortureReport;
use crate::sandbox::INTERRUPTED_EXIT_CODE;
use crate::wall_clock::WallClocks;

fn main() -> ExitCode {
    let result =
        match std::env::args_os().nth(1).is_some_and(|word| word == apps::program::SUBCOMMAND) {
            true => apps::program::run(&std::env::args().skip(2).collect::<Vec<_>>()),
            false => prepare_and_run(&TortureArgs::parse()),
        };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn prepare_and_run(options: &TortureArgs) -> anyhow::Result<ExitCode> {
    let now =
        SystemTime::now().duration_since(UNIX_EPOCH).context("the system clock is before 1970")?;
    let seed = options.seed.unwrap_or(now.as_secs());
    if options.apps {
        return apps::run(options, seed);
    }
    let is_sandboxed = sandbox::enter()?;
    let curator = CuratorProgram::find(options)?;
    let dir = options.dir.join(format!("{seed}-{}", now.as_secs()));
    fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    let dir = dir.canonicalize()?;
    let initial_binary = options.from.as_ref().unwrap_or(&options.synod);
    let env = create_env(initial_binary, options.consensus, &dir, is_sandboxed, seed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Run all clients on one thread to limit their CPU use.
    let clients = tokio::task::LocalSet::new();
    let result = clients.block_on(&runtime, async {
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => None,
            result = run(options, seed, env, curator.as_ref()) => Some(result),
        }
    });
    let Some(result) = result else {
        remove_run_dir(&dir)?;
        return Ok(ExitCode::from(INTERRUPTED_EXIT_CODE));
    };
    let violations = result.unwrap_or_else(|error| vec![format!("{error:#}")]);
    if violations.is_empty() {
        remove_run_dir(&dir)?;
        println!("no violations found");
        return Ok(ExitCode::SUCCESS);
    }
    println!("\nFOUND: {}", violations[0]);
    save_small_disk(&dir)?;
    fs::write(dir.join("found.txt"), violations.join("\n\n"))?;
    println!(
        "\n{} in total. Data, logs, history and found.txt: {}",
        violations.len(),
        dir.display()
    );
    println!("rerun: cargo xtask torture --seed {seed} {}", options.rerun_args());
    Ok(ExitCode::FAILURE)
}

async fn run(
    options: &TortureArgs,
    seed: u64,
    env: ClusterEnv,
    curator: Option<&CuratorProgram>,
) -> anyhow::Result<Vec<String>> {
    if options.leaks {
        return leaks::run(options.minutes(), seed, env).await;
    }
    println!("seed {seed}, data in {}", env.dir.display());
    let mut report = TortureReport::default();
    let result = torture::run(options, seed, env, curator, &mut report).await;
    println!("\n{report}");
    result
}

fn create_env(
    synod: &Path,
    consensus: ConsensusProtocol,
    dir: &Path,
    is_sandboxed: bool,
    seed: u64,
) -> anyhow::Result<ClusterEnv> {
    let member_count =
        if consensus == ConsensusProtocol::Pbft { PBFT_MEMBERS } else { RAFT_MEMBERS };
    let network = match is_sandboxed {
        true => MemberNetwork::create(member_count)?,
        false => {
            MemberNetwork::Loopback { net: [1 + (seed % 254) as u8, std::process::id() as u8] }
        }
    };
    let disk = (is_sandboxed && consensus == ConsensusProtocol::Raft)
        .then(|| SmallDisk::mount(dir))
        .transpose()?;
    let synod: PathBuf = synod.canonicalize().with_context(|| synod.display().to_string())?;
    let clocks = WallClocks::find(dir);
    Ok(ClusterEnv {
        synod,
        consensus,
        serves_consul: false,
        serves_zookeeper: false,
        member_count,
        dir: dir.to_owned(),
        network,
        clocks,
        disk,
    })
}

/// Copies the contents of the small file system used for disk-full faults, which would otherwise
/// vanish with the sandbox.
fn save_small_disk(dir: &Path) -> anyhow::Result<()> {
    let small = dir.join("small");
    if small.exists() {
        sandbox::run("cp", [Path::new("-a"), &small, &dir.join("small-kept")])?;
    }
    Ok(())
}

/// Removes the run's directory. The small disk inside it must be unmounted first.
fn remove_run_dir(dir: &Path) -> anyhow::Result<()> {
    disk::unmount(dir)?;
    fs::remove_dir_all(dir).with_context(|| dir.display().to_string())
}
