//! A routing configuration together with its connection pools and load balancers.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_routing::{ClusterIndex, ListenerConfig, RouteTable, RoutingConfig, UpstreamCluster};
use tokio::time::Instant;

use crate::GatewayCredentials;
use crate::balancer::{ClusterBalancer, PickedEndpoint};
use crate::hold::{AttemptError, RetryWindow};
use crate::pool::{EndpointPool, UpstreamPool};
use crate::resilience::ResilienceTable;
use crate::traffic::{RouteCounters, TrafficCounters};

pub(crate) struct ConfigSnapshot {
    pub(crate) config: RoutingConfig,
    pub(crate) credentials: Arc<GatewayCredentials>,
    /// Increases with each new configuration.
    pub(crate) generation: u64,
    pub(crate) resilience: ResilienceTable,
    balancers: Vec<ClusterBalancer>,
}

impl ConfigSnapshot {
    /// Builds the snapshot that succeeds `previous`. Round-robin starts at `initial_cursor`, so
    /// that frequent updates do not favor the first endpoints.
    pub(crate) fn new(
        config: RoutingConfig,
        credentials: Arc<GatewayCredentials>,
        previous: Option<&Self>,
        pool: &UpstreamPool,
        traffic: &TrafficCounters,
        initial_cursor: usize,
    ) -> Self {
        let balancer = |cluster: &UpstreamCluster| {
            let empty_since = match cluster.endpoints.is_empty() {
                true => previous.and_then(|previous| previous.empty_since(&cluster.service)),
                false => None,
            };
            ClusterBalancer {
                pools: cluster
                    .endpoints
                    .iter()
                    .map(|endpoint| pool.endpoint(endpoint.address, cluster.protocol))
                    .collect(),
                cursor: AtomicUsize::new(initial_cursor),
                route_counters: Vec::new(),
                empty_since,
                retry: match empty_since {
                    Some(since) if cluster.is_being_replaced => {
                        RetryWindow::Until(since + pool.hold_timeout())
                    }
                    _ => RetryWindow::None,
                },
            }
        };
        let mut balancers: Vec<_> = config.clusters().iter().map(balancer).collect();
        let tables = config.listeners().filter_map(|listener| match listener {
            ListenerConfig::Http(table) => Some(table),
            ListenerConfig::Tcp(_) => None,
        });
        for route in tables.flat_map(RouteTable::routes) {
            for ClusterIndex(id) in route.targets.iter().map(|target| target.cluster) {
                let route_counters = &mut balancers[id].route_counters;
                if route_counters.iter().all(|counters| counters.route() != route.name) {
                    route_counters
                        .push(traffic.counters(&config.clusters()[id].service, &route.name));
                }
            }
        }
        Self {
            resilience: ResilienceTable::new(&config, previous.map(|it| &it.resilience)),
            config,
            credentials,
            generation: previous.map_or(0, |previous| previous.generation + 1),
            balancers,
        }
    }

    /// Returns the time since which `service` has had no endpoint, given that the next snapshot has
    /// none. Returns `None` if it never had one.
    fn empty_since(&self, service: &str) -> Option<Instant> {
        let index = self.config.clusters().iter().position(|cluster| cluster.service == service)?;
        let balancer = &self.balancers[index];
        if balancer.pools.is_empty() { balancer.empty_since } else { Some(Instant::now()) }
    }

    /// Returns the pools of the endpoints that `newer` lacks.
    pub(crate) fn removed_in(&self, newer: &Self) -> Vec<Arc<EndpointPool>> {
        let retained: HashSet<_> = newer.pools().map(Arc::as_ptr).collect();
        let mut removed: Vec<_> = self.pools().collect();
        removed.retain(|pool| !retained.contains(&Arc::as_ptr(pool)));
        removed.into_iter().cloned().collect()
    }

    fn pools(&self) -> impl Iterator<Item = &Arc<EndpointPool>> {
        self.balancers.iter().flat_map(|balancer| &balancer.pools)
    }

    /// Picks the cluster's next endpoint, round-robin.
    pub(crate) fn pick(&self, id: ClusterIndex) -> Result<PickedEndpoint<'_>, AttemptError> {
        let cluster = self.config.cluster(id);
        let balancer = &self.balancers[id.0];
        let picked = cluster.pick(balancer.cursor.fetch_add(1, Ordering::Relaxed));
        let index = picked.map_err(|cause| AttemptError { cause, retry: balancer.retry })?;
        Ok(self.endpoint(id, index))
    }

    pub(crate) fn endpoint(&self, id: ClusterIndex, index: usize) -> PickedEndpoint<'_> {
        let cluster = self.config.cluster(id);
        let instance = &cluster.endpoints[index].instance;
        PickedEndpoint { cluster, instance, index, pool: &self.balancers[id.0].pools[index] }
    }

    /// Returns the counters for requests that reach the cluster through `route`.
    pub(crate) fn counters(&self, id: ClusterIndex, route: &str) -> &Arc<RouteCounters> {
        let mut route_counters = self.balancers[id.0].route_counters.iter();
        route_counters
            .find(|counters| counters.route() == route)
            .expect("each route has counters for its targets")
    }
}
