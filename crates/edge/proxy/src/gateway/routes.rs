//! The gateway's routes, for those who want to look at them.

use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_routing::{ListenerConfig, RouteTable, RoutingConfig};
use synod_store::{Error, KeyRange, SYNOD, Store};

use super::RejectedObject;
use super::compile::compile;
use super::mirror::StoreMirror;
use crate::downstream::GATEWAY;

/// What a gateway makes of the store at one moment.
pub struct GatewayRoutes {
    /// All its listeners and clusters.
    pub config: RoutingConfig,
    /// What it leaves out.
    pub rejected: Vec<RejectedObject>,
}

impl GatewayRoutes {
    /// Those of the gateway of `node`.
    ///
    /// # Errors
    /// When the store can't be read.
    pub async fn read(store: &Arc<dyn Store>, node: &str) -> Result<Self, Error> {
        let mut mirror = StoreMirror::new(store, node);
        mirror.apply(
            &RangeWatcher::new(Arc::clone(store), SYNOD, [KeyRange::all()]).try_next().await?,
        );
        let compiled = compile(&mirror);
        Ok(Self { config: compiled.config, rejected: compiled.rejected })
    }

    /// The routes of the listener for people.
    #[must_use]
    pub fn public(&self) -> &RouteTable {
        match self.config.listener(GATEWAY) {
            Some(ListenerConfig::Http(table)) => table,
            _ => unreachable!("every compiled configuration has that listener"),
        }
    }
}
