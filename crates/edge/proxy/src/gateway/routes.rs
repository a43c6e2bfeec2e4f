//! Read-only access to the gateway's routes.

use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_routing::{HttpRoute, ListenerConfig, RouteTable, RoutingConfig};
use synod_store::{Error, KeyRange, SYNOD, Store};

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
        let compiled = compile_as(&mirror, GatewayRole::SOLE);
        Ok(Self { config: compiled.config, rejected: compiled.rejected })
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
