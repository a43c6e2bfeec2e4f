//! `synod xds`.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use http::Request;
use synod_cli_session::{CliSession, run_app_command};
use synod_client::AdminClient;
use synod_correlate::printable;
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_http_client::{ClientBody, read_body};
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat, Table};
use synod_xds::{STATUS_PATH, XdsClient, XdsStatus, envoy_bootstrap, grpc_bootstrap};

const RESPONSE_BYTES_MAX: usize = 64 << 20;
const ENVOY_PORT: u16 = 10_000;

/// Configure Envoy and gRPC clients to follow Synod's routing.
///
/// The daemon of this machine must run with SYNOD_LISTEN_XDS.
#[derive(Debug, Args)]
pub struct XdsArgs {
    #[command(subcommand)]
    command: XdsCommand,
}

#[derive(Debug, Subcommand)]
enum XdsCommand {
    /// Print a client's bootstrap file
    Bootstrap {
        /// The kind of client
        #[arg(value_enum)]
        client: BootstrapClient,

        /// The client's name in `synod xds status` [default: its kind]
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        id: Option<String>,

        /// The port at which Envoy accepts requests on 127.0.0.1 [default: 10000]
        #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
        port: Option<u16>,
    },
    /// Show the clients, the updates that they rejected, and the routes that are closed to them
    Status {
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        output: OutputFormat,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum BootstrapClient {
    Envoy,
    Grpc,
}

pub fn run(session: &CliSession, args: &XdsArgs) -> Result<Exit> {
    run_app_command(session, execute(session, &args.command))
}

async fn execute(session: &CliSession, command: &XdsCommand) -> Result<Exit> {
    if let XdsCommand::Bootstrap { client: BootstrapClient::Grpc, port: Some(_), .. } = command {
        let message = "a gRPC client has no port; omit --port";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let status = fetch_status(session).await?;
    let Some(server) = status.listen else {
        let message = "this machine does not serve xDS; turn it on with \
                       `SYNOD_LISTEN_XDS=127.0.0.1:18000 synod daemon restart`";
        return Err(Failure::new(FailureKind::NotFound, message).into());
    };
    let text = match command {
        XdsCommand::Bootstrap { client: BootstrapClient::Envoy, id, port } => {
            let (id, port) = (id.as_deref().unwrap_or("envoy"), port.unwrap_or(ENVOY_PORT));
            format!("{:#}", envoy_bootstrap(server, id, port))
        }
        XdsCommand::Bootstrap { client: BootstrapClient::Grpc, id, .. } => {
            format!("{:#}", grpc_bootstrap(server, id.as_deref().unwrap_or("grpc")))
        }
        XdsCommand::Status { output: OutputFormat::Json } => serde_json::to_string_pretty(&status)?,
        XdsCommand::Status { output: OutputFormat::Table } => {
            format!("xDS on {server}\n\n{}", format_tables(session, &status))
        }
    };
    session.terminal.print(&text)?;
    Ok(Exit::Success)
}

async fn fetch_status(session: &CliSession) -> Result<XdsStatus> {
    let CliSession { data_dir, terminal } = session;
    if data_dir.is_remote() {
        let message = "each node serves xDS on its own loopback; run this on the clients' machine";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let client = data_dir.client();
    if !launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await? {
        return Ok(XdsStatus::default());
    }
    let response = client.request(Request::get(STATUS_PATH).body(ClientBody::empty())?).await?;
    let body = AdminClient::check_status(response).await?.into_body();
    Ok(serde_json::from_slice(&read_body(body, RESPONSE_BYTES_MAX).await?)?)
}

fn format_tables(session: &CliSession, status: &XdsStatus) -> String {
    let terminal = session.terminal.for_stdout();
    let cell = |text: &str| printable(text, false).into();
    let mut clients = Table::new([
        "CLIENT",
        "AGENT",
        "TARGETS",
        "LISTENERS",
        "ROUTES",
        "CLUSTERS",
        "ENDPOINTS",
        "STATE",
    ]);
    let mut rejections = Vec::new();
    for client in &status.clients {
        let [listeners, routes, clusters, endpoints] =
            ["listeners", "routes", "clusters", "endpoints"]
                .map(|name| client.versions.get(name).and_then(|it| it.get(..8)).unwrap_or("-"));
        let (id, agent, state) = (&*client.id, &*client.user_agent, &*state(client));
        let targets = if client.targets.is_empty() { "*".into() } else { client.targets.join(" ") };
        clients.add_row(
            [id, agent, &targets, listeners, routes, clusters, endpoints, state].map(cell),
        );
        rejections.extend(client.rejected.iter().map(|it| {
            printable(
                &format!("{id} rejected {} {}: {}", it.resources, it.version, it.reason),
                false,
            )
        }));
    }
    let mut closed = Table::new(["CLOSED ROUTE", "FOR", "REASON"]);
    for it in &status.closed_routes {
        closed.add_row([&*it.route, &it.client.to_string(), &it.reason].map(cell));
    }
    let parts = [
        Some(if status.clients.is_empty() {
            "no client is connected".into()
        } else {
            clients.render(&terminal, usize::MAX).join("\n")
        }),
        (!rejections.is_empty()).then(|| rejections.join("\n")),
        (!status.closed_routes.is_empty()).then(|| closed.render(&terminal, usize::MAX).join("\n")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("\n\n")
}

fn state(client: &XdsClient) -> String {
    if !client.rejected.is_empty() {
        "rejected an update".into()
    } else if !client.unknown_targets.is_empty() {
        format!("no such target: {}", client.unknown_targets.join(" "))
    } else if client.is_updating {
        "updating".into()
    } else {
        "current".into()
    }
}
