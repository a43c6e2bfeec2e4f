//! `synod console --context`: serves a cluster's console on a local port.

use std::sync::Arc;

use anyhow::{Context, Result};
use synod_api::ConsoleUser;
use synod_cli_session::CliSession;
use synod_console::{ConsoleRelay, RelayFn};
use synod_daemon::console::listen_anywhere;
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_serve::ConnectionMetrics;
use synod_task::Tasks;
use synod_term::Exit;

use super::{ConsoleArgs, grant_directory, print_link, user_name};

/// Relays requests until Ctrl-C. The link and the browser session expire when the command exits.
pub(super) async fn run(session: &CliSession, args: &ConsoleArgs) -> Result<Exit> {
    if args.revoke || args.name.is_some() {
        let message = "--name and --revoke do not work with --context: the console uses the name of \
                       your access token, and `synod access remove` revokes that";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let client = session.data_dir.client();
    // Report a revoked token here instead of in the browser.
    client.show_version().await?;
    let send: RelayFn = Arc::new(move |request| {
        let client = client.clone();
        Box::pin(async move { client.request(request).await.map_err(|error| format!("{error:#}")) })
    });
    let (directory, mut interrupts, tasks) = (grant_directory()?, Interrupts::new()?, Tasks::new());
    let write_error = || format!("cannot write to {}", directory.path().display());
    let relay = ConsoleRelay::open(directory.path(), send).with_context(write_error)?;
    let (listener, port) = listen_anywhere(relay.front(&tasks))?;
    listener.start(&ConnectionMetrics::default(), &tasks);
    let link = relay.invite(&ConsoleUser { name: user_name(session), role: args.role() }, port);
    print_link(&session.terminal, args, &link.with_context(write_error)?)?;
    session.terminal.info("this command relays the cluster's console; Ctrl-C stops it");
    interrupts.next().await;
    tasks.cancel();
    Ok(Exit::Success)
}
