//! A proxy's immutable configuration: listeners → routes → clusters → endpoints.
//!
//! A [`RoutingConfig`] is compiled off the request path, validated by [`RoutingConfig::new`], and
//! swapped in atomically. A request keeps the configuration that it started with.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use thiserror::Error;

use crate::{ClusterIndex, ErrorCause, RouteTable};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingConfig {
    revision: u64,
    listeners: BTreeMap<String, ListenerConfig>,
    clusters: Vec<UpstreamCluster>,
}

impl RoutingConfig {
    /// Creates a configuration that reflects the store at `revision`.
    ///
    /// # Errors
    /// Fails if a listener or route refers to a cluster that does not exist.
    pub fn new(
        revision: u64,
        listeners: BTreeMap<String, ListenerConfig>,
        clusters: Vec<UpstreamCluster>,
    ) -> Result<Self, RoutingConfigError> {
        for (name, listener) in &listeners {
            let is_dangling = match listener {
                ListenerConfig::Http(table) => table
                    .routes()
                    .flat_map(|route| &route.targets)
                    .any(|target| target.cluster.0 >= clusters.len()),
                ListenerConfig::Tcp(cluster) => cluster.0 >= clusters.len(),
            };
            if is_dangling {
                return Err(RoutingConfigError::UnknownCluster { listener: name.clone() });
            }
        }
        Ok(Self { revision, listeners, clusters })
    }

    /// Returns the store revision that this configuration was compiled from.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&ListenerConfig> {
        self.listeners.get(name)
    }

    pub fn listeners(&self) -> impl Iterator<Item = &ListenerConfig> {
        self.listeners.values()
    }

    /// Returns the clusters, indexed by [`ClusterIndex`].
    #[must_use]
    pub fn clusters(&self) -> &[UpstreamCluster] {
        &self.clusters
    }

    /// Returns the cluster at `id`.
    ///
    /// # Panics
    /// May panic if `id` belongs to another configuration.
    #[must_use]
    pub fn cluster(&self, id: ClusterIndex) -> &UpstreamCluster {
        &self.clusters[id.0]
    }
}

/// A configuration is inconsistent.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RoutingConfigError {
    #[error("listener `{listener}` refers to a cluster that does not exist")]
    UnknownCluster { listener: String },
}

/// The handling of a listener's connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenerConfig {
    /// HTTP/1.1 and HTTP/2, routed by the table.
    Http(RouteTable),
    /// Raw TCP, relayed to a cluster.
    Tcp(ClusterIndex),
}

/// One port of a service, and the instances that serve it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamCluster {
    /// `<app>/<service>`.
    pub service: String,
    pub protocol: UpstreamProtocol,
    /// The ready instances.
    pub endpoints: Vec<UpstreamEndpoint>,
    /// Addresses of instances that are about to be stopped.
    pub draining: Vec<SocketAddr>,
    /// One line per unready instance that explains its state.
    pub unready_reasons: Vec<String>,
    /// Whether an unready instance is being replaced, so that requests may wait for its successor
    /// instead of failing.
    pub is_being_replaced: bool,
}

impl UpstreamCluster {
    /// Returns the next index into `endpoints`, round-robin. The caller increments `cursor` for
    /// each call.
    ///
    /// # Errors
    /// Fails with [`ErrorCause::NoEndpoints`] if there are no endpoints.
    pub fn pick(&self, cursor: usize) -> Result<usize, ErrorCause> {
        cursor.checked_rem(self.endpoints.len()).ok_or_else(|| ErrorCause::NoEndpoints {
            service: self.service.clone(),
            unready_reasons: self.unready_reasons.clone(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UpstreamProtocol {
    Http1,
    /// Cleartext HTTP/2 with prior knowledge, as used by gRPC.
    Http2,
    Tcp,
}

/// A ready instance and its address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UpstreamEndpoint {
    pub instance: String,
    pub address: SocketAddr,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_endpoints_round_robin() {
        let endpoint = |n: u16| UpstreamEndpoint {
            instance: format!("i{n}"),
            address: SocketAddr::from(([127, 0, 0, 1], n)),
        };
        let mut cluster = UpstreamCluster {
            service: "shop/stock".into(),
            protocol: UpstreamProtocol::Http1,
            endpoints: (1..=3).map(endpoint).collect(),
            draining: vec![],
            unready_reasons: vec!["stock-3 restarts in 4s".into()],
            is_being_replaced: false,
        };
        let picks: Vec<_> =
            (usize::MAX - 2..=usize::MAX).map(|n| cluster.pick(n).unwrap()).collect();
        assert_eq!(picks.iter().sum::<usize>(), 3, "each once: {picks:?}");
        cluster.endpoints.clear();
        let cause = cluster.pick(0).unwrap_err();
        assert_eq!(cause.to_string(), "no ready instance of shop/stock: stock-3 restarts in 4s");
    }

    #[test]
    fn rejects_unknown_cluster() {
        let listeners = BTreeMap::from([("tcp".to_owned(), ListenerConfig::Tcp(ClusterIndex(0)))]);
        let error = RoutingConfig::new(1, listeners, vec![]).unwrap_err();
        assert_eq!(error, RoutingConfigError::UnknownCluster { listener: "tcp".into() });
    }
}
