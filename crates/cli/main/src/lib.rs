//! Parses the command line and dispatches to a command.

mod context;
#[cfg(test)]
mod docs_tests;
mod explain;
mod generate;
mod help;
mod lazy_args;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use synod_cli_app::{
    check, console, daemon, down, exec, image, init, proxy, ps, rehearse, relay, restart, rollback,
    rollout, route, sandbox, scale, services, task, test, up, why, xds,
};
use synod_cli_cluster::{
    doctor, etcd, evidence, keygen, kv, lost_quorum, member, migrate, receipt, roster, server,
    setup, snapshot,
};
use synod_cli_config::{access, alert, cert, config, login, release, secret};
use synod_cli_data::{event, logs, projection, saga, subscription, top, trace};
use synod_cli_fleet::{data, node};
use synod_cli_session::CliSession;
use synod_datadir::DataDir;
use synod_operation::kind_of;
use synod_term::{ColorChoice, Exit, Terminal};

use crate::lazy_args::LazyArgs;

/// Runs a team's microservices from one manifest.
#[derive(Debug, Parser)]
#[command(name = "synod", version, max_term_width = 100, after_help = EXIT_CODES)]
struct Cli {
    /// The daemon's data directory; each directory has its own daemon [default:
    /// $XDG_STATE_HOME/synod, or ~/.local/state/synod]
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "SYNOD_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// The cluster to use, as named by `synod login`; `local` is this machine's daemon
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "SYNOD_CONTEXT", value_name = "NAME")]
    context: Option<String>,

    /// When to use colour; a non-empty NO_COLOR turns `auto` off
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_enum, default_value_t, value_name = "WHEN")]
    color: ColorChoice,

    /// Print only data and errors
    #[arg(long, short, global = true, help_heading = GLOBAL_HEADING)]
    quiet: bool,

    #[command(subcommand)]
    command: CliCommand,
}

