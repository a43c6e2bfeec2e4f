//! The context and the runtime of a command.

use std::future::Future;

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_term::{Exit, Terminal};

use crate::store_outage;

/// What every command works with.
#[derive(Clone, Debug)]
pub struct CliSession {
    pub data_dir: DataDir,
    pub terminal: Terminal,
}

impl CliSession {
    /// See [`synod_daemon::launch::retry_across_restarts`].
    pub async fn with_retry<T>(&self, request: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        synod_daemon::launch::retry_across_restarts(&self.data_dir, &self.terminal, request).await
    }
}

/// Runs a command that asks the daemon about apps.
pub fn run_app_command(
    session: &CliSession,
    command: impl Future<Output = Result<Exit>>,
) -> Result<Exit> {
    block_on(store_outage::with_hint(&session.data_dir, Box::pin(command)))
}

/// Runs a command's future on a runtime of its own.
pub fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("the runtime could not start")?;
    synod_task::block_on(&runtime, future)
}
