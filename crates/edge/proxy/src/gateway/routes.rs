//! Read-only access to the gateway's routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::stream::{BoxStream, unfold};
use synod_controller::RangeWatcher;
use synod_registry::AddressKey;
use synod_routing::{HttpRoute, ListenerConfig, RouteTable, RoutingConfig};
use synod_store::{Error, KeyRange, Revision, SYNOD, Store};

use super::RejectedObject;
use super::compile::{GatewayRole, compile_as};
use super::mirror::StoreMirror;
use crate::TrafficTotals;
use crate::downstream::GATEWAY;

/// The configuration that a gateway would compile from the store's current state.
pub struct GatewayRoutes {
    pub config: RoutingConfig,
    /// The objects that could not be applied.
    pub rejected: Vec<RejectedObject>,
    /// The stable addresses that the node's gateway has recorded.
    pub addresses: BTreeMap<AddressKey, SocketAddr>,
    pub meshed_apps: BTreeSet<String>,
}

impl GatewayRoutes {
    /// Compiles the routes for the gateway of `node`.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn read(store: &Arc<dyn Store>, node: &str) -> Result<Self, Error> {
        let mut mirror = StoreMirror::new(store, node);
        mirror.apply(
            &RangeWatcher::new(Arc::clone(store), SYNOD, [KeyRange::all()]).try_next().await?,
        );
        Ok(Self::compile(&mirror))
    }

    /// Yields each revision of the store, with the routes of `node` if they may have changed.
    #[must_use]
    pub fn watch(
        store: Arc<dyn Store>,
        node: &str,
    ) -> BoxStream<'static, (Revision, Option<Self>)> {
        let state =
            (StoreMirror::new(&store, node), RangeWatcher::new(store, SYNOD, [KeyRange::all()]));
        Box::pin(unfold(state, |(mut mirror, mut watcher)| async move {
            let update = watcher.next().await;
            let routes = mirror.apply(&update).then(|| Self::compile(&mirror));
            Some(((mirror.revision(), routes), (mirror, watcher)))
        }))
    }

    fn compile(mirror: &StoreMirror) -> Self {
        let compiled = compile_as(mirror, GatewayRole::SOLE);
        let addresses = compiled.addresses.into_iter().filter_map(|key| {
            let address = mirror.addresses.own_address(&key)?;
            Some((key, address.socket_addr()))
        });
        let meshed = mirror.apps().iter().filter(|(_, record)| record.app.mesh.is_some());
        Self {
            config: compiled.config,
            rejected: compiled.rejected,
            addresses: addresses.collect(),
            meshed_apps: meshed.map(|(name, _)| name.clone()).collect(),
        }
    }

    /// Returns the routes of the loopback listener.
    #[must_use]
    pub fn loopback(&self) -> &RouteTable {
        match self.config.listener(GATEWAY) {
            Some(ListenerConfig::Http(table)) => table,
            _ => unreachable!("every compiled configuration has the loopback listener"),
        }
    }
}

impl TrafficTotals {
    /// Returns the number of requests that a policy of `route` has rejected.
    #[must_use]
    pub fn rejections(&self, route: &HttpRoute, policy: &str) -> u64 {
        let of_route = self.services.iter().filter(|stats| {
            stats.route == route.name && stats.service.split('/').next() == Some(&route.app)
        });
        of_route.filter_map(|stats| stats.rejections.get(policy)).sum()
    }
}
