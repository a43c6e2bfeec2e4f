//! Starts the components that run on every machine: the data plane and the agent.

use std::process;
use std::sync::Arc;

use anyhow::Result;
use axum::Router;
use synod_agent::{
    Agent, AgentOptions, EnvironmentStore, GatewayProgress, UsageReader, ValueSource,
    report_lost_instances,
};
use synod_api::{DaemonHealth, DaemonInfo, RejectedObject};
use synod_sys::clock::now_ms;
use synod_task::TaskKind;
use synod_view::LocalNode;

use super::StartContext;
use super::xds::XdsFront;
use crate::app_server::AppServer;
use crate::data_plane::{DataPlaneHandle, GatewayExposure};
use crate::gateway_credentials::CredentialSync;

pub(super) struct NodeComponents {
    pub(super) data_plane: DataPlaneHandle,
    pub(super) info: DaemonInfo,
    pub(super) environments: EnvironmentStore,
    pub(super) usage_reader: UsageReader,
    credentials: Arc<CredentialSync>,
    xds: XdsFront,
}

impl NodeComponents {
    /// Starts the data plane. The caller then calls [`Self::start_agent`].
    pub(super) async fn start(
        context: &StartContext<'_>,
        exposure: &GatewayExposure,
        credentials: &Arc<CredentialSync>,
    ) -> Result<Self> {
        let StartContext { data_dir, options, store_handle, metrics, tasks, .. } = context;
        tasks.spawn(TaskKind::long_running("gateway-credentials"), credentials.clone().run());
        let data_plane = DataPlaneHandle::start(
            data_dir,
            options,
            store_handle,
            exposure,
            credentials,
            metrics,
            tasks,
        )
        .await?;
        let discovery = options.discovery.resolve(data_dir)?;
        let (consul, dns) = discovery.map(|it| (it.consul, it.dns)).unwrap_or_default();
        let info = DaemonInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: process::id(),
            node: store_handle.node.clone(),
            gateway_port: data_plane.port(),
            gateway_listen: data_plane.public_listeners().to_vec(),
            consul_listen: consul.iter().map(|it| it.address.to_string()).collect(),
            dns_listen: dns.iter().map(ToString::to_string).collect(),
            zookeeper_listen: context.zookeeper.addresses.iter().map(ToString::to_string).collect(),
            api_port: None,
            started_ms: now_ms(),
            kubernetes: options.kubernetes.as_ref().map(|pod| pod.installation.clone()),
        };
        let environments = EnvironmentStore::new(data_dir.path());
        Ok(Self {
            xds: XdsFront::start(context, &data_plane)?,
            data_plane,
            info,
            environments,
            credentials: Arc::clone(credentials),
            usage_reader: UsageReader::new(data_dir.path()),
        })
    }

    /// Starts the agent, and returns the listener at its instances' `$SYNOD_URL`. A Pod only reports
    /// that it is live.
    pub(super) async fn start_agent(
        &self,
        context: &StartContext<'_>,
        values: Arc<dyn ValueSource>,
    ) -> Result<AppServer> {
        let StartContext { data_dir, store_handle, tasks, .. } = context;
        let (store, name) = (Arc::clone(&store_handle.store), store_handle.node.as_str());
        if let Err(error) = report_lost_instances(Arc::clone(&store), name, data_dir.path()).await {
            tracing::warn!(%error, "failed to mark lost instances; they may still appear ready");
        }
        let view = self.data_plane.view();
        let app_server = AppServer::listen(data_dir, view)?;
        let drained = self.xds.drained().unwrap_or_else(|| view.applied());
        let progress = GatewayProgress { routed: view.routed(), drained };
        let cache = Arc::clone(&self.data_plane.store);
        let mut agent_options =
            AgentOptions::new(name, data_dir.path(), cache, progress, context.agent_tasks.child());
        agent_options.gateway_port = Some(self.data_plane.port());
        agent_options.servers = store_handle.peers.is_some().then_some(store);
        if context.options.kubernetes.is_some() {
            let liveness = synod_agent::report_liveness(agent_options);
            context.agent_tasks.spawn(TaskKind::long_running("node-liveness"), liveness);
            return Ok(app_server);
        }
        agent_options.discovery = context.zookeeper.add_for_containers(context.discovery.addresses);
        agent_options.probes = context.probes.clone();
        agent_options.tokens = Some(app_server.tokens().clone());
        agent_options.programs = crate::programs::source(data_dir, store_handle, values.clone());
        agent_options.values = values;
        agent_options.environments = self.environments.clone();
        tasks.spawn(TaskKind::long_running("agent"), Agent::run(agent_options));
        Ok(app_server)
    }

    /// Returns the routes under `/v1/local`, with which a node reports on itself.
    pub(super) fn local_routes(&self, context: &StartContext<'_>) -> Router {
        let mut routes = self.xds.routes();
        let Some(peers) = &context.store_handle.peers else { return routes };
        routes = routes.merge(self.local_node(context, peers).routes());
        routes = routes.merge(synod_http::local_data_routes(context.data_dir.path()));
        routes = routes.merge(self.credentials.routes()).merge(synod_app::standby_routes());
        routes
    }

    pub(super) fn local_node(
        &self,
        context: &StartContext<'_>,
        peers: &synod_peers::Peers,
    ) -> LocalNode {
        LocalNode {
            peers: peers.clone(),
            data_plane: Arc::clone(self.data_plane.view()),
            usage_reader: self.usage_reader.clone(),
            started_ms: self.info.started_ms,
            tasks: context.front_tasks.clone(),
        }
    }

    pub(super) fn health_callback(&self) -> Arc<dyn Fn() -> DaemonHealth + Send + Sync> {
        let (info, rejected) = (self.info.clone(), self.rejected_callback());
        let view = Arc::clone(self.data_plane.view());
        Arc::new(move || DaemonHealth {
            info: info.clone(),
            rejected: rejected(),
            confinement_error: view.confinement_error(),
        })
    }

    /// Returns a callback that lists the objects that the gateway or an xDS client rejects.
    pub(super) fn rejected_callback(&self) -> Arc<dyn Fn() -> Vec<RejectedObject> + Send + Sync> {
        let (view, xds) = (Arc::clone(self.data_plane.view()), self.xds.clone());
        Arc::new(move || {
            let rejected = view.rejected().into_iter();
            rejected
                .map(|rejection| RejectedObject {
                    object: rejection.object,
                    reason: rejection.reason,
                })
                .chain(xds.rejected())
                .collect()
        })
    }
}
