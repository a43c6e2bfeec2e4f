//! `synod roster`: shows and changes the members and clients of a PBFT store.

mod change;
mod endorse;
mod show;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::json;
use synod_cli_session::{CliSession, block_on};
use synod_operation::{Failure, FailureKind};
use synod_pbft::EpochChain;
use synod_sys::file::{Durability, replace};
use synod_term::{Exit, OutputFormat};

use crate::pbft_args::{RosterFileArgs, SigningArgs, require_weak_quorum};
use change::RosterChangeCommand;

/// Show and change the members and clients of a PBFT store.
///
/// No single operator can change the roster. Each runs the same command with its own member's
/// --signing-key, and the change takes effect once a quorum has: 3 of 4 members, or 5 of 7. A
/// command whose change is in force already succeeds.
#[derive(Debug, Args)]
pub struct RosterArgs {
    #[command(flatten)]
    roster: RosterFileArgs,

    #[command(flatten)]
    signing: SigningArgs,

    /// Endorse a change even if too few members would be left to form a quorum
    #[arg(long, global = true)]
    force: bool,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: RosterCommand,
}

#[derive(Debug, Subcommand)]
enum RosterCommand {
    /// Show members, clients, changes under way and evidence; needs no key
    Show,
    /// Write the roster with the proof of every change, for a new member or client; needs no key
    Export {
        /// The file to write, which may be the one of --roster [default: stdout]
        file: Option<PathBuf>,
    },
    #[command(flatten)]
    Change(RosterChangeCommand),
}

pub fn run(session: &CliSession, args: &RosterArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &RosterArgs) -> Result<Exit> {
    match &args.command {
        RosterCommand::Show => show::run(session, &args.roster.query_members().await?, args.output),
        RosterCommand::Export { file } => export(session, args, file.as_deref()).await,
        RosterCommand::Change(change) => endorse::run(session, args, change).await,
    }
}

async fn export(session: &CliSession, args: &RosterArgs, file: Option<&Path>) -> Result<Exit> {
    let epochs = require_weak_quorum(args.roster.query_members().await?)?.epochs;
    let (text, epoch) = (synod_pbft_client::write_roster(&epochs), epochs.current().epoch);
    if let Some(file) = file {
        check_replaceable(file, &epochs)?;
        replace(file, text.as_bytes(), Durability::Durable)
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    let terminal = session.terminal;
    match (args.output, file) {
        (OutputFormat::Json, _) => {
            terminal.print(&json!({ "epoch": epoch.get(), "roster": text }).to_string())?;
        }
        (OutputFormat::Table, None) => terminal.print(&text)?,
        (OutputFormat::Table, Some(file)) => {
            terminal.info(&format!("wrote the roster of epoch {epoch} to {}", file.display()));
        }
    }
    Ok(Exit::Success)
}

/// Fails unless `file` is missing, empty or a roster of this cluster, so that a typo cannot
/// overwrite a secret key or another roster.
fn check_replaceable(file: &Path, epochs: &EpochChain) -> Result<()> {
    let metadata = match fs::metadata(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        metadata => metadata.with_context(|| format!("cannot write {}", file.display()))?,
    };
    let is_same_cluster = |old: EpochChain| old.first().cluster == epochs.first().cluster;
    if metadata.is_file()
        && (metadata.len() == 0 || synod_pbft_client::read_roster(file).is_ok_and(is_same_cluster))
    {
        return Ok(());
    }
    let message = format!(
        "{} exists and is not a roster of this cluster; nothing was changed. Name another file",
        file.display()
    );
    Err(Failure::new(FailureKind::Conflict, message).into())
}
