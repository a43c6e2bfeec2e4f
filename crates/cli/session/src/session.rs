//! The context and the runtime of a command.

use std::future::Future;

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_term::{Exit, Terminal};

use crate::lost_store;

/// What every command works with.
#[derive(Clone, Debug)]
pub struct Session {
    pub data_dir: DataDir,
    pub terminal: Terminal,
}

impl Session {
    /// See [`synod_daemon::launch::retry_across_restarts`].
    pub async fn steadily<T>(&self, ask: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        synod_daemon::launch::retry_across_restarts(&self.data_dir, &self.terminal, ask).await
    }
}

/// Runs a command that asks the daemon about apps.
pub fn of_apps(session: &Session, command: impl Future<Output = Result<Exit>>) -> Result<Exit> {
    block_on(lost_store::explained(&session.data_dir, Box::pin(command)))
}

/// Runs a command's future on a runtime of its own.
pub fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("the runtime could not start")?;
    synod_task::block_on(&runtime, future)
}
