//! `synod cluster` and `synod join`: make this machine a node of a cluster.

mod enter;
mod leave;
mod node_args;

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_api::JoinTokenBody;
use synod_cli_session::{CliSession, block_on};
use synod_daemon::launch;
use synod_nodes::{API_PORT, NodeRole};
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;
use synod_term::{Exit, OutputFormat};

use node_args::NodeArgs;

/// Create a cluster of machines, and invite others.
///
/// Run `synod cluster init` on the first machine. For each further machine, create a token with
/// `synod cluster token`, and run `synod join TOKEN` there.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,

    /// The output format
    #[arg(long, global = true, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Make this machine the first server; its apps keep running
    ///
    /// After `synod snapshot restore`, this machine replaces all servers of the backup's cluster.
    Init {
        /// The IP address or host name at which the other machines reach this one
        #[arg(long, value_name = "HOST")]
        advertise: String,
        /// After a restore, run the data slots of the old server of the same name, with the files on
        /// this machine
        #[arg(long)]
        adopt_data: bool,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Print a token with which one machine can join
    Token {
        /// Let the machine join as a server, which has full control of the cluster
        #[arg(long)]
        server: bool,
        /// The time after which the token expires
        #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = humantime::parse_duration)]
        ttl: Duration,
    },
    /// Give this worker the address of a server that was restored from a backup
    Reconnect {
        /// The server's address; the server need not be running yet
        #[arg(value_name = "HOST[:PORT]")]
        server: String,
    },
    /// Stop everything on this machine and forget its cluster, after `synod node remove`
    ///
    /// The services' data stays on the disk.
    Leave {
        /// Leave without asking the servers, and give instances only a second to stop
        #[arg(long)]
        force: bool,
    },
}

/// Add this machine to a cluster.
///
/// The token decides whether the machine becomes a worker or a server. The command starts a daemon
/// if none is running, and returns when the node can run instances.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The output of `synod cluster token`, or - to read it from standard input
    token: String,

    /// The IP address or host name at which the other machines reach this one [default: the address
    /// from which this machine reaches a server]
    #[arg(long, value_name = "HOST")]
    advertise: Option<String>,

    /// Run the data slots of a removed node of the same name, with the files on this machine
    #[arg(long)]
    adopt_data: bool,

    #[command(flatten)]
    node: NodeArgs,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

/// A command's result, in both output formats.
struct SetupReport {
    json: Value,
    message: String,
}

impl SetupReport {
    fn print(&self, session: &CliSession, output: OutputFormat) -> Result<Exit> {
        match output == OutputFormat::Json {
            true => session.terminal.print(&self.json.to_string())?,
            false => session.terminal.info(&self.message),
        }
        Ok(Exit::Success)
    }
}

pub fn run_cluster(session: &CliSession, args: &ClusterArgs) -> Result<Exit> {
    if !matches!(args.command, ClusterCommand::Token { .. }) {
        session.data_dir.require_local("this command")?;
    }
    let report = match &args.command {
        ClusterCommand::Token { server, ttl } => {
            return block_on(token(session, *server, *ttl, args.output));
        }
        ClusterCommand::Init { advertise, adopt_data, node } => {
            block_on(enter::init(session, advertise, node, *adopt_data))
        }
        ClusterCommand::Reconnect { server } => reconnect(session, server),
        ClusterCommand::Leave { force } => block_on(leave::run(session, *force)),
    };
    report?.print(session, args.output)
}

pub fn run_join(session: &CliSession, args: &JoinArgs) -> Result<Exit> {
    session.data_dir.require_local("`synod join`")?;
    block_on(enter::join(session, args))?.print(session, args.output)
}

fn load_settings(session: &CliSession) -> Result<NodeSettings> {
    let path = session.data_dir.path();
    NodeSettings::load(path)?.ok_or_else(|| {
        let message =
            format!("{} belongs to no cluster; `synod cluster init` creates one", path.display());
        Failure::new(FailureKind::NotFound, message).into()
    })
}

async fn token(
    session: &CliSession,
    server: bool,
    ttl: Duration,
    output: OutputFormat,
) -> Result<Exit> {
    if !session.data_dir.is_remote() {
        load_settings(session)?;
    }
    let client = launch::ensure(&session.data_dir, &session.terminal).await?;
    session.refuse_on_kubernetes("use `synod kube install --servers N --gateways N`").await?;
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let response = client.create_join_token(&JoinTokenBody { server, ttl_ms }).await?;
    if output == OutputFormat::Json {
        session.terminal.print(&serde_json::to_string(&response)?)?;
    } else {
        session.terminal.print(&response.token)?;
        let ttl = humantime::format_duration(ttl);
        session.terminal.info(&format!("run `synod join TOKEN` on one machine within {ttl}"));
    }
    Ok(Exit::Success)
}

fn reconnect(session: &CliSession, server: &str) -> Result<SetupReport> {
    let mut settings = load_settings(session)?;
    if settings.role == NodeRole::Server {
        let message = "only a worker can reconnect; on a server, run `synod cluster leave --force` \
                       and join again";
        return Err(Failure::new(FailureKind::Conflict, message).into());
    }
    let server = match server.parse::<IpAddr>() {
        Ok(ip) => std::net::SocketAddr::new(ip, API_PORT).to_string(),
        Err(_) if server.contains(':') => server.to_owned(),
        Err(_) => format!("{server}:{API_PORT}"),
    };
    if server.contains('/') || synod_member::split_url(&format!("https://{server}")).is_err() {
        let message = format!("{server:?} is not a valid address; use the form 10.0.0.1:7979");
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let message =
        format!("this worker now also tries {server}; check it with `synod node ls` there");
    settings.servers.retain(|known| *known != server);
    settings.servers.push(server);
    settings.save(session.data_dir.path())?;
    Ok(SetupReport { json: json!({ "servers": settings.servers }), message })
}
