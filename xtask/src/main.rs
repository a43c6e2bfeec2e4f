//! Automation for people who work on Synod: checks, benchmarks and packaging.
//!
//! `cargo xtask --help` lists the commands.

mod bench_config;
mod bench_consul;
mod bench_daemon;
mod bench_etcd;
mod bench_events;
mod bench_failover;
mod bench_gateway;
mod bench_mesh;
mod bench_nodes;
mod bench_pbft;
mod bench_results;
mod bench_zookeeper;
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
mod kubernetes;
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
mod rollouts;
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
    /// Benchmarks the console in headless Chromium, and its load on the daemon. Run
    /// `interop/install.sh target/clients` first.
    BenchConsole {
        /// Takes the screenshots of docs/debug/console.md into this directory instead.
        #[arg(long, value_name = "FOLDER")]
        screenshots: Option<PathBuf>,
    },
    /// Benchmarks containers beside dockerd and podman. Requires root.
    BenchContainers,
    /// Measures the time from `config set` to the last of many waiting readers, beside an etcd watch.
    BenchConfig(bench_config::BenchConfigOptions),
    /// Measures a cluster: placement on many hollow nodes, a killed node, and a worker's memory.
    BenchNodes(bench_nodes::BenchNodesOptions),
    /// Measures the daemon's start-up, sagas or telemetry.
    BenchDaemon(bench_daemon::BenchDaemonOptions),
    /// Compares three Synod servers with three Consul servers on this machine.
    BenchConsul(bench_consul::BenchConsulOptions),
    /// Compares three Synod members with three etcd members on this machine.
    BenchEtcd(bench_etcd::BenchEtcdOptions),
    /// Compares events with Redis Streams, a PostgreSQL outbox and NATS JetStream, if installed.
    BenchEvents(bench_events::BenchEventsOptions),
    /// Compares the failover time that `synod lab timeouts` predicts with that of real members.
    BenchFailover(bench_failover::BenchFailoverOptions),
    /// Compares the gateway's cost per request with that of nginx, HAProxy and Envoy, if installed.
    BenchGateway(bench_gateway::BenchGatewayOptions),
    /// Measures the time from a ready Pod to its first request, and a server's memory with 1,000
    /// Pods. Has the same requirements as `kubernetes`.
    BenchKubernetes,
    /// Compares the mesh with two Envoy sidecars, and measures how fast a changed rule applies.
    /// Requires root.
    BenchMesh(bench_mesh::BenchMeshOptions),
    /// Compares four PBFT members with three Raft members.
    BenchPbft(bench_pbft::BenchPbftOptions),
    /// Compares three Synod members with three ZooKeeper servers on this machine.
    BenchZookeeper(bench_zookeeper::BenchZookeeperOptions),
    /// Builds Synod from scratch, and prints the CPU-seconds spent on each crate.
    BuildTime(build_time::BuildTimeOptions),
    /// Runs members on ext4 and XFS with disk failures and power loss. Requires root, loop devices
    /// and xfsprogs.
    Disks,
    /// Fuzzes every decoder of external or stored data.
    Fuzz(fuzz::FuzzOptions),
    /// Runs unmodified etcd clients against Synod clusters. `interop/install.sh target/clients`
    /// installs them; a suite whose client is missing is skipped.
    Interop {
        /// The suites to run, such as `patroni` [default: all].
        suites: Vec<String>,
    },
    /// Tests Synod on a real Kubernetes node. Requires root, and the programs that
    /// `interop/kubernetes/install.sh target/clients` installs.
    Kubernetes {
        /// The modules to run, such as `test_shop` [default: all].
        modules: Vec<String>,
    },
    /// Promotes, reverts and scales the shop's services under load on three nodes. Requires root.
    Rollouts {
        /// Repeats the rollouts until the load has sent this many requests.
        #[arg(long, default_value_t = rollouts::REQUESTS)]
        requests: u64,
    },
    /// Checks the direction of dependencies and the purity of the cores.
    Layers,
    /// Builds a Byzantine `synod`, and runs it in a PBFT store with three honest members.
    Liar,
    /// Checks Python and JavaScript with ruff, eslint and TypeScript, which `interop/install.sh target/clients` fetches.
    Lint,
    /// Inserts known bugs one at a time, searches for seeds that detect them, and writes the kill
    /// matrix. `mutants replay` repeats the pinned kills; see `mutants hunt --help`.
    Mutants {
        /// The subcommand and its options [default: hunt all mutants].
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Builds a tarball, a Debian package and an OCI image into `target/package`.
    Package(package::PackageOptions),
    /// Builds each release once, from its own commit, and prints the paths of the binaries.
    Released,
    /// Runs thousands of seeds of the simulator, and some of them twice.
    Seeds,
    /// Tests that this build can take over the running apps and clusters of each release.
    Takeover,
    /// Injects faults into real member processes, and checks the responses to their clients. With
    /// `--apps`, tests apps and their commands instead. See `torture --help`.
    #[command(disable_help_flag = true)]
    Torture {
        /// The duration, faults and other options.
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
        Command::BenchContainers => {
            Ok(ExitCode::from(u8::from(!interop::bench_containers(&root)?)))
        }
        Command::BenchNodes(options) => {
            bench_nodes::run(&root, options).map(|()| ExitCode::SUCCESS)
        }
        Command::BenchConfig(options) => {
            bench_config::run(&root, options).map(|()| ExitCode::SUCCESS)
        }
        Command::BenchDaemon(options) => {
            bench_daemon::run(&root, options).map(|()| ExitCode::SUCCESS)
        }
        Command::BenchConsul(options) => {
            bench_consul::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BenchEtcd(options) => {
            bench_etcd::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BenchEvents(options) => {
            bench_events::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BenchFailover(options) => {
            bench_failover::run(&root, options).map(|()| ExitCode::SUCCESS)
        }
        Command::BenchGateway(options) => {
            bench_gateway::run(&root, options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::BenchMesh(options) => bench_mesh::run(&root, options).map(|()| ExitCode::SUCCESS),
        Command::BenchZookeeper(options) => {
            bench_zookeeper::run(&root, options).map(|()| ExitCode::SUCCESS)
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
        Command::BenchKubernetes => {
            Ok(ExitCode::from(u8::from(kubernetes::bench(&root)? != CheckOutcome::Passed)))
        }
        Command::Kubernetes { modules } => {
            let outcome = kubernetes::test(&root, &build::synod(&root, "dev")?, modules)?;
            Ok(ExitCode::from(u8::from(outcome == CheckOutcome::Failed)))
        }
        Command::Layers => {
            println!("{}", layers::check_workspace(&root)?);
            Ok(ExitCode::SUCCESS)
        }
        Command::Lint => Ok(ExitCode::from(u8::from(lint::run(&root)? == CheckOutcome::Failed))),
        Command::Mutants { arguments } => lab::run_mutants(&root, arguments),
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
        Command::Seeds => Ok(ExitCode::from(u8::from(!lab::run_all_seeds(&root)?))),
        Command::Takeover => {
            let has_passed = takeover::run(&root)? == CheckOutcome::Passed;
            Ok(ExitCode::from(u8::from(!has_passed)))
        }
        Command::Torture { arguments } => torture::run(&root, arguments),
        Command::TortureEvents(options) => {
            Ok(ExitCode::from(u8::from(!torture_events::run(&root, options)?)))
        }
        Command::Rollouts { requests } => {
            let outcome = rollouts::run(&root, &build::synod(&root, "dev")?, *requests)?;
            Ok(ExitCode::from(u8::from(outcome == CheckOutcome::Failed)))
        }
        Command::Liar => Ok(ExitCode::from(u8::from(!liar::run(&root)?))),
        Command::Translations => Ok(ExitCode::from(u8::from(!translations::run(&root)?))),
        Command::Verify(options) => Ok(verify::run(&root, options)),
    }
}

/// Returns the parent of `$CARGO_MANIFEST_DIR`.
fn workspace_root() -> anyhow::Result<PathBuf> {
    let package = env::var_os("CARGO_MANIFEST_DIR").context("run this as `cargo xtask`")?;
    let package = PathBuf::from(package);
    Ok(package.parent().context("CARGO_MANIFEST_DIR has no parent")?.to_path_buf())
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
