//! `synod console --roster`: serves the console of a PBFT store, which has no daemon.

use std::path::Path;

use anyhow::{Context, Result};
use synod_cli_session::CliSession;
use synod_client::roster::read_roster;
use synod_console::QuorumConsole;
use synod_daemon::console::listen_anywhere;
use synod_operation::Interrupts;
use synod_serve::ConnectionMetrics;
use synod_task::Tasks;
use synod_term::Exit;

use super::{ConsoleArgs, grant_directory, print_link, user_name};

/// Serves the page until Ctrl-C. The link and the browser session expire when the command exits.
pub(super) async fn run(session: &CliSession, args: &ConsoleArgs, roster: &Path) -> Result<Exit> {
    let (epochs, mut interrupts, tasks) = (read_roster(roster)?, Interrupts::new()?, Tasks::new());
    let directory = grant_directory()?;
    let write_error = || format!("cannot write to {}", directory.path().display());
    let console = QuorumConsole::open(epochs, directory.path()).with_context(write_error)?;
    let (listener, port) = listen_anywhere(console.front(&tasks))?;
    listener.start(&ConnectionMetrics::default(), &tasks);
    let link = console.invite(args.name.clone().unwrap_or_else(|| user_name(session)), port);
    print_link(&session.terminal, args, &link.with_context(write_error)?)?;
    session.terminal.info("this command serves the page; Ctrl-C stops it");
    interrupts.next().await;
    tasks.cancel();
    Ok(Exit::Success)
}
