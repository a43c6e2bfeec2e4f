//! Automation for people who work on Synod: checks, benchmarks and packaging.
//!
//! `cargo xtask --help` lists the commands.

mod bench_daemon;
mod bench_etcd;
mod bench_events;
mod bench_gateway;
mod bench_pbft;
mod bench_results;
mod build;
mod build_time;
mod cargo;
mod child;
mod daemon;
mod disk;
mod disks;
mod features;
mod fuzz;
mod git;
mod interop;
mod lab;
mod layers;
mod liar;
mod lint;
mod median;
mod outcome;
mod overlay_build;
mod package;
mod readme;
mod released;
mod shop;
mod takeover;
mod torture;
mod torture_events;
mod translations;
mod verify;

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};

use outcome::CheckOutcome;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Automation for people who work on Synod")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Measures the console in headless Chromium, and what it costs the daemon.
    /// `interop/install.sh target/clients` fetches what it needs.
    BenchConsole {
        /// Takes the screenshots of docs/console.md into this folder instead.
        #[arg(long, value_name = "FOLDER")]
        screenshots: Option<PathBuf>,
    },
    /// Measures the daemon's start-up, sagas or telemetry.
    BenchDaemon(bench_daemon::BenchDaemonOptions),
    /// Measures three members beside three of etcd, on this machine and its disk.
    BenchEtcd(bench_etcd::BenchEtcdOptions),
    /// Measures events beside Redis Streams, an outbox in PostgreSQL and NATS JetStream where installed.
    BenchEvents(bench_events::BenchEventsOptions),
    /// Measures what a request costs the gateway, beside nginx and Envoy where installed.
    BenchGateway(bench_gateway::BenchGatewayOptions),
    /// Measures four members that run PBFT beside three that run Raft.
    BenchPbft(bench_pbft::BenchPbftOptions),
    /// Builds Synod from scratch, and prints the CPU-seconds spent on each crate.
    BuildTime(build_time::BuildTimeOptions),
    /// Runs members on ext4 and XFS whose disks fail and whose power is cut. Takes root, loop devices
    /// and xfsprogs.
    Disks,
    /// Gives every decoder of bytes from outside or from disk what it does not expect.
    Fuzz(fuzz::FuzzOptions),
    /// Lets clients made for etcd, unmodified, talk to clusters of Synod members.
    /// `interop/install.sh target/clients` fetches them; a suite without its client is skipped.
    Interop {
        /// The suites to run, such as `patroni`; all when none is named.
        suites: Vec<String>,
    },
    /// Checks the direction of dependencies and the purity of the cores.
    Layers,
    /// Builds a `synod` that lies, and runs it in a PBFT store beside three honest ones.
    Liar,
    /// Checks Python and JavaScript with ruff, eslint and TypeScript, which `interop/install.sh target/clients` fetches.
    Lint,
    /// Puts known bugs back, one at a time, looks for seeds that find them, and writes the kill
    /// matrix. `mutants replay` repeats the pinned kills, `mutants hunt --help` says more.
    Mutants {
        /// What to do and with which options; a hunt for all of them when not given.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Builds a tarball and a Debian package into `target/package`.
    Package(package::PackageOptions),
    /// Builds each release once, from its own commit, and prints the paths of the binaries.
    Released,
    /// Runs thousands of seeds of the simulator, and some of them twice.
    Seeds,
    /// Has this build take over the running apps and clusters of each release.
    Takeover,
    /// Tortures members as real processes, and checks what their clients were told; with `--apps`, apps and
    /// their commands. `torture --help` says more.
    #[command(disable_help_flag = true)]
    Torture {
        /// For how long, with which faults, and what else it takes.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Injects faults into apps with events and sagas, and checks deliveries, money and goods.
    TortureEvents(torture_events::TortureEventsOptions),
    /// Lists the Chinese pages whose original has changed since they were translated.
    Translations,
    /// Runs the checks that must pass before a change lands: formatting, linters, layers, the
    /// README's commands, and the slow suites that recent changes affect.
    Verify(verify::VerifyOptions),
}

fn main() -> ExitCode {
    let result = match env::var_os(build_time::LOG_VARIABLE) {
        Some(log) => build_time::wrap_rustc(log.as_ref()),
        None => run(&Cli::parse().command),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: &Command) -> anyhow::Result<ExitCode> {
    let root = workspace_root()?;
    match command {
        Command::BenchConsole { screenshots } => {
            Ok(ExitCode::from(u8::from(!interop::bench_console(&root, screenshots.as_deref())?)))
        }
        Command::BenchDaemon(options) => {
            bench_daemon::run(&root, options).map(|()| ExitCode::SUCCESS)
        }
        Command::BenchEtcd(options) => {
            bench_etcd::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BenchEvents(options) => {
            bench_events::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BenchGateway(options) => {
            bench_gateway::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BenchPbft(options) => {
            bench_pbft::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BuildTime(options) => build_time::run(&root, options).map(|()| ExitCode::SUCCESS),
        Command::Disks => Ok(ExitCode::from(u8::from(disks::run(&root)? == CheckOutcome::Failed))),
        Command::Fuzz(options) => Ok(ExitCode::from(u8::from(!fuzz::run(&root, options)?))),
        Command::Interop { suites } => {
            let synod = build::synod(&root, "dev")?;
            let has_failed = interop::run(&root, &synod, suites)? == CheckOutcome::Failed;
            Ok(ExitCode::from(u8::from(has_failed)))
        }
        Command::Layers => {
            println!("{}", layers::check_workspace(&root)?);
            Ok(ExitCode::SUCCESS)
        }
        Command::Lint => Ok(ExitCode::from(u8::from(lint::run(&root)? == CheckOutcome::Failed))),
        Command::Mutants { arguments } => lab::mutants(&root, arguments),
        Command::Package(options) => Ok(ExitCode::from(u8::from(
            package::run(&root, "dist", options)? == CheckOutcome::Failed,
        ))),
        Command::Released => {
            for commit in released::RELEASES {
                let Some(program) = released::program(&root, commit)? else {
                    return Ok(ExitCode::FAILURE);
                };
                println!("{}", program.display());
            }
            Ok(ExitCode::SUCCESS)
        }
        Command::Seeds => Ok(ExitCode::from(u8::from(!lab::all_seeds(&root)?))),
        Command::Takeover => {
            let has_passed = takeover::run(&root)? == CheckOutcome::Passed;
            Ok(ExitCode::from(u8::from(!has_passed)))
        }
        Command::Torture { arguments } => torture::run(&root, arguments),
        Command::TortureEvents(options) => {
            Ok(ExitCode::from(u8::from(!torture_events::run(&root, options)?)))
        }
        Command::Liar => Ok(ExitCode::from(u8::from(!liar::run(&root)?))),
        Command::Translations => Ok(ExitCode::from(u8::from(!translations::run(&root)?))),
        Command::Verify(options) => Ok(verify::run(&root, options)),
    }
}

/// The folder above this package's, which cargo names when it runs us.
fn workspace_root() -> anyhow::Result<PathBuf> {
    let package = env::var_os("CARGO_MANIFEST_DIR").context("run this as `cargo xtask`")?;
    let package = PathBuf::from(package);
    Ok(package.parent().context("xtask lies in the workspace's folder")?.to_path_buf())
}

#[cfg(test)]
mod tests {
    #[test]
    fn documented_commands_parse() {
        let commands = synod_manual::commands_of("cargo xtask");
        let errors: Vec<_> = commands
            .iter()
            .filter_map(synod_manual::DocCommand::parse_error::<super::Cli>)
            .collect();
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    }
}
