//! Applies `--context` to a command.

use anyhow::Result;
use synod_cli_session::contexts;
use synod_datadir::DataDir;

use crate::CliCommand;

/// Returns the directory for `command`, which is a remote one if a context is selected.
pub(crate) fn select(
    local: DataDir,
    context: Option<&str>,
    command: &CliCommand,
) -> Result<DataDir> {
    if ignores_context(command) {
        return Ok(local);
    }
    let Some(token) = contexts::selected_token(context)? else { return Ok(local) };
    let remote = local.for_cluster(token)?;
    if is_local_only(command) {
        remote.require_local("this command")?;
    }
    Ok(remote)
}

/// Returns `true` for the commands that use no daemon, and those that Synod itself starts.
fn ignores_context(command: &CliCommand) -> bool {
    matches!(
        command,
        CliCommand::Check(_)
            | CliCommand::Completions(_)
            | CliCommand::Explain(_)
            | CliCommand::Export(_)
            | CliCommand::Init(_)
            | CliCommand::Keygen(_)
            | CliCommand::Kube(_)
            | CliCommand::Lab(_)
            | CliCommand::Login(_)
            | CliCommand::Logout(_)
            | CliCommand::Man(_)
            | CliCommand::ProbeSandbox(_)
            | CliCommand::Proxy(_)
            | CliCommand::Relay(_)
            | CliCommand::Server(_)
            // The images are on this machine, and `prune` must see the local apps.
            | CliCommand::Image(_)
    )
}

fn is_local_only(command: &CliCommand) -> bool {
    matches!(
        command,
        CliCommand::Alert(_)
            | CliCommand::Daemon(_)
            | CliCommand::Evidence(_)
            | CliCommand::Join(_)
            | CliCommand::Kv(_)
            | CliCommand::Migrate(_)
            | CliCommand::Receipt(_)
            | CliCommand::Rehearse(_)
            | CliCommand::Roster(_)
            | CliCommand::Test(_)
    )
}
