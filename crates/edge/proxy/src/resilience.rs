//! The state behind retries, ejection and latency-aware balancing, which outlives configurations.

mod attempt;
mod call;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use synod_policy::{HealthBalancer, RetryBudget};
use synod_routing::{ClusterIndex, EndpointAddress, RoutingConfig, UpstreamCluster};
use synod_spec::Resilience;
use tokio::time::Instant;

pub(crate) use attempt::{Attempt, effective_status};
pub(crate) use call::{GRPC_TIMEOUT, ResilientCall, TIMEOUT_MS, caller_timeout};

/// The resilience state of one configuration.
pub(crate) struct ResilienceTable {
    /// For each cluster, the state by the settings of the calling route.
    clusters: Vec<Vec<(Resilience, Arc<ResilienceState>)>>,
    /// By service and port.
    by_port: HashMap<(String, String), Vec<Arc<ResilienceState>>>,
}

/// Shared by the calls to one cluster that have the same settings.
pub(crate) struct ResilienceState {
    pub(crate) settings: Resilience,
    epoch: Instant,
    balancer: Mutex<HealthBalancer<EndpointAddress>>,
    budget: Mutex<RetryBudget>,
}

impl ResilienceTable {
    pub(crate) fn new(config: &RoutingConfig, previous: Option<&Self>) -> Self {
        let count = config.clusters().len();
        let mut table = Self { clusters: vec![Vec::new(); count], by_port: HashMap::new() };
        for id in (0..count).map(ClusterIndex) {
            table.add(id, config.cluster(id), &Resilience::default(), previous);
        }
        for route in config.routes() {
            let calls = route.calls.iter().map(|(_, id)| *id);
            for id in route.targets.iter().map(|target| target.cluster).chain(calls) {
                table.add(id, config.cluster(id), &route.spec.policies.resilience, previous);
            }
        }
        table
    }

    /// Returns the state for a route's calls, or `None` if neither route nor service has settings.
    pub(crate) fn get(&self, id: ClusterIndex, route: &Resilience) -> Option<Arc<ResilienceState>> {
        self.clusters[id.0].iter().find(|(known, _)| known == route).map(|(_, state)| state.clone())
    }

    fn add(
        &mut self,
        id: ClusterIndex,
        cluster: &UpstreamCluster,
        route: &Resilience,
        previous: Option<&Self>,
    ) {
        let service = &cluster.resilience;
        let settings = Resilience {
            retry: route.retry.as_ref().or(service.retry.as_ref()).cloned(),
            deadline: route.deadline.or(service.deadline),
            breaker: route.breaker.or(service.breaker),
            balance: route.balance.or(service.balance),
        };
        if settings == Resilience::default() || self.get(id, route).is_some() {
            return;
        }
        let key = (cluster.service.clone(), cluster.port.clone());
        let find = |table: &Self| {
            table.by_port.get(&key)?.iter().find(|state| state.settings == settings).cloned()
        };
        let state = find(self).or_else(|| previous.and_then(find));
        let state = state.unwrap_or_else(|| Arc::new(ResilienceState::new(settings)));
        state.balancer.lock().set_endpoints(&addresses(cluster), state.epoch.elapsed());
        self.by_port.entry(key).or_default().push(state.clone());
        self.clusters[id.0].push((route.clone(), state));
    }
}

impl ResilienceState {
    fn new(settings: Resilience) -> Self {
        let balancer = Mutex::new(HealthBalancer::new(&settings));
        Self { settings, epoch: Instant::now(), balancer, budget: Mutex::default() }
    }

    /// Takes one retry from the budget.
    pub(crate) fn try_retry(&self, percent: u32) -> bool {
        self.budget.lock().try_retry(percent, self.epoch.elapsed())
    }
}

fn addresses(cluster: &UpstreamCluster) -> Vec<EndpointAddress> {
    cluster.endpoints.iter().map(|endpoint| endpoint.address.clone()).collect()
}
