//! What a proxy does, as one immutable value: listeners → routes → clusters → endpoints.
//!
//! A [`RoutingConfig`] is compiled away from the requests, checked whole by [`RoutingConfig::new`], and swapped
//! in at once. A request keeps the value it began with.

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
    /// A configuration made from the store's state at `revision`.
    ///
    /// # Errors
    /// When a listener or route leads to a cluster that does not exist.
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

    /// The revision of the state that it was made from.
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

    /// The clusters, by [`ClusterIndex`].
    #[must_use]
    pub fn clusters(&self) -> &[UpstreamCluster] {
        &self.clusters
    }

    /// One cluster.
    ///
    /// # Panics
    /// When the id is of another configuration.
    #[must_use]
    pub fn cluster(&self, id: ClusterIndex) -> &UpstreamCluster {
        &self.clusters[id.0]
    }
}

/// Why parts do not make a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RoutingConfigError {
    /// A listener leads to a cluster that does not exist.
    #[error("listener `{listener}` leads to a cluster that does not exist")]
    UnknownCluster { listener: String },
}

/// What is done with what arrives at a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenerConfig {
    /// HTTP/1.1 and HTTP/2, routed by the table.
    Http(RouteTable),
    /// Bytes, to a cluster.
    Tcp(ClusterIndex),
}

/// A port of a service and who serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamCluster {
    /// How people know it: `<app>/<service>`.
    pub service: String,
    pub protocol: UpstreamProtocol,
    /// The instances that take requests.
    pub endpoints: Vec<UpstreamEndpoint>,
    /// Where instances listen that are about to be told to end.
    pub draining: Vec<SocketAddr>,
    /// The instances that take no requests, and why, a line each.
    pub unready_reasons: Vec<String>,
    /// Whether one of the absent is being replaced, so that requests may wait for the next one
    /// rather than fail.
    pub is_being_replaced: bool,
}

impl UpstreamCluster {
    /// The place in `endpoints` of the next one by `cursor`, which the caller advances by one per
    /// call.
    ///
    /// # Errors
    /// [`ErrorCause::NoEndpoints`] when there is none.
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
    /// HTTP/2 cleartext with prior knowledge, as gRPC does.
    Http2,
    /// Bytes.
    Tcp,
}

/// An instance that takes requests.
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
