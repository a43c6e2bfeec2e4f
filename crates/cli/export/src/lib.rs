//! Commands that export an app for other platforms.

mod compose;
mod k8s;
mod output;

use anyhow::Result;
use clap::{Args, Subcommand};
use synod_cli_session::CliSession;
use synod_term::Exit;

/// Print an app as files that run without Synod.
///
/// The output has no secret values. Standard error lists the keys that it does not express.
#[derive(Debug, Args)]
pub struct ExportArgs {
    #[command(subcommand)]
    format: ExportFormat,
}

#[derive(Debug, Subcommand)]
enum ExportFormat {
    /// Print a file for Docker Compose or Swarm
    Compose(compose::ComposeArgs),
    /// Print Kubernetes objects, with routes for the Gateway API
    K8s(k8s::K8sArgs),
}

pub fn run(session: &CliSession, args: &ExportArgs) -> Result<Exit> {
    match &args.format {
        ExportFormat::Compose(args) => compose::run(session, args),
        ExportFormat::K8s(args) => k8s::run(session, args),
    }
}
