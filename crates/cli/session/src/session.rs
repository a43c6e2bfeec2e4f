//! The context and the runtime of a command.

use std::future::Future;

use anyhow::{Context, Result};
use synod_correlate::printable;
use synod_datadir::DataDir;
use synod_logs::LogReader;
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;
use synod_term::{Exit, Terminal};

use crate::store_outage;

/// The context that every command receives.
#[derive(Clone, Debug)]
pub struct CliSession {
    pub data_dir: DataDir,
    pub terminal: Terminal,
}

impl CliSession {
    /// Returns whether the command addresses a cluster, through a context or on one of its nodes.
    pub fn is_cluster(&self) -> Result<bool> {
        Ok(self.data_dir.is_remote() || NodeSettings::load(self.data_dir.path())?.is_some())
    }

    /// Returns the login name to record as the author of a change.
    #[must_use]
    pub fn author(&self) -> Option<String> {
        let mut names = ["USER", "LOGNAME"].into_iter().flat_map(std::env::var);
        names.find(|name| !name.is_empty()).or_else(local_user_name)
    }

    /// Returns a reader of printed logs. In a cluster, it warns about nodes that do not respond.
    #[must_use]
    pub fn log_reader(&self) -> LogReader {
        let session = self.clone();
        self.data_dir.log_reader(move |message| session.warn_missing_node(message))
    }

    pub fn warn_missing_node(&self, message: &str) {
        let message = printable(message, false);
        self.terminal.error(&format!("warning: the output is incomplete, because {message}"));
    }

    /// Fails with `remedy` if the daemon runs on Kubernetes.
    pub async fn refuse_on_kubernetes(&self, remedy: &str) -> Result<()> {
        // The command itself reports a daemon that does not respond.
        if let Ok(Some(_)) = self.data_dir.client().kube_namespace().await {
            let message = format!("this command does not apply on Kubernetes; {remedy}");
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        Ok(())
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
