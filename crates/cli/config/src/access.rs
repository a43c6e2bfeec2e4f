//! `synod access`.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::to_string_pretty;
use synod_api::{AccessTokenBody, AccessTokenInfo};
use synod_cli_session::{CliSession, contexts, run_app_command};
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_kube::KubeLocation;
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;
use synod_term::{Exit, OutputFormat, Table, Terminal, format_time_ms};

/// Manage the tokens with which people and CI jobs use a cluster.
///
/// Run it on a server, or with the --context of an admin.
#[derive(Debug, Args)]
pub struct AccessArgs {
    #[command(subcommand)]
    command: AccessCommand,

    /// The output format
    #[arg(long, short, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum AccessCommand {
    /// Create a token for `synod login`, and print it once
    Add {
        /// The user's name, which is recorded as the author of changes
        name: String,
        /// A viewer reads, an operator also deploys, and an admin also manages the cluster
        #[arg(long, value_parser = ["viewer", "operator", "admin"])]
        role: String,
        /// The token's lifetime, such as 90d [default: unlimited]
        #[arg(long, value_parser = humantime::parse_duration, value_name = "DURATION")]
        ttl: Option<Duration>,
    },
    /// List the tokens
    Ls,
    /// Revoke a token, and close its connections
    #[command(alias = "rm")]
    Remove {
        /// The user's name
        name: String,
    },
}

pub fn run(session: &CliSession, args: &AccessArgs) -> Result<Exit> {
    let CliSession { data_dir, terminal } = session;
    if !data_dir.is_remote() && NodeSettings::load(data_dir.path())?.is_none() {
        let message = "this machine belongs to no cluster; run this on a server, use --context, or \
            create a cluster with `synod cluster init`";
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    run_app_command(session, async {
        execute(&launch::ensure(data_dir, terminal).await?, terminal, args).await?;
        Ok(Exit::Success)
    })
}

async fn execute(client: &AdminClient, terminal: &Terminal, args: &AccessArgs) -> Result<()> {
    let is_json = args.output == OutputFormat::Json;
    match &args.command {
        AccessCommand::Add { name, role, ttl } => {
            let ttl_ms = ttl.map(|ttl| ttl.as_millis().try_into().unwrap_or(u64::MAX));
            let body = AccessTokenBody { name: name.clone(), role: role.clone(), ttl_ms };
            match add_token(client, &body).await? {
                added if is_json => terminal.print(&to_string_pretty(&added)?)?,
                added => {
                    terminal.print(&added.token.unwrap_or_default())?;
                    terminal.info("pass this token to `synod login`; it is not shown again");
                }
            }
        }
        AccessCommand::Ls => match client.list_access_tokens().await? {
            list if is_json => terminal.print(&to_string_pretty(&list)?)?,
            list if list.tokens.is_empty() => {
                terminal.info("there are no tokens; `synod access add` creates one");
            }
            list => terminal.print(&format_table(list.tokens, &terminal.for_stdout()))?,
        },
        AccessCommand::Remove { name } => match client.remove_access_token(name).await? {
            removed if is_json => terminal.print(&to_string_pretty(&removed)?)?,
            _ => terminal.info(&format!("revoked the token of {name}")),
        },
    }
    Ok(())
}

async fn add_token(client: &AdminClient, body: &AccessTokenBody) -> Result<AccessTokenInfo> {
    let mut added = client.add_access_token(body).await?;
    if let (Some(location), Some(text)) = (client.kube_location(), &mut added.token) {
        // The recipient's kubeconfig may have another name for the cluster.
        let location = KubeLocation { context: None, ..location.clone() };
        let mut token = contexts::parse(text)?;
        token.servers = vec![location.to_string()];
        *text = token.to_string();
    }
    Ok(added)
}

fn format_table(tokens: Vec<AccessTokenInfo>, terminal: &Terminal) -> String {
    let mut table = Table::new(["NAME", "ROLE", "CREATED", "EXPIRES"]);
    for AccessTokenInfo { name, role, created_ms, expires_ms, .. } in tokens {
        let expires = expires_ms.map_or_else(|| "never".to_owned(), format_time_ms);
        table.add_row([name, role, format_time_ms(created_ms), expires].map(Into::into));
    }
    table.render(terminal, terminal.stdout_width()).join("\n")
}
