//! `synod config`.

mod change;
mod edit;
mod read;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Serialize;
use synod_cli_session::{CliSession, run_app_command};
use synod_document::DocumentError;
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat};

use crate::target::{CommonArgs, TargetApp};

/// Read and change an app's configurations.
///
/// Each change is a new version. It reaches the services that use the configuration, and stays in
/// effect until the source file changes.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// List the configurations, and the services that use them
    #[command(alias = "list")]
    Ls,
    /// Print a configuration, or one of its keys
    Get(read::GetArgs),
    /// Replace a configuration, or set one of its keys
    Set(change::SetArgs),
    /// Change a configuration in $VISUAL or $EDITOR
    Edit(edit::EditArgs),
    /// Compare two versions; by default, show the latest change
    Diff(read::DiffArgs),
    /// List the versions of a configuration
    History {
        /// The configuration
        name: String,
    },
    /// Store an earlier version's content as a new version
    Rollback(change::RollbackArgs),
}

pub fn run(session: &CliSession, args: &ConfigArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &ConfigArgs) -> Result<Exit> {
    let target = TargetApp::find(session, args.common.app.as_deref()).await?;
    let context =
        &ConfigContext { session, target, is_json: args.common.output == OutputFormat::Json };
    let result = match &args.command {
        ConfigCommand::Diff(args) => read::diff(context, args).await,
        ConfigCommand::Edit(args) => edit::edit(context, args).await,
        ConfigCommand::Get(args) => read::get(context, args).await,
        ConfigCommand::History { name } => read::history(context, name).await,
        ConfigCommand::Ls => read::list(context).await,
        ConfigCommand::Rollback(args) => change::roll_back(context, args).await,
        ConfigCommand::Set(args) => change::set(context, args).await,
    };
    let closed = context.target.close(session).await;
    result.and_then(|exit| closed.map(|()| exit))
}

struct ConfigContext<'a> {
    session: &'a CliSession,
    target: TargetApp,
    is_json: bool,
}

impl ConfigContext<'_> {
    fn info(&self, message: &str) {
        self.session.terminal.info(message);
    }

    fn print(&self, text: &str) -> Result<Exit> {
        self.session.terminal.print(text)?;
        Ok(Exit::Success)
    }

    fn print_json(&self, value: &impl Serialize) -> Result<Exit> {
        self.print(&serde_json::to_string_pretty(value)?)
    }

    fn label(&self, name: &str) -> String {
        format!("configuration {}/{name}", self.target.app)
    }

    fn failure(&self, kind: FailureKind, name: &str, error: &DocumentError) -> Failure {
        Failure::new(kind, format!("{}: {error}", self.label(name)))
    }
}

/// A configuration's name, and a key that is empty for the whole document.
#[derive(Clone, Debug)]
struct ConfigPath {
    name: String,
    key: String,
}

fn parse_path(text: &str) -> Result<ConfigPath, &'static str> {
    let (name, key) = text.split_once('.').unwrap_or((text, ""));
    // `shop.$KEY` with an unset variable must not select the whole document.
    if name.is_empty() || text.ends_with('.') {
        return Err("expected NAME or NAME.KEY");
    }
    Ok(ConfigPath { name: name.to_owned(), key: key.to_owned() })
}
