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
    #[arg(long, value_name = "SOCKET")]
    control: PathBuf,
}

pub fn run(session: &CliSession, args: &ProxyArgs) -> Result<Exit> {
    gateway_process::run(&session.data_dir, &args.control)?;
    Ok(Exit::Success)
}
