//! Parses the command line and dispatches to a command.

mod described;
#[cfg(test)]
mod documented;
mod explain;
mod later;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use synod_cli_app::{
    check, console, daemon, down, exec, init, proxy, ps, rehearse, relay, restart, sandbox,
    services, test, up, why,
};
use synod_cli_cluster::{
    doctor, etcd, evidence, keygen, kv, member, migrate, receipt, roster, server, snapshot,
};
use synod_cli_data::{event, logs, projection, saga, subscription, top, trace};
use synod_cli_session::Session;
use synod_datadir::DataDir;
use synod_operation::kind_of;
use synod_term::{ColorChoice, Exit, Terminal};

use crate::later::Later;

/// Runs a team's microservices from one manifest.
#[derive(Debug, Parser)]
#[command(name = "synod", version, max_term_width = 100, after_help = EXIT_CODES)]
struct Cli {
    /// The daemon's data directory; each directory has its own daemon [default:
    /// $XDG_STATE_HOME/synod, or ~/.local/state/synod]
    #[arg(long, global = true, help_heading = GLOBAL, env = "SYNOD_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// When to use colour; a non-empty NO_COLOR turns `auto` off
    #[arg(long, global = true, help_heading = GLOBAL, value_enum, default_value_t, value_name = "WHEN")]
    color: ColorChoice,

    /// Print only data and errors
    #[arg(long, short, global = true, help_heading = GLOBAL)]
    quiet: bool,

    #[command(subcommand)]
    verb: Verb,
}

const GLOBAL: &str = "Global options";
const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 wrong usage or manifest, 3 not found, \
    4 conflict, 5 unreachable or timeout, 6 denied, 130 interrupted.";

#[derive(Debug, Subcommand)]
enum Verb {
    /// Write a manifest for a new or existing project
    Init(Later<init::InitArgs>),
    /// Start an app, or update a running app to match its manifest
    #[command(alias = "start")]
    Up(Later<up::UpArgs>),
    /// Stop an app, or all apps
    Down(Later<down::DownArgs>),
    /// List instances and their states
    #[command(aliases = ["list", "ls", "status"])]
    Ps(Later<ps::PsArgs>),
    /// Show the logs of services
    Logs(Later<logs::LogsArgs>),
    /// Diagnose a problem and suggest a fix
    Why(Later<why::WhyArgs>),
    /// Print a sign-in link to the web console
    Console(Later<console::ConsoleArgs>),
    /// Replace the instances of services
    Restart(Later<restart::RestartArgs>),
    /// Stop services; `synod up` starts them again
    Stop(Later<restart::StopArgs>),
    /// Run a command with a service's environment, directory and user
    Exec(Later<exec::ExecArgs>),
    /// Print a service's environment as shell exports
    Env(Later<exec::EnvArgs>),
    /// Start an app, run a command against it, and stop the app
    Test(Later<test::TestArgs>),
    /// Inject faults into a copy of an app, and report what breaks
    Rehearse(Later<rehearse::RehearseArgs>),
    /// Check a manifest without running anything
    Check(Later<check::CheckArgs>),
    /// List read models, and rebuild them while they serve
    Projection(Later<projection::ProjectionArgs>),
    /// List services and their addresses
    Services(Later<services::ServicesArgs>),
    /// Show live request rates, errors, latency, CPU and memory of services
    Top(Later<top::TopArgs>),
    /// Publish, list and replay events
    Event(Later<event::EventArgs>),
    /// Start and inspect sagas, and resolve stuck ones
    Saga(Later<saga::SagaArgs>),
    /// Find slow and failed requests, and show their traces
    Trace(Later<trace::TraceArgs>),
    /// Inspect subscriptions, and retry or skip dead letters
    Subscription(Later<subscription::SubscriptionArgs>),
    /// Test consensus in a deterministic simulator, and replay failures
    Lab(Later<synod_cli_lab::LabArgs>),
    /// Run one member of a store cluster
    Server(Later<server::ServerArgs>),
    /// List and change the members of a cluster
    Member(Later<member::MemberArgs>),
    /// Make a signing key for a member or a client
    Keygen(Later<keygen::KeygenArgs>),
    /// Read and write the keys of a PBFT store, and verify every answer
    Kv(Later<kv::KvArgs>),
    /// Show and change the members and clients of a PBFT store
    Roster(Later<roster::RosterArgs>),
    /// Get a signed proof of a key's value, or check one offline
    Receipt(Later<receipt::ReceiptArgs>),
    /// Get the proof that a member has lied, or check one offline
    Evidence(Later<evidence::EvidenceArgs>),
    /// Back up the store, and restore a cluster from a backup
    Snapshot(Later<snapshot::SnapshotArgs>),
    /// Copy the keys and leases of a running etcd to a Synod cluster
    Migrate(Later<migrate::MigrateArgs>),
    /// Check the health of a cluster or a data directory
    Doctor(Later<doctor::DoctorArgs>),
    /// Start, stop or inspect the daemon
    Daemon(Later<daemon::DaemonArgs>),
    /// Run the gateway process of a daemon
    #[command(hide = true)]
    Proxy(Later<proxy::ProxyArgs>),
    /// Forward an instance's connections during a rehearsal
    #[command(hide = true)]
    Relay(Later<relay::RelayArgs>),
    /// Check that this user can create the namespaces of a rehearsal
    #[command(hide = true)]
    ProbeSandbox(Later<sandbox::ProbeArgs>),
    /// Explain an error code, such as SYN-0003
    Explain(Later<explain::ExplainArgs>),
    /// Print a completion script for a shell
    Completions(Later<described::CompletionsArgs>),
    /// Write the manual pages to a directory
    Man(Later<described::ManArgs>),
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    if etcd::is_invoked_as_etcd() {
        return etcd::run_as_etcd();
    }
    let cli = Cli::parse();
    let terminal = Terminal::new(cli.color, cli.quiet);
    let exit = match run(cli, terminal) {
        Ok(exit) => exit,
        // Whoever read the data has read enough.
        Err(error) if is_broken_pipe(&error) => Exit::Done,
        Err(error) => {
            terminal.fatal(&format!("{error:#}"));
            kind_of(&error).into()
        }
    };
    ExitCode::from(exit.code())
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
}

