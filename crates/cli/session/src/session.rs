//! The context and the runtime of a command.

use std::future::Future;

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_term::{Exit, Terminal};

use crate::store_outage;

/// The context that every command receives.
#[derive(Clone, Debug)]
pub struct CliSession {
    pub data_dir: DataDir,
    pub terminal: Terminal,
}

impl CliSession {
    /// Returns the login name to record as the author of a change.
    #[must_use]
    pub fn author(&self) -> Option<String> {
        let mut names = ["USER", "LOGNAME"].into_iter().flat_map(std::env::var);
        names.find(|name| !name.is_empty()).or_else(local_user_name)
    }

    /// Runs `request`, and retries it if the daemon exits or restarts meanwhile. `request` must be
    /// idempotent.
    pub async fn with_retry<T>(&self, request: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        synod_daemon::launch::retry_across_restarts(&self.data_dir, &self.terminal, request).await
    }
}

/// Looks up the current user. Containers and CI jobs often set no `USER`.
fn local_user_name() -> Option<String> {
    let id = synod_sys::user::id().to_string();
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    let entry = users.lines().find(|line| line.split(':').nth(2) == Some(&id))?;
    entry.split(':').next().map(str::to_owned)
}

/// Like [`block_on`], but adds a hint to the error if the daemon's store is unreachable.
pub fn run_app_command(
    session: &CliSession,
    command: impl Future<Output = Result<Exit>>,
) -> Result<Exit> {
    block_on(store_outage::with_hint(&session.data_dir, Box::pin(command)))
}

/// Runs `future` on a new single-threaded runtime.
pub fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("failed to start the async runtime")?;
    synod_task::block_on(&runtime, future)
}