const GLOBAL_HEADING: &str = "Global options";
const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 wrong usage or manifest, 3 not found, \
    4 conflict, 5 unreachable or timeout, 6 denied, 130 interrupted.";

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Write a manifest for a new or existing project
    Init(LazyArgs<init::InitArgs>),
    /// Start an app, or update a running app to match its manifest
    #[command(alias = "start")]
    Up(LazyArgs<up::UpArgs>),
    /// Stop an app, or all apps
    Down(LazyArgs<down::DownArgs>),
    /// List instances and their states
    #[command(aliases = ["list", "ls", "status"])]
    Ps(LazyArgs<ps::PsArgs>),
    /// Show the logs of services
    Logs(LazyArgs<logs::LogsArgs>),
    /// Diagnose a problem and suggest a fix
    Why(LazyArgs<why::WhyArgs>),
    /// Explain how the gateway routes a request
    Route(LazyArgs<route::RouteArgs>),
    /// Print a sign-in link to the web console
    Console(LazyArgs<console::ConsoleArgs>),
    /// Replace the instances of services
    Restart(LazyArgs<restart::RestartArgs>),
    /// Stop services; `synod up` starts them again
    Stop(LazyArgs<restart::StopArgs>),
    /// Set the number of a service's instances
    Scale(LazyArgs<scale::ScaleArgs>),
    /// Run a task once, and print its output
    Run(LazyArgs<task::RunArgs>),
    /// List, read and cancel the runs of tasks
    Task(LazyArgs<task::TaskArgs>),
    /// Run a command with a service's environment, directory and user
    Exec(LazyArgs<exec::ExecArgs>),
    /// Print a service's environment as shell exports
    Env(LazyArgs<exec::EnvArgs>),
    /// Start an app, run a command against it, and stop the app
    Test(LazyArgs<test::TestArgs>),
    /// Inject faults into a copy of an app, and report what breaks
    Rehearse(LazyArgs<rehearse::RehearseArgs>),
    /// Check a manifest without running anything
    Check(LazyArgs<check::CheckArgs>),
    /// Install Synod in a namespace of Kubernetes
    Kube(LazyArgs<synod_cli_kube::KubeArgs>),
    /// Print an app for Kubernetes, Docker Compose or Swarm, to run without Synod
    Export(LazyArgs<synod_cli_export::ExportArgs>),
    /// Read, change and roll back configurations
    Config(LazyArgs<config::ConfigArgs>),
    /// Set and rotate encrypted secrets
    Secret(LazyArgs<secret::SecretArgs>),
    /// List alerts and test their webhook
    Alert(LazyArgs<alert::AlertArgs>),
    /// List and renew the certificates of routes
    Cert(LazyArgs<cert::CertArgs>),
    /// List, show and compare releases
    Release(LazyArgs<release::ReleaseArgs>),
    /// Show, promote and abort canary and blue-green rollouts
    Rollout(LazyArgs<rollout::RolloutArgs>),
    /// Restore an earlier release of an app
    Rollback(LazyArgs<rollback::RollbackArgs>),
    /// List read models, and rebuild them while they serve
    Projection(LazyArgs<projection::ProjectionArgs>),
    /// List, pull, load and prune container images
    Image(LazyArgs<image::ImageArgs>),
    /// List services and their addresses
    Services(LazyArgs<services::ServicesArgs>),
    /// Show live request rates, errors, latency, CPU and memory
    Top(LazyArgs<top::TopArgs>),
    /// Publish, list and replay events
    Event(LazyArgs<event::EventArgs>),
    /// Start and inspect sagas, and resolve stuck ones
    Saga(LazyArgs<saga::SagaArgs>),
    /// Find slow and failed requests, and show their traces
    Trace(LazyArgs<trace::TraceArgs>),
    /// Inspect subscriptions, and retry or skip dead letters
    Subscription(LazyArgs<subscription::SubscriptionArgs>),
    /// Test consensus in a deterministic simulator, and replay failures
    Lab(LazyArgs<synod_cli_lab::LabArgs>),
    /// Create a cluster of machines, and invite others
    Cluster(LazyArgs<setup::ClusterArgs>),
    /// Add this machine to a cluster
    Join(LazyArgs<setup::JoinArgs>),
    /// Create, list and revoke the tokens of a cluster's users
    Access(LazyArgs<access::AccessArgs>),
    /// Save an access token as a context, for `--context`
    Login(LazyArgs<login::LoginArgs>),
    /// Delete a context from this machine
    Logout(LazyArgs<login::LogoutArgs>),
    /// List, label, drain and remove the machines of a cluster
    Node(LazyArgs<node::NodeArgs>),
    /// Show the calls in the service mesh, suggest rules, and rotate its CA
    Mesh(LazyArgs<synod_cli_mesh::MeshArgs>),
    /// Configure Envoy and gRPC clients to follow Synod's routing
    Xds(LazyArgs<xds::XdsArgs>),
    /// Export, import, move and release the data of services
    Data(LazyArgs<data::DataArgs>),
    /// Run one member of a store cluster
    Server(LazyArgs<server::ServerArgs>),
    /// List and change the members of a cluster
    Member(LazyArgs<member::MemberArgs>),
    /// Make a signing key for a member or a client
    Keygen(LazyArgs<keygen::KeygenArgs>),
    /// Read and write keys of a PBFT store, and verify every response
    Kv(LazyArgs<kv::KvArgs>),
    /// Show and change the members and clients of a PBFT store
    Roster(LazyArgs<roster::RosterArgs>),
    /// Get a signed proof of a key's value, or check one offline
    Receipt(LazyArgs<receipt::ReceiptArgs>),
    /// Get the proof that a member has lied, or check one offline
    Evidence(LazyArgs<evidence::EvidenceArgs>),
    /// Back up the store, and restore a cluster from a backup
    Snapshot(LazyArgs<snapshot::SnapshotArgs>),
    /// Copy the data of a running etcd, Consul or ZooKeeper to a Synod cluster
    Migrate(LazyArgs<migrate::MigrateArgs>),
    /// Check the health of a cluster or a data directory
    Doctor(LazyArgs<doctor::DoctorArgs>),
    /// Start, stop or inspect the daemon
    Daemon(LazyArgs<daemon::DaemonArgs>),
    /// Run the gateway process of a daemon
    #[command(hide = true)]
    Proxy(LazyArgs<proxy::ProxyArgs>),
    /// Forward an instance's connections during a rehearsal
    #[command(hide = true)]
    Relay(LazyArgs<relay::RelayArgs>),
    /// Check that this user can create the namespaces of a rehearsal
    #[command(hide = true)]
    ProbeSandbox(LazyArgs<sandbox::ProbeArgs>),
    /// Explain an error code, such as SYN-0003
    Explain(LazyArgs<explain::ExplainArgs>),
    /// Print a completion script for a shell
    Completions(LazyArgs<generate::CompletionsArgs>),
    /// Write the manual pages to a directory
    Man(LazyArgs<generate::ManArgs>),
}

impl CliCommand {
    /// Returns `false` for the commands that choose their own cluster.
    fn uses_daemon_store(&self) -> bool {
        !matches!(
            self,
            Self::Cluster(_)
                | Self::Doctor(_)
                | Self::Join(_)
                | Self::Evidence(_)
                | Self::Kube(_)
                | Self::Kv(_)
                | Self::Member(_)
                | Self::Migrate(_)
                | Self::Receipt(_)
                | Self::Roster(_)
                | Self::Server(_)
                | Self::Snapshot(_)
        )
    }
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    if etcd::is_invoked_as_etcd() {
        return etcd::run_as_etcd();
    }
    let cli = parse_args();
    let terminal = Terminal::new(cli.color, cli.quiet);
    let exit = match run(cli, terminal) {
        Ok(exit) => exit,
        // The reader closed the pipe, as `head` does.
        Err(error) if is_broken_pipe(&error) => Exit::Success,
        Err(error) => {
            terminal.fatal(&format!("{error:#}"));
            kind_of(&error).into()
        }
    };
    ExitCode::from(exit.code())
}

