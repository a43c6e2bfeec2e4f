//! The listeners for ZooKeeper's protocol.

use std::sync::Arc;

use anyhow::Result;
use synod_serve::{FrontListener, FrontServer};
use synod_store::{Cluster, Store};
use synod_task::TaskKind;
use synod_zookeeper_front::ZooKeeperFront;

use crate::config::{MemberConfig, ZooKeeperConfig};
use crate::fronts::ServerFronts;
use crate::{budgets, zookeeper_metrics};

/// Bound listeners. Their clients wait until [`serve`](Self::serve) has loaded the tree.
pub(crate) struct ZooKeeperListeners {
    listeners: Vec<FrontListener>,
    config: ZooKeeperConfig,
}

impl ZooKeeperListeners {
    /// Returns `None` if no listener is configured.
    pub(crate) async fn open(config: &MemberConfig, fronts: &ServerFronts) -> Result<Option<Self>> {
        let Some(config) = config.zookeeper.clone() else { return Ok(None) };
        Ok(Some(Self { listeners: fronts.bind_for_clients(&config.listen).await?, config }))
    }

    pub(crate) async fn serve(
        self,
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        fronts: &ServerFronts,
    ) -> Result<()> {
        let ServerFronts { tasks, metrics, client_limit, .. } = fronts;
        let ZooKeeperConfig { options, quota_bytes, .. } = self.config;
        let front = ZooKeeperFront::start(Arc::clone(&store), cluster, options, tasks).await?;
        if quota_bytes.is_some() {
            let work = budgets::set(store, front.keyspace(), quota_bytes, None);
            tasks.spawn(TaskKind::transient("budgets"), work);
        }
        let measured = front.clone();
        fronts.extra_metrics.set(move |page| zookeeper_metrics::write(page, &measured.stats()));
        for address in self.listeners.iter().filter_map(FrontListener::address) {
            tracing::info!(%address, "serving ZooKeeper's protocol");
        }
        FrontServer::new("zookeeper", self.listeners, client_limit, front).start(metrics, tasks);
        Ok(())
    }
}