fn run(cli: Cli, terminal: Terminal) -> Result<Exit> {
    let data_dir = DataDir::resolve(cli.data_dir)?;
    let session = Session { data_dir, terminal };
    match cli.verb {
        Verb::Init(args) => init::run(&session, &args),
        Verb::Completions(args) => described::completions(&args),
        Verb::Man(args) => described::man(&session, &args),
        Verb::Check(args) => check::run(&session, &args),
        Verb::Explain(args) => explain::run(&session, &args),
        Verb::Exec(args) => exec::run(&session, &args),
        Verb::Env(args) => exec::run_env(&session, &args),
        Verb::Lab(args) => synod_cli_lab::run(&session, &args),
        Verb::Daemon(args) => daemon::run(&session, &args),
        Verb::Proxy(args) => proxy::run(&session, &args),
        Verb::Server(args) => server::run(&session, &args),
        Verb::Member(args) => member::run(&session, &args),
        Verb::Keygen(args) => keygen::run(&session, &args),
        Verb::Kv(args) => kv::run(&session, &args),
        Verb::Roster(args) => roster::run(&session, &args),
        Verb::Receipt(args) => receipt::run(&session, &args),
        Verb::Evidence(args) => evidence::run(&session, &args),
        Verb::Snapshot(args) => snapshot::run(&session, &args),
        Verb::Migrate(args) => migrate::run(&session, &args),
        Verb::Doctor(args) => doctor::run(&session, &args),
        Verb::Up(args) => up::run(&session, &args),
        Verb::Down(args) => down::run(&session, &args),
        Verb::Ps(args) => ps::run(&session, &args),
        Verb::Logs(args) => logs::run(&session, &args),
        Verb::Why(args) => why::run(&session, &args),
        Verb::Console(args) => console::run(&session, &args),
        Verb::Restart(args) => restart::run(&session, &args),
        Verb::Stop(args) => restart::run_stop(&session, &args),
        Verb::Projection(args) => projection::run(&session, &args),
        Verb::Services(args) => services::run(&session, &args),
        Verb::Top(args) => top::run(&session, &args),
        Verb::Event(args) => event::run(&session, &args),
        Verb::Saga(args) => saga::run(&session, &args),
        Verb::Trace(args) => trace::run(&session, &args),
        Verb::Subscription(args) => subscription::run(&session, &args),
        Verb::Rehearse(args) => rehearse::run(&session, &args),
        Verb::ProbeSandbox(args) => sandbox::probe(&args),
        Verb::Relay(args) => relay::run(&args),
        Verb::Test(args) => test::run(&session, &args),
    }
}
