//! Warns about the unfinished work of an app that is about to be stopped or cleared.

use std::time::Duration;

use anyhow::Result;
use synod_api::PendingWork;
use synod_client::AdminClient;
use synod_correlate::printable;
use synod_operation::{FailureKind, is_gone, kind_of};
use synod_term::Terminal;
use tokio::time::timeout;

/// A slow store must not keep an app from stopping.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Warns about the unfinished work of `app`, which makes no progress until the next `synod up`.
pub async fn warn_before_stop(client: &AdminClient, app: &str, terminal: &Terminal) {
    let request = client.app(app).show_pending_work();
    let response = timeout(TIMEOUT, request).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    // The app or the daemon is already gone, or the daemon is too old to have the route.
    if response
        .as_ref()
        .is_err_and(|error| kind_of(error) == FailureKind::NotFound || is_gone(error))
    {
        return;
    }
    if let Some(warning) = format_warning(app, "is kept for the next `synod up`", response) {
        terminal.info(&warning);
    }
}

/// Formats the daemon's response. `effect` describes what happens to the work.
pub fn format_warning(app: &str, effect: &str, response: Result<PendingWork>) -> Option<String> {
    let notes = match response {
        Ok(PendingWork { notes }) if notes.is_empty() => return None,
        Ok(PendingWork { notes }) => notes,
        Err(error) if kind_of(&error) == FailureKind::NotFound => {
            return Some(format!(
                "warning: the running daemon is too old to list the unfinished work of {app}; `synod daemon \
                 restart` upgrades it"
            ));
        }
        Err(error) => {
            return Some(format!("warning: cannot list the unfinished work of {app}: {error:#}"));
        }
    };
    let notes: Vec<_> = notes.iter().map(|note| printable(note, false)).collect();
    Some(format!("warning: {app} has unfinished work, which {effect}:\n  {}", notes.join("\n  ")))
}
