//! `synod proxy`: the gateway process, which keeps serving while the daemon dies or is replaced.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use synod_cli_session::CliSession;
use synod_daemon::gateway_process;
use synod_term::Exit;

/// Run the gateway process of a daemon.
#[derive(Debug, Args)]
pub struct ProxyArgs {
    /// The socket on which the daemon connects
    #[arg(long, value_name = "SOCKET", required_unless_present = "broker")]
    control: Option<PathBuf>,
    /// Give up access to files, unix sockets and other processes
    #[arg(long)]
    confine: bool,
    /// Run the broker of a confined gateway instead
    #[arg(long, conflicts_with_all = ["control", "confine"])]
    broker: bool,
}

pub fn run(session: &CliSession, args: &ProxyArgs) -> Result<Exit> {
    match &args.control {
        Some(control) if args.confine => gateway_process::run_confined(&session.data_dir, control)?,
        Some(control) => gateway_process::run(&session.data_dir, control)?,
        None => gateway_process::broker::run(&session.data_dir)?,
    }
    Ok(Exit::Success)
}
