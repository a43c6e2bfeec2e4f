//! A routing configuration together with its connection pools and load balancers.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use synod_routing::{
    ClusterIndex, HttpRoute, ListenerConfig, RouteError, RouteRequest, RoutingConfig,
    UpstreamCluster, VersionChoice,
};
use tokio::time::Instant;

use crate::GatewayCredentials;
use crate::balancer::{ClusterBalancer, EndpointRank, PickedEndpoint};
use crate::hold::{AttemptError, RetryWindow};
use crate::pool::{EndpointPool, UpstreamPool};
use crate::resilience::ResilienceTable;
use crate::route_runtime::RouteRuntimes;
use crate::traffic::TrafficCounters;

pub(crate) struct ConfigSnapshot {
    pub(crate) config: RoutingConfig,
    pub(crate) credentials: Arc<GatewayCredentials>,
    /// Increases with each new configuration.
    pub(crate) generation: u64,
    pub(crate) resilience: ResilienceTable,
    pub(crate) routes: RouteRuntimes,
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
        let balancer = |(index, cluster): (usize, &UpstreamCluster)| {
            let empty_since = match cluster.endpoints.is_empty() {
                true => previous.and_then(|previous| previous.empty_since(&cluster.service)),
                false => None,
            };
            let unchanged = previous.and_then(|previous| previous.unchanged_pools(index, cluster));
            let pools =
                cluster.endpoints.iter().map(|it| pool.endpoint(&it.address, cluster.protocol));
            ClusterBalancer {
                pools: unchanged.unwrap_or_else(|| pools.collect()),
                preferred: ClusterBalancer::count_preferred(cluster),
                cursor: AtomicUsize::new(initial_cursor),
                sequence: AtomicU64::new(initial_cursor as u64),
                step: traffic.rollouts.counter(cluster),
                empty_since,
                retry: match empty_since {
                    Some(since) if cluster.is_being_replaced => {
                        RetryWindow::Until(since + pool.hold_timeout())
                    }
                    _ => RetryWindow::None,
                },
            }
        };
        let balancers = config.clusters().iter().enumerate().map(balancer).collect();
        Self {
            resilience: ResilienceTable::new(&config, previous.map(|it| &it.resilience)),
            routes: RouteRuntimes::new(
                &config,
                &credentials,
                previous.map(|it| &it.routes),
                traffic,
            ),
            config,
            credentials,
            generation: previous.map_or(0, |previous| previous.generation + 1),
            balancers,
        }
    }

    /// Returns the pools of the cluster at `index`, if `newer` has the same endpoints.
    fn unchanged_pools(
        &self,
        index: usize,
        newer: &UpstreamCluster,
    ) -> Option<Vec<Arc<EndpointPool>>> {
        let cluster = self.config.clusters().get(index)?;
        let is_same = cluster.protocol == newer.protocol && cluster.endpoints == newer.endpoints;
        is_same.then(|| self.balancers[index].pools.clone())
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
        // Most updates leave the pools in their order, and then need no hashing.
        let mut rest = self.pools().peekable();
        for pool in newer.pools() {
            rest.next_if(|old| Arc::ptr_eq(old, pool));
        }
        if rest.peek().is_none() {
            return Vec::new();
        }
        let retained: HashSet<_> = newer.pools().map(Arc::as_ptr).collect();
        rest.filter(|pool| !retained.contains(&Arc::as_ptr(pool))).cloned().collect()
    }

    fn pools(&self) -> impl Iterator<Item = &Arc<EndpointPool>> {
        self.balancers.iter().flat_map(|balancer| &balancer.pools)
    }

    /// Chooses the version for a request or connection by the weight of the cluster's rollout.
    pub(crate) fn choose_version(
        &self,
        id: ClusterIndex,
        sticky_key: Option<&[u8]>,
    ) -> VersionChoice {
        match (&self.config.cluster(id).split, sticky_key) {
            (None, _) => VersionChoice::STABLE,
            (Some(split), Some(key)) => split.choose_sticky(key),
            (Some(split), None) => {
                split.choose(self.balancers[id.0].sequence.fetch_add(1, Ordering::Relaxed))
            }
        }
    }

    /// Picks the cluster's next endpoint, round-robin.
    pub(crate) fn pick(
        &self,
        id: ClusterIndex,
        choice: VersionChoice,
        tried: &[usize],
    ) -> Result<PickedEndpoint<'_>, AttemptError> {
        let cluster = self.config.cluster(id);
        let balancer = &self.balancers[id.0];
        let picked = balancer.pick(cluster, choice, tried);
        let index = picked.map_err(|cause| AttemptError { cause, retry: balancer.retry })?;
        Ok(self.endpoint(id, index))
    }

    pub(crate) fn ranks(
        &self,
        id: ClusterIndex,
        choice: VersionChoice,
    ) -> Vec<Option<EndpointRank>> {
        self.balancers[id.0].ranks(self.config.cluster(id), choice)
    }

    /// Returns the number of endpoints that a rollout does not exclude.
    pub(crate) fn candidate_count(&self, id: ClusterIndex, choice: VersionChoice) -> usize {
        self.ranks(id, choice).iter().flatten().count()
    }

    /// Returns an instance's endpoint for each port of its service.
    pub(crate) fn endpoints_of(&self, service: &str, instance: &str) -> Vec<PickedEndpoint<'_>> {
        let clusters = self.config.clusters().iter().enumerate();
        let endpoints = clusters.filter(|(_, it)| it.service == service).filter_map(|(id, it)| {
            let index = it.endpoints.iter().position(|it| it.instance == instance)?;
            Some(self.endpoint(ClusterIndex(id), index))
        });
        endpoints.collect()
    }

    pub(crate) fn endpoint(&self, id: ClusterIndex, index: usize) -> PickedEndpoint<'_> {
        let cluster = self.config.cluster(id);
        let instance = &cluster.endpoints[index].instance;
        let ClusterBalancer { pools, step, .. } = &self.balancers[id.0];
        PickedEndpoint { cluster, instance, index, pool: &pools[index], step: step.as_ref() }
    }

    pub(crate) fn resolve(
        &self,
        listener: &str,
        request: &RouteRequest<'_>,
    ) -> Result<&HttpRoute, RouteError> {
        match self.config.listener_for_host(listener, request.host) {
            Some(ListenerConfig::Http(table)) => table.resolve(request),
            _ => Err(RouteError::NoRoute { host: request.host.into(), path: request.path.into() }),
        }
    }
}
