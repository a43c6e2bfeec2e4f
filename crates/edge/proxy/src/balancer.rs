//! Chooses among the endpoints of a cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use synod_routing::{
    EndpointAddress, EndpointPriority, ErrorCause, UpstreamCluster, VersionChoice, pick_lowest,
};
use tokio::time::Instant;

use crate::FailedConnection;
use crate::hold::{AttemptError, RetryWindow};
use crate::node_tunnel::PeerState;
use crate::pool::EndpointPool;
use crate::rollout::StepCounter;

/// A cluster's connection pools and round-robin state.
pub(crate) struct ClusterBalancer {
    pub(crate) pools: Vec<Arc<EndpointPool>>,
    pub(crate) cursor: AtomicUsize,
    /// The time at which the cluster lost its last endpoint.
    pub(crate) empty_since: Option<Instant>,
    /// The retry window while the cluster has no endpoint.
    pub(crate) retry: RetryWindow,
    /// The number of endpoints with the first priority, or `None` if all are on this machine.
    pub(crate) preferred: Option<usize>,
    /// Numbers the requests for which a rollout's weight chooses the version.
    pub(crate) sequence: AtomicU64,
    /// Set while a rollout's gate compares the versions.
    pub(crate) step: Option<Arc<StepCounter>>,
}

/// Lower ranks are picked first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EndpointRank {
    peer: PeerState,
    is_expired: bool,
    is_other_version: bool,
    priority: EndpointPriority,
}

impl ClusterBalancer {
    pub(crate) fn count_preferred(cluster: &UpstreamCluster) -> Option<usize> {
        let endpoints = &cluster.endpoints;
        let has_remote =
            endpoints.iter().any(|it| !matches!(it.address, EndpointAddress::Direct(_)));
        has_remote.then(|| endpoints.partition_point(|it| it.priority == endpoints[0].priority))
    }

    fn rank(&self, cluster: &UpstreamCluster, index: usize, choice: VersionChoice) -> EndpointRank {
        let priority = cluster.endpoints[index].priority;
        EndpointRank {
            peer: self.pools[index].connector.peer_state().unwrap_or(PeerState::Up),
            is_expired: priority == EndpointPriority::Expired,
            is_other_version: cluster
                .split
                .as_ref()
                .is_some_and(|it| it.versions[index] != choice.version),
            priority,
        }
    }

    /// Returns the rank of each endpoint, or `None` for one that a rollout excludes.
    pub(crate) fn ranks(
        &self,
        cluster: &UpstreamCluster,
        choice: VersionChoice,
    ) -> Vec<Option<EndpointRank>> {
        let all = 0..self.pools.len();
        let mut ranks: Vec<_> =
            all.clone().map(|it| Some(self.rank(cluster, it, choice))).collect();
        if let Some(split) = &cluster.split {
            let is_down = |index: usize| ranks[index].is_some_and(|it| it.peer == PeerState::Down);
            let best = all.clone().map(|it| (is_down(it), split.tier(it, choice))).min();
            let (_, tier) = best.unwrap_or_default();
            all.filter(|it| split.tier(*it, choice) > tier).for_each(|it| ranks[it] = None);
        }
        ranks
    }

    /// Picks round-robin. Across nodes, prefers the endpoints that were not `tried`, by rank.
    pub(crate) fn pick(
        &self,
        cluster: &UpstreamCluster,
        choice: VersionChoice,
        tried: &[usize],
    ) -> Result<usize, ErrorCause> {
        let cursor = self.cursor.fetch_add(1, Ordering::Relaxed);
        if cluster.split.is_some() {
            let ranks = self.ranks(cluster, choice);
            let order =
                |index: usize| (ranks[index].is_none(), tried.contains(&index), ranks[index]);
            return pick_lowest(ranks.len(), cursor, order)
                .map_or_else(|| cluster.pick(cursor), Ok);
        }
        let Some(preferred) = self.preferred else { return cluster.pick(cursor) };
        let order = |index| (tried.contains(&index), self.rank(cluster, index, choice));
        let next = cursor % preferred;
        if matches!(order(next), (false, EndpointRank { peer: PeerState::Up, .. })) {
            return Ok(next);
        }
        Ok(pick_lowest(self.pools.len(), cursor / preferred, order).unwrap_or(next))
    }
}

pub(crate) struct PickedEndpoint<'a> {
    pub(crate) cluster: &'a UpstreamCluster,
    pub(crate) instance: &'a str,
    /// The index in the cluster's endpoints.
    pub(crate) index: usize,
    pub(crate) pool: &'a Arc<EndpointPool>,
    pub(crate) step: Option<&'a Arc<StepCounter>>,
}

impl PickedEndpoint<'_> {
    /// Reports a failed connection and returns its error.
    pub(crate) fn connect_failed(&self, reason: String) -> AttemptError {
        self.report_failure();
        let (service, instance) = (self.cluster.service.clone(), self.instance.to_owned());
        let cause = ErrorCause::ConnectFailed { service, instance, reason };
        AttemptError { cause, retry: self.pool.retry_window() }
    }

    /// Calls the failure callback, unless the endpoint is withdrawn and therefore expected to exit.
    pub(crate) fn report_failure(&self) {
        if let Some(address) = self.pool.direct_address()
            && let Some(callback) = self.pool.failure_callback()
        {
            let (service, instance) = (&*self.cluster.service, self.instance);
            callback.call(FailedConnection { service, instance, address });
        }
    }

    /// Returns the error for an endpoint at its concurrency limit.
    pub(crate) fn overloaded(&self) -> AttemptError {
        let (service, instance) = (self.cluster.service.clone(), self.instance.to_owned());
        ErrorCause::Overloaded { service, instance }.into()
    }
}
