//! Starts the listeners for ZooKeeper's protocol. They have their own thread, so that their load
//! delays nothing else.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_netns::DiscoveryAddresses;
use synod_serve::{
    ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer, ListenerTls, MetricsPage,
};
use synod_server::{budgets, zookeeper_metrics};
use synod_store::{Cluster, Store};
use synod_task::{TaskKind, Tasks};
use synod_zookeeper_front::ZooKeeperFront;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::app_server::AppRuntime;
use crate::discovery::for_containers;
use crate::listener_settings::bind_failure;
use crate::options::DaemonOptions;
use crate::store_handle::StoreHandle;
use crate::zookeeper_settings::{LISTEN_ZOOKEEPER, ZooKeeperSettings, unsupported_reason};

/// Each session takes one connection.
const CONNECTIONS_MAX: usize = 16_384;
/// Limits how long a lost quorum or a large tree delays the daemon's other components.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The running listeners. The default has none.
#[derive(Clone, Default)]
pub(crate) struct ZooKeeperListeners {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Empty until the tree is loaded.
    front: Arc<OnceLock<ZooKeeperFront>>,
    runtime: Option<Arc<AppRuntime>>,
}

impl ZooKeeperListeners {
    pub(crate) async fn start(
        data_dir: &DataDir,
        options: &DaemonOptions,
        handle: &StoreHandle,
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> Result<Self> {
        let Some(settings) = options.zookeeper.resolve(data_dir)? else {
            return Ok(Self::default());
        };
        // The setting may be from before this machine joined a cluster, and apps must still run.
        if let Some(reason) = unsupported_reason(data_dir, options.kubernetes.is_some())? {
            tracing::error!("{reason}");
            return Ok(Self::default());
        }
        let addresses = settings.listeners.iter().map(|listener| listener.address).collect();
        let front = Arc::default();
        let setup = ZooKeeperSetup {
            settings,
            store: handle.store.clone(),
            cluster: handle.cluster.clone(),
            front: Arc::clone(&front),
            metrics: metrics.clone(),
            tasks: tasks.clone(),
        };
        let runtime = AppRuntime::start("synod-zookeeper")?;
        runtime.handle().spawn(setup.start()).await??;
        Ok(Self { addresses, front, runtime: Some(Arc::new(runtime)) })
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.runtime.is_some()
    }

    /// Adds the first IPv4 listener to the addresses that containers reach.
    pub(crate) fn add_for_containers(
        &self,
        others: Option<DiscoveryAddresses>,
    ) -> Option<DiscoveryAddresses> {
        match self.addresses.iter().copied().find_map(for_containers) {
            None => others,
            zookeeper => Some(DiscoveryAddresses { zookeeper, ..others.unwrap_or_default() }),
        }
    }

    pub(crate) fn metrics_writer(&self) -> Arc<dyn Fn(&mut MetricsPage) + Send + Sync> {
        let front = Arc::clone(&self.front);
        Arc::new(move |page: &mut MetricsPage| {
            if let Some(front) = front.get() {
                zookeeper_metrics::write(page, &front.stats());
            }
        })
    }
}

struct ZooKeeperSetup {
    settings: ZooKeeperSettings,
    store: Arc<dyn Store>,
    cluster: Arc<dyn Cluster>,
    front: Arc<OnceLock<ZooKeeperFront>>,
    metrics: ConnectionMetrics,
    tasks: Tasks,
}

impl ZooKeeperSetup {
    /// Binds the ports, and waits for the tree. After a timeout, the tree loads in the background.
    async fn start(self) -> Result<()> {
        let (listeners, tasks) = (self.bind().await?, self.tasks.clone());
        let (report, outcome) = oneshot::channel();
        tasks.spawn(TaskKind::transient("zookeeper-start"), async move {
            if let Err(Err(error)) = report.send(self.serve(listeners).await) {
                tracing::error!("{error:#}");
            }
        });
        let Ok(outcome) = timeout(START_TIMEOUT, outcome).await else {
            tracing::warn!("ZooKeeper's clients wait until the tree is loaded");
            return Ok(());
        };
        outcome.context("the start of ZooKeeper's listeners was cancelled")?
    }

    async fn bind(&self) -> Result<Vec<FrontListener>> {
        let mut listeners = Vec::new();
        for listener in &self.settings.listeners {
            let socket = TcpListener::bind(listener.address).await;
            let socket =
                socket.map_err(|error| bind_failure(LISTEN_ZOOKEEPER, listener.address, &error))?;
            let bound = FrontListener::inherited(socket.into_std()?.into())?;
            listeners.push(match listener.tls.clone() {
                Some(config) => bound.with_tls(ListenerTls::new(config)),
                None => bound,
            });
        }
        Ok(listeners)
    }

    async fn serve(self, listeners: Vec<FrontListener>) -> Result<()> {
        let Self { settings, store, cluster, front: loaded, metrics, tasks } = self;
        let ZooKeeperSettings { options, quota_bytes, .. } = settings;
        let front = ZooKeeperFront::start(Arc::clone(&store), cluster, options, &tasks).await;
        let front = front.context("failed to load ZooKeeper's tree")?;
        if quota_bytes.is_some() {
            let work = budgets::set(store, front.keyspace(), quota_bytes, None);
            tasks.spawn(TaskKind::transient("zookeeper-quota"), work);
        }
        for address in listeners.iter().filter_map(FrontListener::address) {
            tracing::info!(%address, "serving ZooKeeper's protocol");
        }
        loaded.get_or_init(|| front.clone());
        let limit = ConnectionLimit::new(CONNECTIONS_MAX);
        FrontServer::new("zookeeper", listeners, &limit, front).start(&metrics, &tasks);
        Ok(())
    }
}
