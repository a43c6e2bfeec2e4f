//! Commands for the service mesh.

pub mod ca;
mod report;

use anyhow::Result;
use clap::{Args, Subcommand};
use synod_cli_session::{CliSession, run_app_command};
use synod_term::Exit;

use crate::report::ReportArgs;

/// Show the calls in the service mesh, suggest rules, and rotate its CA.
///
/// `mesh = true` in a manifest puts an app in the mesh. With `mesh = "audit"`, calls that no rule
/// allows are only reported.
#[derive(Debug, Args)]
pub struct MeshArgs {
    #[command(subcommand)]
    command: MeshCommand,
}

#[derive(Debug, Subcommand)]
enum MeshCommand {
    /// List the calls to and from an app, and whether they were encrypted and allowed
    Status(ReportArgs),
    /// List who may call each service of an app, and the outside hosts that each may reach
    Rules(ReportArgs),
    /// Print the `[allow]` and `egress` lists that the observed calls need
    ///
    /// Each list has the current rules and the missing ones. Anyone can attempt a call, so check
    /// each new rule before you put it into the manifest.
    Suggest(ReportArgs),
    /// Show or rotate the CA that issues the mesh's certificates
    Ca(ca::CaArgs),
}

pub fn run(session: &CliSession, args: &MeshArgs) -> Result<Exit> {
    match &args.command {
        MeshCommand::Status(args) => run_app_command(session, report::status(session, args)),
        MeshCommand::Rules(args) => run_app_command(session, report::rules(session, args)),
        MeshCommand::Suggest(args) => run_app_command(session, report::suggest(session, args)),
        MeshCommand::Ca(args) => ca::run(session, args),
    }
}
