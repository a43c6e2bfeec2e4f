//! `synod console`.

mod pbft;
mod remote;

use std::env;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use synod_api::{ConsoleLink, ConsoleRole, ConsoleUser};
use synod_cli_session::{CliSession, block_on};
use synod_client::AdminClient;
use synod_correlate::printable;
use synod_daemon::launch::{self, SHORT_DAEMON_TIMEOUT};
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::{Exit, OutputFormat, Terminal};

/// Print a sign-in link to the web console.
///
/// A link works once and expires after ten minutes. The browser that opens it stays signed in for
/// 30 days. With --roster, this command serves the page of a PBFT store itself, until Ctrl-C.
/// With --context, it relays the cluster's console until Ctrl-C, with the role of your token.
#[derive(Debug, Args)]
pub struct ConsoleArgs {
    /// Make a link with read-only access
    #[arg(long)]
    viewer: bool,

    /// The name of the link's user; the timeline records their actions under it [default: your user
    /// name]
    #[arg(long)]
    name: Option<String>,

    /// Revoke all links and sign out all browsers, instead of printing a link
    #[arg(long, conflicts_with_all = ["viewer", "name", "output"])]
    revoke: bool,

    /// Show the views, certificates and evidence of the PBFT store with this roster; needs no daemon
    #[arg(long, env = "SYNOD_ROSTER", value_name = "FILE")]
    roster: Option<PathBuf>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

impl ConsoleArgs {
    fn role(&self) -> ConsoleRole {
        if self.viewer { ConsoleRole::Viewer } else { ConsoleRole::Operator }
    }
}

pub fn run(session: &CliSession, args: &ConsoleArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &ConsoleArgs) -> Result<Exit> {
    if let Some(roster) = args.roster.as_deref().filter(|_| !args.revoke) {
        return pbft::run(session, args, roster).await;
    }
    let CliSession { data_dir, terminal } = session;
    if data_dir.is_remote() {
        return remote::run(session, args).await;
    }
    let client = data_dir.client();
    if !launch::is_running(&client, data_dir, terminal, SHORT_DAEMON_TIMEOUT).await? {
        let message = "no daemon is running to serve the console; `synod up` or `synod daemon start` \
             starts one";
        return Err(Failure::new(FailureKind::Unreachable, message).into());
    }
    if args.revoke {
        client.revoke_console().await.map_err(explain_missing_console)?;
        terminal.info("revoked all links and signed out all browsers");
        return Ok(Exit::Success);
    }
    let role = args.role();
    let console_user =
        ConsoleUser { name: args.name.clone().unwrap_or_else(|| user_name(session)), role };
    let link = client.create_console_link(&console_user).await.map_err(explain_missing_console)?;
    print_link(terminal, args, &link)?;
    Ok(Exit::Success)
}

/// Creates the directory for the links and sessions of a console that this command serves.
fn grant_directory() -> Result<tempfile::TempDir> {
    tempfile::Builder::new()
        .prefix("synod-console-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .context(
            "failed to create a temporary directory for the console; set TMPDIR to a writable \
             directory",
        )
}

fn print_link(terminal: &Terminal, args: &ConsoleArgs, link: &ConsoleLink) -> Result<()> {
    match args.output {
        OutputFormat::Json => terminal.print(&serde_json::to_string_pretty(link)?)?,
        OutputFormat::Table => {
            terminal.print(&link.url)?;
            let access = if args.viewer { ", and is read-only" } else { "" };
            terminal.info(&format!(
                "the link works once, within {} minutes{access}",
                link.seconds / 60
            ));
            print_tunnel_hint(terminal, link.port);
        }
    }
    Ok(())
}

/// Prints a console link to `app`, if the daemon has a console.
pub(crate) async fn print_app_link(client: &AdminClient, app: &str, session: &CliSession) {
    let terminal = &session.terminal;
    if terminal.is_quiet() || client.is_remote() {
        return;
    }
    let console_user = ConsoleUser { name: user_name(session), role: ConsoleRole::Operator };
    if let Ok(ConsoleLink { url, port, .. }) = client.create_console_link(&console_user).await {
        terminal.info(&format!("console: {url}&app={app}"));
        print_tunnel_hint(terminal, port);
    }
}

fn explain_missing_console(error: anyhow::Error) -> anyhow::Error {
    if kind_of(&error) != FailureKind::NotFound {
        return error;
    }
    let message = "this daemon has no console: it is too old, or the console failed to start (see the \
         daemon's log); `synod daemon restart` replaces the daemon while apps keep running";
    Failure::new(FailureKind::Failed, message).into()
}

fn user_name(session: &CliSession) -> String {
    session.author().unwrap_or_else(|| format!("uid {}", synod_sys::user::id()))
}

fn print_tunnel_hint(terminal: &Terminal, port: u16) {
    let user = env::var("USER").ok();
    if let Some(line) =
        env::var("SSH_CONNECTION").ok().and_then(|ssh| tunnel_command(&ssh, user.as_deref(), port))
    {
        terminal.info(&format!("on the browser's machine, first run: {}", printable(&line, false)));
    }
}

/// Returns the `ssh` command that forwards `port` to the client. `connection` is the value of
/// `$SSH_CONNECTION`.
fn tunnel_command(connection: &str, user: Option<&str>, port: u16) -> Option<String> {
    let [_, _, host, ssh_port] = connection.split(' ').collect::<Vec<_>>()[..] else { return None };
    let port_flag = if ssh_port == "22" { String::new() } else { format!(" -p {ssh_port}") };
    let user = user.map(|user| format!("{user}@")).unwrap_or_default();
    Some(format!("ssh -N -L {port}:127.0.0.1:{port}{port_flag} {user}{host}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_tunnel_from_ssh_connection() {
        let line = |connection| tunnel_command(connection, Some("me"), 18001);
        assert_eq!(
            line("192.0.2.1 5000 192.0.2.2 22").unwrap(),
            "ssh -N -L 18001:127.0.0.1:18001 me@192.0.2.2"
        );
        assert_eq!(
            line("::1 5000 ::1 2222").unwrap(),
            "ssh -N -L 18001:127.0.0.1:18001 -p 2222 me@::1"
        );
        assert_eq!(line(""), None);
    }
}
