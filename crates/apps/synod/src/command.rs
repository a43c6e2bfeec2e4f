//! The command line: its words, and which module does what each asks.

mod check;
mod console;
mod daemon;
mod doctor;
mod down;
mod endpoint;
mod event;
mod exec;
mod explain;
mod guest;
mod heir;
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
mod rehearse;
mod restart;
mod saga;
mod services;
mod snapshot;
pub(crate) mod stalled;
mod subscription;
mod test;
mod top;
mod trace;
mod up;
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

/// Runs a team's microservices: one binary, one file, on a laptop and on a fleet.
#[derive(Debug, Parser)]
#[command(name = "synod", version, max_term_width = 100, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    /// Where the daemon keeps its state; each directory is an independent daemon
    #[arg(long, global = true, env = "SYNOD_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// When to colour [any non-empty NO_COLOR turns it off]
    #[arg(long, global = true, value_enum, default_value_t, value_name = "WHEN")]
    pub(crate) color: ColorChoice,

    /// Say nothing but data and errors
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,

    #[command(subcommand)]
    pub(crate) verb: Verb,
}

const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 wrong usage or manifest, 3 not found, \
    4 conflict, 5 unreachable or timeout, 6 denied, 130 interrupted.";

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Start an app, or bring a running one to what its manifest says
    #[command(alias = "start")]
    Up(Later<up::UpArgs>),
    /// Stop an app, or all of them
    Down(Later<down::DownArgs>),
    /// Show what runs
    #[command(aliases = ["list", "ls", "status"])]
    Ps(Later<ps::PsArgs>),
    /// Show what services printed
    Logs(Later<logs::LogsArgs>),
    /// Say why something is not well, and what to do
    Why(Later<why::WhyArgs>),
    /// Print a link to the console, which shows in a browser what apps do
    Console(Later<console::ConsoleArgs>),
    /// Replace the instances of services
    Restart(Later<restart::RestartArgs>),
    /// Stop services; `up` starts them again
    Stop(Later<restart::StopArgs>),
    /// Run a command as an instance of a service runs, such as a client of its database
    Exec(Later<exec::ExecArgs>),
    /// Print the environment of a service, for a shell
    Env(Later<exec::EnvArgs>),
    /// Start an app, run a command against it, stop the app; exits as the command did
    Test(Later<test::TestArgs>),
    /// Rehearse the worst day on a copy of an app: kill, delay and repeat, and see what it loses
    Rehearse(Later<rehearse::RehearseArgs>),
    /// Check a manifest without running anything
    Check(Later<check::CheckArgs>),
    /// Look after read models, and rebuild them while they serve
    Projection(Later<projection::ProjectionArgs>),
    /// Show who offers which service where
    Services(Later<services::ServicesArgs>),
    /// Show what services do now: requests, errors, latencies, CPU and memory
    Top(Later<top::TopArgs>),
    /// Show, publish and repeat events
    Event(Later<event::EventArgs>),
    /// Show what several services do together, and decide about what can't go on
    Saga(Later<saga::SagaArgs>),
    /// Find slow and failed requests, and show their way through the services
    Trace(Later<trace::TraceArgs>),
    /// Show who is told of events, and decide about those that were not taken
    Subscription(Later<subscription::SubscriptionArgs>),
    /// Try to break consensus in a simulated world, and replay what broke
    Lab(Later<lab::LabArgs>),
    /// Run a member of a cluster: the store alone, for many machines
    Server(Later<ServerArgs>),
    /// Look after the members of the cluster
    Member(Later<member::MemberArgs>),
    /// Back up the store, and start a new cluster from a backup
    Snapshot(Later<snapshot::SnapshotArgs>),
    /// Move the content of a running etcd here
    Migrate(Later<migrate::MigrateArgs>),
    /// Check a cluster, or a data directory
    Doctor(Later<doctor::DoctorArgs>),
    /// Look after the daemon
    Daemon(Later<daemon::DaemonArgs>),
    /// Move the bytes of a node's services, as its daemon says
    #[command(hide = true)]
    Proxy(Later<proxy::ProxyArgs>),
    /// Pass the connections of an instance on, as a rehearsal says
    #[command(hide = true)]
    Relay(Later<rehearse::RelayArgs>),
    /// Explain an error code, such as SYN-0003
    Explain(Later<explain::ExplainArgs>),
}

/// How data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// For programs
    Json,
    /// For people
    #[default]
    Table,
}

/// What every command works with.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) data_dir: DataDir,
    pub(crate) terminal: Terminal,
}

/// Runs the command.
pub(crate) fn run(cli: Cli, terminal: Terminal) -> Result<Exit> {
    let data_dir = DataDir::resolve(cli.data_dir)?;
    let session = Session { data_dir, terminal };
    match cli.verb {
        Verb::Check(args) => check::run(&session, &args),
        Verb::Explain(args) => explain::run(&session, &args),
        Verb::Exec(args) => exec::run(&session, &args),
        Verb::Env(args) => exec::run_env(&session, &args),
        Verb::Lab(args) => lab::run(&session, &args),
        Verb::Daemon(args) => daemon::run(&session, &args),
        Verb::Proxy(args) => proxy::run(&session, &args),
        Verb::Server(args) => crate::server::run(session.data_dir.path().to_owned(), &args),
        Verb::Member(args) => block_on(member::run(&session, &args)),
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
        Verb::Rehearse(args) => block_on(rehearse::run(&session, &args)),
        Verb::Relay(args) => block_on(rehearse::relay(&args)),
        Verb::Test(args) => of_apps(&session, test::run(&session, &args)),
    }
}

/// Runs a command that asks the daemon about apps.
fn of_apps(session: &Session, command: impl Future<Output = Result<Exit>>) -> Result<Exit> {
    block_on(lost_store::explained(session, command))
}

/// Runs a command's future on a runtime of its own.
fn block_on(future: impl Future<Output = Result<Exit>>) -> Result<Exit> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("the runtime could not start")?
        .block_on(future)
}
