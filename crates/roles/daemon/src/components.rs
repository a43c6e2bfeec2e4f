//! Starts and stops the daemon's components.

mod admin_listeners;
mod control;
mod kubernetes;
mod node;
mod worker;
mod xds;

use std::time::Duration;

use anyhow::{Result, anyhow};
use synod_agent::ProbeRegistry;
use synod_certificates::AcmeSettings;
use synod_datadir::DataDir;
use synod_http::AdminApi;
use synod_nodes::NodeRole;
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_proxy::{DataPlaneView, FailedConnection, OnFailedConnection};
use synod_serve::ConnectionMetrics;
use synod_store::{Consistency, KeyRange, RangeRequest, SYNOD};
use synod_task::Tasks;
use synod_telemetry::Telemetry;

use crate::app_server::AppRuntime;
use crate::data_plane::GatewayExposure;
use crate::discovery::Discovery;
use crate::options::DaemonOptions;
use crate::public_settings::PublicSettings;
use crate::store_handle::StoreHandle;
use crate::trusted_proxies;
use crate::worker_api::WorkerApi;
use crate::zookeeper::ZooKeeperListeners;
use node::NodeComponents;

/// The shutdown timeout for each group of tasks.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVED_STOP_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct DaemonComponents {
    role: RoleComponents,
    node: NodeComponents,
    tasks: Tasks,
    agent_tasks: Tasks,
    front_tasks: Tasks,
    /// Keeps the app API's thread alive.
    app_runtime: Option<AppRuntime>,
    /// Keeps the thread of Consul's API and DNS alive.
    _discovery: Discovery,
    /// Keeps the thread of ZooKeeper's protocol alive.
    _zookeeper: ZooKeeperListeners,
}

enum RoleComponents {
    Control { api: AdminApi, telemetry: Telemetry },
    Worker(WorkerApi),
}

/// The inputs that all components share.
struct StartContext<'a> {
    data_dir: &'a DataDir,
    options: &'a DaemonOptions,
    store_handle: &'a StoreHandle,
    metrics: ConnectionMetrics,
    discovery: Discovery,
    zookeeper: ZooKeeperListeners,
    probes: ProbeRegistry,
    tasks: Tasks,
    agent_tasks: Tasks,
    front_tasks: Tasks,
}

impl DaemonComponents {
    /// Starts all components in `tasks`.
    pub(crate) async fn start(
        data_dir: &DataDir,
        options: &DaemonOptions,
        store_handle: &StoreHandle,
        tasks: Tasks,
    ) -> Result<Self> {
        // Check the store first, so that its failure is reported instead of the errors that it
        // would cause.
        let probe = RangeRequest::new(SYNOD, KeyRange::key("\0"));
        store_handle.store.range(probe, Consistency::Linearizable).await?;
        let (metrics, front_tasks) = (ConnectionMetrics::default(), tasks.child());
        let discovery =
            Discovery::start(data_dir, options, store_handle, &metrics, &front_tasks).await?;
        let zookeeper =
            ZooKeeperListeners::start(data_dir, options, store_handle, &metrics, &front_tasks)
                .await?;
        let context = StartContext {
            data_dir,
            options,
            store_handle,
            metrics,
            discovery,
            zookeeper,
            probes: ProbeRegistry::default(),
            agent_tasks: tasks.child(),
            front_tasks,
            tasks,
        };
        let components = match &store_handle.peers {
            Some(peers) if peers.identity().settings.role == NodeRole::Worker => {
                worker::start(&context, peers).await
            }
            _ => control::start(&context).await,
        }?;
        options.discovery.save(data_dir)?;
        options.zookeeper.save(data_dir)?;
        Ok(components)
    }

    pub(crate) fn gateway_port(&self) -> u16 {
        self.node.info.gateway_port
    }

    /// Returns the line that a foreground daemon prints at startup.
    pub(crate) fn banner(&self) -> String {
        format!(
            "synod {} is running; gateway on port {}",
            self.node.info.version,
            self.gateway_port()
        )
    }

    /// Waits for a signal or a shutdown request. Fails if the store or a task fails first.
    pub(crate) async fn wait_for_shutdown(
        &self,
        interrupts: &mut Interrupts,
        store_handle: &StoreHandle,
    ) -> Result<()> {
        tokio::select! {
            biased;
            () = interrupts.next() => Ok(()),
            () = self.role.shutdown_requested() => Ok(()),
            reason = store_handle.stopped() => {
                let message = format!("the store has stopped: {reason} [SYN-0009]");
                Err(Failure::new(FailureKind::Failed, message).into())
            }
            failure = self.tasks.failed() => {
                Err(anyhow!("{} failed: {}", failure.task, failure.reason))
            }
        }
    }

    pub(crate) async fn stop(self) {
        self.node.data_plane.wait_until_serving().await;
        if let Some(runtime) = &self.app_runtime {
            runtime.drain().await;
        }
        self.stop_groups(STOP_TIMEOUT).await;
    }

    /// Waits only briefly, because a removed node's requests to the store cannot complete.
    pub(crate) async fn stop_removed(self) {
        self.stop_groups(REMOVED_STOP_TIMEOUT).await;
    }

    /// Stops the fronts first, then the components that process their requests.
    async fn stop_groups(self, timeout: Duration) {
        for (group, tasks) in
            [("fronts", &self.front_tasks), ("edge", &self.agent_tasks), ("loop", &self.tasks)]
        {
            let aborted_tasks = tasks.shutdown(timeout).await;
            if !aborted_tasks.0.is_empty() {
                tracing::warn!(part = group, tasks = ?aborted_tasks.0, "timed out waiting for tasks to stop");
            }
        }
        if let Err(error) = self.node.data_plane.detach().await {
            tracing::warn!("failed to stop the data plane: {error:#}");
        }
        if let RoleComponents::Control { telemetry, .. } = self.role {
            telemetry.flush();
        }
    }
}

impl RoleComponents {
    async fn shutdown_requested(&self) {
        match self {
            Self::Control { api, .. } => api.shutdown_requested().await,
            Self::Worker(api) => api.shutdown_requested().await,
        }
    }
}

impl StartContext<'_> {
    fn gateway_settings(&self) -> Result<(GatewayExposure, AcmeSettings)> {
        let PublicSettings { listeners, acme } = PublicSettings::load(self.data_dir, self.options)?;
        let trusted_proxies =
            trusted_proxies::choose(self.data_dir, self.options.trusted_proxies.as_deref())?;
        Ok((GatewayExposure { listeners, trusted_proxies }, acme))
    }

    /// Creates a view that probes an instance when a connection to it fails.
    fn data_plane_view(&self) -> DataPlaneView {
        let probes = self.probes.clone();
        let on_failure = move |failed: FailedConnection<'_>| probes.request_probe(failed.instance);
        DataPlaneView::new(OnFailedConnection::new(on_failure))
    }

    fn finish(
        &self,
        node: NodeComponents,
        role: RoleComponents,
        app_runtime: Option<AppRuntime>,
    ) -> DaemonComponents {
        DaemonComponents {
            role,
            node,
            tasks: self.tasks.clone(),
            agent_tasks: self.agent_tasks.clone(),
            front_tasks: self.front_tasks.clone(),
            app_runtime,
            _discovery: self.discovery.clone(),
            _zookeeper: self.zookeeper.clone(),
        }
    }
}
