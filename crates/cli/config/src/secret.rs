//! `synod secret`: manages an app's secrets and the root key.

mod change;
mod input;
mod key;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Serialize;
use synod_api::SecretOverview;
use synod_cli_session::{CliSession, run_app_command};
use synod_term::{Exit, OutputFormat, Table, format_time_ms};

use crate::target::{CommonArgs, TargetApp};

/// Set and rotate an app's encrypted secrets.
///
/// The manifest declares a secret as [secret.NAME], and a service uses it as ${secret.NAME} or in
/// `files`. These commands never print a value. They also work while the app is down.
#[derive(Debug, Args)]
pub struct SecretArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: SecretCommand,
}

#[derive(Debug, Subcommand)]
enum SecretCommand {
    #[command(flatten)]
    App(AppCommand),
    /// Export, import or rotate the root key, which protects the secrets of all apps
    #[command(subcommand)]
    Key(key::KeyCommand),
}

#[derive(Debug, Subcommand)]
enum AppCommand {
    /// List the secrets and the services that use them
    Ls,
    /// Replace a secret's value with one from standard input or a file
    ///
    /// The old value is dropped at once. A single line of text loses its line ending; other content
    /// is stored unchanged.
    Set(change::SetArgs),
    /// Set a new value, and keep the old one as ${secret.NAME.previous} until --finish
    ///
    /// A secret with `generate` gets a generated value, unless --file is given. Any other secret
    /// takes its value as in `set`.
    Rotate(change::RotateArgs),
    /// List a secret's versions
    History {
        /// The secret
        name: String,
    },
    /// Remove a secret that no service uses; this cannot be undone
    Rm(change::ChangeArgs),
}

pub fn run(session: &CliSession, args: &SecretArgs) -> Result<Exit> {
    let context = SecretContext { session, is_json: args.common.output == OutputFormat::Json };
    match &args.command {
        SecretCommand::App(command) => {
            run_app_command(session, execute(context, args.common.app.as_deref(), command))
        }
        SecretCommand::Key(command) => key::run(context, command),
    }
}

async fn execute(
    context: SecretContext<'_>,
    app: Option<&str>,
    command: &AppCommand,
) -> Result<Exit> {
    let target = &TargetApp::find(context.session, app).await?;
    let result = match command {
        AppCommand::History { name } => history(context, target, name).await,
        AppCommand::Ls => list(context, target).await,
        AppCommand::Rm(args) => change::remove(context, target, args).await,
        AppCommand::Rotate(args) => change::rotate(context, target, args).await,
        AppCommand::Set(args) => change::set(context, target, args).await,
    };
    let closed = target.close(context.session).await;
    result.and_then(|exit| closed.map(|()| exit))
}

async fn list(context: SecretContext<'_>, target: &TargetApp) -> Result<Exit> {
    let list = target.api().list_secrets().await?;
    let mut table = Table::new(["NAME", "VERSION", "STATE", "CHANGED", "SERVICES", "ROUTES"]);
    for SecretOverview { info, services, routes } in &list.secrets {
        let state = match info.previous {
            _ if !info.readable => "key missing".to_owned(),
            Some(previous) => format!("rotating from {previous}"),
            None => "ok".to_owned(),
        };
        let changed = format_time_ms(info.note.at_ms);
        table.add_row(
            [
                info.name.clone(),
                info.version.to_string(),
                state,
                changed,
                services.join(","),
                routes.join(","),
            ]
            .map(Into::into),
        );
    }
    if list.secrets.iter().all(|secret| secret.routes.is_empty()) {
        table.hide_column("ROUTES");
    }
    if list.secrets.is_empty() {
        return context.report(&list, &format!("{} has no secrets", target.app));
    }
    context.print_table(&list, &table)
}

async fn history(context: SecretContext<'_>, target: &TargetApp, name: &str) -> Result<Exit> {
    let history = target.api().show_secret_history(name).await?;
    let mut table = Table::new(["VERSION", "CHANGE", "TIME", "AUTHOR", "MESSAGE"]);
    for version in &history.versions {
        let (origin, note) = (version.origin.as_str().to_owned(), version.note.clone());
        let row = [
            version.number.to_string(),
            origin,
            format_time_ms(note.at_ms),
            note.author,
            note.message,
        ];
        table.add_row(row.map(Into::into));
    }
    context.print_table(&history, &table)
}

#[derive(Clone, Copy)]
struct SecretContext<'a> {
    session: &'a CliSession,
    is_json: bool,
}

impl SecretContext<'_> {
    /// Prints `message` to stderr, and `json` to stdout if it was requested.
    fn report(self, json: &impl Serialize, message: &str) -> Result<Exit> {
        self.session.terminal.info(message);
        if self.is_json {
            self.session.terminal.print(&serde_json::to_string_pretty(json)?)?;
        }
        Ok(Exit::Success)
    }

    fn print_table<const N: usize>(self, json: &impl Serialize, table: &Table<N>) -> Result<Exit> {
        let terminal = self.session.terminal.for_stdout();
        let text = match self.is_json {
            true => serde_json::to_string_pretty(json)?,
            false => table.render(&terminal, terminal.stdout_width()).join("\n"),
        };
        terminal.print(&text)?;
        Ok(Exit::Success)
    }
}
