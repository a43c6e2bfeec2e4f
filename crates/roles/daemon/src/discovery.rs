//! Starts Consul's API and DNS. They have their own thread, so that their load delays nothing else.

mod relay;
mod relay_routes;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::Router;
use synod_catalog::Catalog;
use synod_checks::{AgentInfo, Checks};
use synod_consul::{ConsulApi, ConsulBackend, ConsulFront, ConsulOptions};
use synod_consul_policy::Authorizer;
use synod_controller::StoreBackoff;
use synod_datadir::DataDir;
use synod_dns::{DnsListener, DnsOptions};
use synod_netns::DiscoveryAddresses;
use synod_nodes::NodeRole;
use synod_operation::{Failure, FailureKind};
use synod_peers::Peers;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer, ListenerTls};
use synod_store::{Cluster, Error as StoreError, KeyspaceId, Store};
use synod_task::{TaskKind, Tasks};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::app_server::AppRuntime;
use crate::discovery_settings::{DiscoverySettings, LISTEN_CONSUL, LISTEN_DNS};
use crate::listener_settings::bind_failure;
use crate::options::DaemonOptions;
use crate::store_handle::{NODE, StoreHandle};
use relay::ConsulRelay;
use relay_routes::RelayTarget;

/// Each blocked query takes one connection.
const CONNECTIONS_MAX: usize = 16_384;
/// Limits the wait for a quorum that was lost during the start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// An empty file, which exists while the catalog has this machine under its name outside a cluster.
const LOCAL_NODE_FILE: &str = "discovery.local";

/// The running fronts. The default has none.
#[derive(Clone, Default)]
pub(crate) struct Discovery {
    /// The listeners that containers reach.
    pub(crate) addresses: Option<DiscoveryAddresses>,
    /// `None` on a worker.
    server: Option<RelayTarget>,
    runtime: Option<Arc<AppRuntime>>,
    /// Whether xDS is on. That front starts later, with the data plane.
    has_xds: bool,
}

