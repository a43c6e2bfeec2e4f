//! The input of the translation.

use std::net::SocketAddr;

use synod_proxy::GatewayRoutes;
use synod_registry::AddressKey;
use synod_routing::{ClusterIndex, RoutingConfig};

pub(crate) struct NodeRouting {
    pub(crate) config: RoutingConfig,
    /// One for each cluster, in the same order.
    pub(crate) ports: Vec<StablePort>,
}

/// A service's port on this node.
pub(crate) struct StablePort {
    pub(crate) cluster: ClusterIndex,
    /// The name of the listener at its stable address.
    pub(crate) listener: String,
    /// `None` until the gateway has bound it.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) is_meshed: bool,
}

impl From<GatewayRoutes> for NodeRouting {
    fn from(routes: GatewayRoutes) -> Self {
        let ports = routes.config.clusters().iter().enumerate().map(|(index, cluster)| {
            let (app, service) = cluster.service.split_once('/').unwrap_or_default();
            let key = AddressKey::service(app, service, &cluster.port);
            StablePort {
                cluster: ClusterIndex(index),
                listener: key.to_string(),
                address: routes.addresses.get(&key).copied(),
                is_meshed: routes.meshed_apps.contains(app),
            }
        });
        Self { ports: ports.collect(), config: routes.config }
    }
}