/// Parses the process's arguments. Exits after printing help or a usage error.
fn parse_args() -> Cli {
    let mut command = help::group_commands(Cli::command());
    let mut matches = command.get_matches_mut();
    Cli::from_arg_matches_mut(&mut matches)
        .unwrap_or_else(|error| error.format(&mut command).exit())
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
}

fn run(cli: Cli, terminal: Terminal) -> Result<Exit> {
    let context = cli.context.as_deref().filter(|name| !name.is_empty());
    let data_dir = context::select(DataDir::resolve(cli.data_dir)?, context, &cli.command)?;
    let session = CliSession { data_dir, terminal };
    let uses_daemon_store = cli.command.uses_daemon_store();
    let result = match cli.command {
        CliCommand::Node(args) => node::run(&session, &args),
        CliCommand::Data(args) => data::run(&session, &args),
        CliCommand::Image(args) => image::run(&session, &args),
        CliCommand::Init(args) => init::run(&session, &args),
        CliCommand::Completions(args) => generate::completions(&args),
        CliCommand::Man(args) => generate::man(&session, &args),
        CliCommand::Mesh(args) => synod_cli_mesh::run(&session, &args),
        CliCommand::Xds(args) => xds::run(&session, &args),
        CliCommand::Check(args) => check::run(&session, &args),
        CliCommand::Export(args) => synod_cli_export::run(&session, &args),
        CliCommand::Kube(args) => synod_cli_kube::run(&session, &args, context),
        CliCommand::Explain(args) => explain::run(&session, &args),
        CliCommand::Exec(args) => exec::run(&session, &args),
        CliCommand::Env(args) => exec::run_env(&session, &args),
        CliCommand::Lab(args) => synod_cli_lab::run(&session, &args),
        CliCommand::Daemon(args) => daemon::run(&session, &args),
        CliCommand::Proxy(args) => proxy::run(&session, &args),
        CliCommand::Server(args) => server::run(&session, &args),
        CliCommand::Cluster(args) => setup::run_cluster(&session, &args),
        CliCommand::Join(args) => setup::run_join(&session, &args),
        CliCommand::Access(args) => access::run(&session, &args),
        CliCommand::Login(args) => login::run(&session, &args),
        CliCommand::Logout(args) => login::run_logout(&session, &args, context),
        CliCommand::Member(args) => member::run(&session, &args),
        CliCommand::Keygen(args) => keygen::run(&session, &args),
        CliCommand::Kv(args) => kv::run(&session, &args),
        CliCommand::Roster(args) => roster::run(&session, &args),
        CliCommand::Receipt(args) => receipt::run(&session, &args),
        CliCommand::Evidence(args) => evidence::run(&session, &args),
        CliCommand::Snapshot(args) => snapshot::run(&session, &args),
        CliCommand::Migrate(args) => migrate::run(&session, &args),
        CliCommand::Doctor(args) => doctor::run(&session, &args),
        CliCommand::Up(args) => up::run(&session, &args),
        CliCommand::Down(args) => down::run(&session, &args),
        CliCommand::Ps(args) => ps::run(&session, &args),
        CliCommand::Logs(args) => logs::run(&session, &args),
        CliCommand::Why(args) => why::run(&session, &args),
        CliCommand::Route(args) => route::run(&session, &args),
        CliCommand::Console(args) => console::run(&session, &args),
        CliCommand::Restart(args) => restart::run(&session, &args),
        CliCommand::Stop(args) => restart::run_stop(&session, &args),
        CliCommand::Config(args) => config::run(&session, &args),
        CliCommand::Secret(args) => secret::run(&session, &args),
        CliCommand::Alert(args) => alert::run(&session, &args),
        CliCommand::Cert(args) => cert::run(&session, &args),
        CliCommand::Release(args) => release::run(&session, &args),
        CliCommand::Rollout(args) => rollout::run(&session, &args),
        CliCommand::Scale(args) => scale::run(&session, &args),
        CliCommand::Run(args) => task::run_once(&session, &args),
        CliCommand::Task(args) => task::run(&session, &args),
        CliCommand::Rollback(args) => rollback::run(&session, &args),
        CliCommand::Projection(args) => projection::run(&session, &args),
        CliCommand::Services(args) => services::run(&session, &args),
        CliCommand::Top(args) => top::run(&session, &args),
        CliCommand::Event(args) => event::run(&session, &args),
        CliCommand::Saga(args) => saga::run(&session, &args),
        CliCommand::Trace(args) => trace::run(&session, &args),
        CliCommand::Subscription(args) => subscription::run(&session, &args),
        CliCommand::Rehearse(args) => rehearse::run(&session, &args),
        CliCommand::ProbeSandbox(args) => sandbox::probe(&args),
        CliCommand::Relay(args) => relay::run(&args),
        CliCommand::Test(args) => test::run(&session, &args),
    };
    match result {
        Err(error) if uses_daemon_store => Err(lost_quorum::explain(&session, error)),
        result => result,
    }
}