impl Discovery {
    pub(crate) async fn start(
        data_dir: &DataDir,
        options: &DaemonOptions,
        handle: &StoreHandle,
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> Result<Self> {
        let has_xds = options.discovery.xds_address(data_dir)?.is_some();
        let Some(settings) = options.discovery.resolve(data_dir)? else {
            return Ok(Self { has_xds, ..Self::default() });
        };
        if options.kubernetes.is_some() {
            let message = format!(
                "Consul's API and DNS are not available on Kubernetes; unset {LISTEN_CONSUL} and {LISTEN_DNS}"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let addresses = DiscoveryAddresses {
            consul: settings.consul.iter().find_map(|listener| for_containers(listener.address)),
            dns: settings.dns.iter().copied().find_map(for_containers),
            zookeeper: None,
        };
        let setup = DiscoverySetup {
            agent: agent(handle, &settings),
            settings,
            store: handle.store.clone(),
            cluster: handle.cluster.clone(),
            peers: handle.peers.clone(),
            local_node_file: data_dir.path().join(LOCAL_NODE_FILE),
            metrics: metrics.clone(),
            tasks: tasks.clone(),
        };
        let runtime = AppRuntime::start("synod-discovery")?;
        let server = runtime.handle().spawn(setup.start()).await??;
        Ok(Self { addresses: Some(addresses), server, runtime: Some(Arc::new(runtime)), has_xds })
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.runtime.is_some() || self.has_xds
    }

    pub(crate) fn catalog(&self) -> Option<Catalog> {
        Some(self.server.as_ref()?.api.catalog().clone())
    }

    pub(crate) fn keyspace(&self) -> Option<KeyspaceId> {
        Some(self.server.as_ref()?.api.keyspace())
    }

    /// Returns the routes that a cluster's server offers to workers.
    pub(crate) fn worker_routes(&self) -> Router {
        self.server.clone().map(RelayTarget::routes).unwrap_or_default()
    }
}

#[derive(Clone)]
struct DiscoverySetup {
    settings: DiscoverySettings,
    agent: AgentInfo,
    store: Arc<dyn Store>,
    cluster: Arc<dyn Cluster>,
    peers: Option<Peers>,
    local_node_file: PathBuf,
    metrics: ConnectionMetrics,
    tasks: Tasks,
}

impl DiscoverySetup {
    async fn start(self) -> Result<Option<RelayTarget>> {
        let (consul, dns) = self.bind().await?;
        if let Some(peers) = self.peers.clone().filter(|_| !self.agent.is_server) {
            let default_allow = self.settings.acl.as_ref().map(|acl| acl.default_allow);
            let relay = ConsulRelay::start(peers, default_allow, &self.tasks);
            self.serve_api(consul, Arc::new(relay.clone()));
            // Apps must start even if no server has the catalog.
            self.tasks
                .spawn(TaskKind::long_running("consul-agent"), self.clone().run_worker(relay, dns));
            return Ok(None);
        }
        let DiscoverySettings { datacenter, acl, .. } = self.settings.clone();
        let default_allow = acl.as_ref().map(|acl| acl.default_allow);
        let options =
            ConsulOptions { datacenter: datacenter.clone(), acl, agent: Some(self.agent.clone()) };
        let started =
            ConsulApi::start(self.store.clone(), self.cluster.clone(), options, &self.tasks);
        let api = timeout(START_TIMEOUT, started).await.unwrap_or(Err(StoreError::Busy))?;
        self.tasks.spawn_boxed(
            TaskKind::long_running("external-services"),
            api.catalog().run_external_sync(),
        );
        self.track_node_name(&api)?;
        let acl = api.acl().clone();
        self.serve_dns(dns, api.catalog(), &datacenter, move || acl.anonymous());
        self.serve_api(consul, Arc::new(api.clone()));
        Ok(Some(RelayTarget { api, datacenter, default_allow }))
    }

    async fn bind(&self) -> Result<(Vec<FrontListener>, Vec<DnsListener>)> {
        let (mut consul, mut dns) = (Vec::new(), Vec::new());
        for listener in &self.settings.consul {
            let socket = TcpListener::bind(listener.address).await;
            let socket =
                socket.map_err(|error| bind_failure(LISTEN_CONSUL, listener.address, &error))?;
            let bound = FrontListener::inherited(socket.into_std()?.into())?;
            consul.push(match listener.tls.clone() {
                Some(config) => bound.with_tls(ListenerTls::new(config)),
                None => bound,
            });
        }
        for &address in &self.settings.dns {
            let bound = DnsListener::bind(address).await;
            dns.push(bound.map_err(|error| bind_failure(LISTEN_DNS, address, &error))?);
        }
        Ok((consul, dns))
    }

    async fn run_worker(self, relay: ConsulRelay, dns: Vec<DnsListener>) {
        let (keyspace, datacenter) = relay.connected().await;
        let catalog = Catalog::new(self.store.clone(), keyspace);
        self.tasks.spawn_boxed(TaskKind::long_running("consul-catalog"), catalog.run());
        self.serve_dns(dns, &catalog, &datacenter, move || relay.anonymous());
        Checks::new(self.store, keyspace, catalog).run(self.agent).await;
    }

    fn serve_api(&self, listeners: Vec<FrontListener>, backend: Arc<dyn ConsulBackend>) {
        for address in listeners.iter().filter_map(FrontListener::address) {
            tracing::info!(%address, "serving Consul's API");
        }
        let front = ConsulFront::new(backend, self.agent.clone(), &self.tasks);
        let limit = ConnectionLimit::new(CONNECTIONS_MAX);
        FrontServer::new("consul", listeners, &limit, front).start(&self.metrics, &self.tasks);
    }

    fn serve_dns(
        &self,
        listeners: Vec<DnsListener>,
        catalog: &Catalog,
        datacenter: &str,
        anonymous: impl Fn() -> Authorizer + Clone + Send + Sync + 'static,
    ) {
        for listener in listeners {
            tracing::info!(address = %listener.address(), "serving DNS");
            let options = DnsOptions {
                catalog: catalog.clone(),
                datacenter: datacenter.to_owned(),
                node: self.agent.node.clone(),
                anonymous: Arc::new(anonymous.clone()),
            };
            listener.start(options, &self.metrics, &self.tasks);
        }
    }

    /// Moves this agent's registrations once `cluster init` has renamed its node.
    fn track_node_name(&self, api: &ConsulApi) -> Result<()> {
        let (file, agent) = (self.local_node_file.clone(), self.agent.clone());
        if agent.node == NODE {
            return fs::write(&file, "")
                .with_context(|| format!("cannot write {}", file.display()));
        }
        if file.exists()
            && self.peers.as_ref().is_some_and(|peers| peers.directory().by_name(NODE).is_none())
        {
            let checks = Checks::new(self.store.clone(), api.keyspace(), api.catalog().clone());
            self.tasks.spawn(TaskKind::transient("consul-rename"), async move {
                let mut backoff = StoreBackoff::default();
                while let Err(error) = checks.rename_node(NODE, &agent).await {
                    tracing::debug!(%error, "the catalog still has this node's old name");
                    backoff.wait().await;
                }
                fs::remove_file(file)
            });
        }
        Ok(())
    }
}

/// Outside a cluster, the node's address is that of a listener beyond loopback, if there is one.
fn agent(handle: &StoreHandle, settings: &DiscoverySettings) -> AgentInfo {
    let node = handle.node.clone();
    if let Some(own) = handle.peers.as_ref().map(|peers| &peers.identity().settings) {
        return AgentInfo {
            node,
            address: own.address.host.clone(),
            is_server: own.role != NodeRole::Worker,
        };
    }
    let listeners = settings.consul.iter().map(|listener| &listener.address).chain(&settings.dns);
    let reachable =
        listeners.map(SocketAddr::ip).find(|ip| !ip.is_loopback() && !ip.is_unspecified());
    AgentInfo {
        node,
        address: reachable.unwrap_or(Ipv4Addr::LOCALHOST.into()).to_string(),
        is_server: true,
    }
}

/// Shims relay only IPv4.
pub(crate) fn for_containers(listener: SocketAddr) -> Option<SocketAddrV4> {
    match listener {
        _ if listener.ip().is_unspecified() => {
            Some(SocketAddrV4::new(Ipv4Addr::LOCALHOST, listener.port()))
        }
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(_) => None,
    }
}
