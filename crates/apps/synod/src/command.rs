//! The command line: its words, and which module does what each asks.

mod bytes;
mod check;
mod console;
mod daemon;
mod described;
mod doctor;
#[cfg(test)]
mod documented;
mod down;
mod endpoint;
mod event;
mod evidence;
mod exec;
mod explain;
mod guest;
mod heir;
mod init;
mod isolation;
mod keygen;
mod kv;
mod lab;
mod later;
mod logs;
mod lost_store;
mod member;
mod migrate;
mod named;
mod projection;
mod proxy;
mod ps;
mod receipt;
mod rehearse;
mod restart;
mod roster;
mod saga;
mod services;
mod snapshot;
pub(crate) mod stalled;
mod subscription;
mod test;
mod top;
mod trace;
mod trust;
mod up;
mod vouchers;
mod wait;
pub(crate) mod why;

use std::future::Future;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand, ValueEnum};

use crate::data_dir::DataDir;
use crate::outcome::Exit;
use crate::server::ServerArgs;
use crate::terminal::{ColorChoice, Terminal};
use later::Later;

/// Runs a team's microservices from one manifest.
#[derive(Debug, Parser)]
#[command(name = "synod", version, max_term_width = 100, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    /// The daemon's data directory; each directory has its own daemon [default:
    /// $XDG_STATE_HOME/synod, or ~/.local/state/synod]
    #[arg(long, global = true, help_heading = GLOBAL, env = "SYNOD_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// When to use colour; a non-empty NO_COLOR turns `auto` off
    #[arg(long, global = true, help_heading = GLOBAL, value_enum, default_value_t, value_name = "WHEN")]
    pub(crate) color: ColorChoice,

    /// Print only data and errors
    #[arg(long, short, global = true, help_heading = GLOBAL)]
    pub(crate) quiet: bool,

    #[command(subcommand)]
    pub(crate) verb: Verb,
}

const GLOBAL: &str = "Global options";
const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 wrong usage or manifest, 3 not found, \
    4 conflict, 5 unreachable or timeout, 6 denied, 130 interrupted.";

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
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
    Lab(Later<lab::LabArgs>),
    /// Run one member of a store cluster
    Server(Later<ServerArgs>),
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
    Relay(Later<rehearse::RelayArgs>),
    /// Check that this user can create the namespaces of a rehearsal
    #[command(hide = true)]
    ProbeSandbox(Later<isolation::sandbox::ProbeArgs>),
    /// Explain an error code, such as SYN-0003
    Explain(Later<explain::ExplainArgs>),
    /// Print a completion script for a shell
    Completions(Later<described::CompletionsArgs>),
    /// Write the manual pages to a directory
    Man(Later<described::ManArgs>),
}

/// How data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// JSON, for programs
    Json,
    /// Text, for people
    #[default]
    Table,
}

/// What every command works with.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) data_dir: DataDir,
    pub(crate) terminal: Terminal,
}

impl Session {
    /// See [`crate::launch::steadily`].
    async fn steadily<T>(&self, ask: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        crate::launch::steadily(&self.data_dir, &self.terminal, ask).await
    }
}

pub(crate) fn run(cli: Cli, terminal: Terminal) -> Result<Exit> {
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
        Verb::Lab(args) => lab::run(&session, &args),
        Verb::Daemon(args) => daemon::run(&session, &args),
        Verb::Proxy(args) => proxy::run(&session, &args),
        Verb::Server(args) => crate::server::run(session.data_dir.path().to_owned(), &args),
        Verb::Member(args) => block_on(member::run(&session, &args)),
        Verb::Keygen(args) => keygen::run(&session, &args),
        Verb::Kv(args) => block_on(kv::run(&session, &args)),
        Verb::Roster(args) => block_on(roster::run(&session, &args)),
        Verb::Receipt(args) => block_on(receipt::run(&session, &args)),
        Verb::Evidence(args) => block_on(evidence::run(&session, &args)),
        Verb::Snapshot(args) => block_on(snapshot::run(&session, &args)),
        Verb::Migrate(args) => block_on(migrate::run(&session, &args)),
        Verb::Doctor(args) => block_on(doctor::run(&session, &args)),
        Verb::Up(args) => of_apps(&session, up::run(&session, &args)),
        Verb::Down(args) => of_apps(&session, down::run(&session, &args)),
        Verb::Ps(args) => of_apps(&session, ps::run(&session, &args)),
        Verb::Logs(args) => of_apps(&session, logs::run(&session, &args)),
        Verb::Why(args) => of_apps(&session, why::run(&session, &args)),
        Verb::Console(args) => block_on(console::run(&session, &args)),
        Verb::Restart(args) => of_apps(&session, restart::run(&session, &args)),
        Verb::Stop(args) => of_apps(&session, restart::run_stop(&session, &args)),
        Verb::Projection(args) => of_apps(&session, projection::run(&session, &args)),
        Verb::Services(args) => of_apps(&session, services::run(&session, &args)),
        Verb::Top(args) => of_apps(&session, top::run(&session, &args)),
        Verb::Event(args) => of_apps(&session, event::run(&session, &args)),
        Verb::Saga(args) => of_apps(&session, saga::run(&session, &args)),
        Verb::Trace(args) => of_apps(&session, trace::run(&session, &args)),
        Verb::Subscription(args) => of_apps(&session, subscription::run(&session, &args)),
        Verb::Rehearse(args) => rehearse::run(&session, &args),
        Verb::ProbeSandbox(args) => isolation::sandbox::probe(&args),
        Verb::Relay(args) => block_on(rehearse::relay(&args)),
        Verb::Test(args) => test::run(&session, &args),
    }
}

/// Runs a command that asks the daemon about apps.
fn of_apps(session: &Session, command: impl Future<Output = Result<Exit>>) -> Result<Exit> {
    block_on(lost_store::explained(session, command))
}

/// Runs a command's future on a runtime of its own.
fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("the runtime could not start")?
        .block_on(future)
}
