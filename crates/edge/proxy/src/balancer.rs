//! Chooses among the endpoints of a cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_routing::{EndpointAddress, EndpointPriority, ErrorCause, UpstreamCluster, pick_lowest};
use tokio::time::Instant;

use crate::FailedConnection;
use crate::hold::{AttemptError, RetryWindow};
use crate::node_tunnel::PeerState;
use crate::pool::EndpointPool;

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
}

/// Lower ranks are picked first.
pub(crate) type EndpointRank = (PeerState, EndpointPriority);

impl ClusterBalancer {
    pub(crate) fn count_preferred(cluster: &UpstreamCluster) -> Option<usize> {
        let endpoints = &cluster.endpoints;
        let has_remote =
            endpoints.iter().any(|it| !matches!(it.address, EndpointAddress::Direct(_)));
        has_remote.then(|| endpoints.partition_point(|it| it.priority == endpoints[0].priority))
    }

    pub(crate) fn rank(&self, cluster: &UpstreamCluster, index: usize) -> EndpointRank {
        let state = self.pools[index].connector.peer_state().unwrap_or(PeerState::Up);
        (state, cluster.endpoints[index].priority)
    }

    /// Picks round-robin. Across nodes, prefers the endpoints that were not `tried`, by rank.
    pub(crate) fn pick(
        &self,
        cluster: &UpstreamCluster,
        tried: &[usize],
    ) -> Result<usize, ErrorCause> {
        let cursor = self.cursor.fetch_add(1, Ordering::Relaxed);
        let Some(preferred) = self.preferred else { return cluster.pick(cursor) };
        let order = |index| (tried.contains(&index), self.rank(cluster, index));
        let next = cursor % preferred;
        if matches!(order(next), (false, (PeerState::Up, _))) {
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
