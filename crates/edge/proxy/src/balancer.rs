//! Chooses among the endpoints of a cluster.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use synod_routing::{ErrorCause, UpstreamCluster};
use tokio::time::Instant;

use crate::FailedConnection;
use crate::hold::{AttemptError, RetryWindow};
use crate::pool::EndpointPool;

/// A cluster's connection pools and round-robin state.
pub(crate) struct ClusterBalancer {
    pub(crate) pools: Vec<Arc<EndpointPool>>,
    pub(crate) cursor: AtomicUsize,
    /// The time at which the cluster lost its last endpoint.
    pub(crate) empty_since: Option<Instant>,
    /// The retry window while the cluster has no endpoint.
    pub(crate) retry: RetryWindow,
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
        if let Some(callback) = self.pool.failure_callback() {
            let (service, instance) = (&*self.cluster.service, self.instance);
            callback.call(FailedConnection { service, instance, address: self.pool.address() });
        }
    }

    /// Returns the error for an endpoint at its concurrency limit.
    pub(crate) fn overloaded(&self) -> AttemptError {
        let (service, instance) = (self.cluster.service.clone(), self.instance.to_owned());
        ErrorCause::Overloaded { service, instance }.into()
    }
}
