//! `synod login` and `synod logout`.

use std::io::{self, IsTerminal};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;
use synod_api::LoginInfo;
use synod_cli_session::{CliSession, block_on, contexts};
use synod_kube::KubeLocation;
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat};

const DEFAULT_CONTEXT: &str = "cluster";

/// Save an access token as a context, for `--context`.
///
/// Commands without `--context` or SYNOD_CONTEXT keep using this machine's daemon.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// The token from `synod access add` [default: read from stdin]
    token: Option<String>,

    /// The context's name
    #[arg(long, default_value = DEFAULT_CONTEXT, value_name = "CONTEXT")]
    name: String,

    /// A server's address, if those in the token are unreachable from here; repeatable
    ///
    /// On Kubernetes, `kubernetes:NAMESPACE/CONTEXT` selects a context of the kubeconfig.
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT")]
    server: Vec<String>,

    /// The output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

/// Delete a context from this machine.
///
/// Its token stays valid until `synod access remove`.
#[derive(Debug, Args)]
pub struct LogoutArgs {
    /// The context [default: that of --context, or `cluster`]
    #[arg(value_name = "CONTEXT")]
    name: Option<String>,

    /// The output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &LoginArgs) -> Result<Exit> {
    let context = &args.name;
    let mut token = contexts::parse(&args.token.clone().map_or_else(|| read_token(session), Ok)?)?;
    if !args.server.is_empty() {
        token.servers.clone_from(&args.server);
    }
    if let Some(location) = KubeLocation::from_servers(&token.servers) {
        token.servers = vec![location.pinned()?.to_string()];
    }
    if contexts::load(context).is_ok_and(|saved| saved.ca_digest != token.ca_digest) {
        let message = format!(
            "the context {context} belongs to another cluster; choose another --name, or run \
             `synod logout {context}`"
        );
        return Err(Failure::new(FailureKind::Conflict, message).into());
    }
    let client = session.data_dir.for_cluster(token.clone())?.client();
    let LoginInfo { name, role, servers, .. } = block_on(client.show_login())?;
    contexts::save(context, &token)?;
    if args.output == OutputFormat::Json {
        let login = json!({ "context": context, "name": name, "role": role, "servers": servers });
        session.terminal.print(&format!("{login:#}"))?;
    } else {
        session.terminal.info(&format!(
            "logged in as {name} ({role}); add `--context {context}` to commands, or set \
             SYNOD_CONTEXT={context}"
        ));
    }
    Ok(Exit::Success)
}

fn read_token(session: &CliSession) -> Result<String> {
    if io::stdin().is_terminal() {
        session.terminal.info("paste the token from `synod access add`:");
    }
    let mut line = String::new();
    io::stdin().read_line(&mut line).context("cannot read the token from stdin")?;
    Ok(line)
}

pub fn run_logout(session: &CliSession, args: &LogoutArgs, selected: Option<&str>) -> Result<Exit> {
    let context = args.name.as_deref().or(selected).unwrap_or(DEFAULT_CONTEXT);
    contexts::remove(context)?;
    if args.output == OutputFormat::Json {
        session.terminal.print(&format!("{:#}", json!({ "context": context })))?;
    } else {
        session.terminal.info(&format!(
            "deleted the context {context}; its token stays valid until `synod access remove`"
        ));
    }
    Ok(Exit::Success)
}
