//! `synod migrate`: copies a running etcd to a running Synod cluster.

mod access;

use anyhow::Result;
use clap::Args;
use synod_cli_session::{CliSession, block_on};
use synod_migrate::{MigrationOptions, MigrationOutcome};
use synod_term::Exit;

use access::{SourceAccess, TargetAccess};

/// Copy the keys and leases of a running etcd to a Synod cluster.
///
/// Copies one revision, then applies every later change until the target has caught up. Nothing is
/// written to etcd. Users and roles are not copied, and watchers must read again because revisions
/// change.
///
/// To cut over, run with --follow until both clusters are in sync. Then stop the programs that
/// write, press Ctrl-C, wait for "everything up to revision N was copied", and start the programs
/// with the new addresses.
#[derive(Debug, Args)]
pub struct MigrateArgs {
    /// The members of the source etcd, such as etcd://10.0.0.1:2379,10.0.0.2:2379; write https://
    /// for TLS
    #[arg(value_name = "etcd://HOST:PORT,...")]
    source: String,

    #[command(flatten)]
    source_access: SourceAccess,

    /// The client URL of a member of the target cluster
    #[arg(
        long,
        env = "SYNOD_ENDPOINT",
        value_name = "URL",
        default_value = "http://127.0.0.1:2379"
    )]
    to: String,

    #[command(flatten)]
    target_access: TargetAccess,

    /// Copy only keys with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,

    /// Keep applying the source's changes until Ctrl-C, which is the cut-over
    #[arg(long)]
    follow: bool,

    /// Make keys that already exist in the target match the source; this resumes an interrupted
    /// migration
    #[arg(long)]
    replace: bool,
}

pub fn run(session: &CliSession, args: &MigrateArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &MigrateArgs) -> Result<Exit> {
    let options = MigrationOptions {
        source: args.source.clone(),
        source_access: args.source_access.access(),
        target_url: args.to.clone(),
        target_access: args.target_access.access(),
        prefix: args.prefix.clone(),
        follow: args.follow,
        replace: args.replace,
    };
    Ok(match synod_migrate::run(&options, Box::new(session.terminal)).await? {
        MigrationOutcome::Complete => Exit::Success,
        MigrationOutcome::Interrupted => Exit::Interrupted,
    })
}
