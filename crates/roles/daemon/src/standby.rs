//! The states in which the daemon of a cluster's node runs no components: it waits for the servers,
//! or they have removed it. It still responds on its socket, and gives the reason.

use std::process;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use axum::Router;
use synod_api::{DaemonHealth, DaemonInfo};
use synod_datadir::DataDir;
use synod_operation::{FailureKind, Interrupts, kind_of};
use synod_peers::NodeSettings;
use synod_process::systemd;
use synod_serve::ConnectionMetrics;
use synod_sys::clock::now_ms;
use synod_task::Tasks;
use tokio::time::sleep;

use crate::launch::{StartupReport, restart_file};
use crate::options::DaemonOptions;
use crate::store_handle::StoreHandle;
use crate::worker_api::{NodeState, WorkerApi};
use crate::{print_report, removal};

/// Longer than a member's start and an election, and shorter than the commands' wait for a daemon.
const QUIET_WAIT: Duration = Duration::from_secs(6);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Standby<'a> {
    pub(crate) data_dir: &'a DataDir,
    pub(crate) options: &'a DaemonOptions,
}

impl Standby<'_> {
    /// Opens the store. Returns `None` if the daemon is stopped while it waits for the servers.
    pub(crate) async fn open_store(
        &self,
        interrupts: &mut Interrupts,
        tasks: &Tasks,
    ) -> Result<Option<StoreHandle>> {
        let Some(settings) = NodeSettings::load(self.data_dir.path())? else {
            return StoreHandle::open(self.data_dir, self.options, tasks).await.map(Some);
        };
        let mut open = Box::pin(async {
            tokio::select! {
                opened = self.open_when_reachable(tasks) => Some(opened),
                () = removal::wait_without_store(self.data_dir) => None,
            }
        });
        let outcome = tokio::select! {
            opened = &mut open => Some(opened),
            () = interrupts.next() => {
                restart_file::on_shutdown(self.data_dir);
                None
            }
            // An ordinary start reports that it is ready only when its components run.
            () = sleep(QUIET_WAIT) => {
                self.serve_during(open, NodeState::Waiting, &settings.name, interrupts).await?
            }
        };
        match outcome {
            Some(Some(opened)) => opened.map(Some),
            Some(None) => {
                tasks.cancel();
                self.run_removed(&settings.name, interrupts).await.map(|()| None)
            }
            None => Ok(None),
        }
    }

    async fn open_when_reachable(&self, tasks: &Tasks) -> Result<StoreHandle> {
        loop {
            let attempt = tasks.child();
            match StoreHandle::open(self.data_dir, self.options, &attempt).await {
                Err(error) if is_outage(&error) => pause(&error, &attempt).await,
                opened => return opened,
            }
        }
    }

    /// Stops the instances, and waits for a shutdown. A service manager would restart a daemon that
    /// exited.
    pub(crate) async fn run_removed(&self, node: &str, interrupts: &mut Interrupts) -> Result<()> {
        anyhow::ensure!(
            self.options.kubernetes.is_none(),
            "{node} was removed from the cluster; a gateway joins again by itself, and a server \
             after its volume claim and its Pod are deleted"
        );
        let stop = async {
            if let Err(error) = removal::stop_instances(self.data_dir).await {
                tracing::error!("failed to stop the instances: {error:#}");
            }
            std::future::pending::<()>().await;
        };
        self.serve_during(stop, NodeState::Removed, node, interrupts).await.map(drop)
    }

    /// Serves the socket until `work` completes. Returns `None` if the daemon is stopped first.
    async fn serve_during<T>(
        &self,
        work: impl Future<Output = T>,
        state: NodeState,
        node: &str,
        interrupts: &mut Interrupts,
    ) -> Result<Option<T>> {
        tracing::warn!("{}", state.explanation());
        let (node, started_ms, tasks) = (node.to_owned(), now_ms(), Tasks::new());
        let api = WorkerApi::new(state, Arc::new(move || health(&node, started_ms)));
        api.server(self.data_dir, Router::new(), &tasks)?
            .start(&ConnectionMetrics::default(), &tasks);
        restart_file::on_start(self.data_dir, self.options.detached);
        match self.options.detached {
            true => print_report(&StartupReport::Ready),
            false => systemd::ready(state.explanation()),
        }
        let output = tokio::select! {
            biased;
            () = interrupts.next() => None,
            () = api.shutdown_requested() => None,
            output = work => Some(output),
        };
        if output.is_none() {
            restart_file::on_shutdown(self.data_dir);
        }
        let _ = tasks.shutdown(SHUTDOWN_TIMEOUT).await;
        Ok(output)
    }
}

/// Returns whether a start failed because the servers are unreachable or have no quorum.
pub(crate) fn is_outage(error: &anyhow::Error) -> bool {
    use synod_store::Error::{Busy, Unknown, Unreachable};
    let cause = error.chain().find_map(|cause| match cause.downcast_ref() {
        Some(synod_secrets::SecretError::Store(error)) => Some(error),
        _ => cause.downcast_ref(),
    });
    matches!(cause, Some(Busy | Unknown { .. } | Unreachable { .. }))
        || kind_of(error) == FailureKind::Unreachable
}

/// Stops the `tasks` of a failed start, before the next attempt.
pub(crate) async fn pause(error: &anyhow::Error, tasks: &Tasks) {
    tracing::warn!("waiting for the servers: {error:#}");
    let _ = tasks.shutdown(SHUTDOWN_TIMEOUT).await;
    // An attempt can fail at once.
    sleep(RETRY_DELAY).await;
}

fn health(node: &str, started_ms: u64) -> DaemonHealth {
    let info = DaemonInfo {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: process::id(),
        node: node.to_owned(),
        gateway_port: 0,
        gateway_listen: Vec::new(),
        consul_listen: Vec::new(),
        dns_listen: Vec::new(),
        zookeeper_listen: Vec::new(),
        api_port: None,
        started_ms,
        kubernetes: None,
    };
    DaemonHealth { info, rejected: Vec::new(), confinement_error: None }
}
