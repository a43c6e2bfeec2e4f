//! What a proxy does, as one immutable value: listeners → routes → clusters → endpoints.
//!
//! A [`Config`] is compiled away from the requests, checked whole by [`Config::new`], and swapped
//! in at once. A request keeps the value it began with.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use thiserror::Error;

use crate::{Cause, ClusterIndex, Table};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    revision: u64,
    listeners: BTreeMap<String, Listener>,
    clusters: Vec<Cluster>,
}

impl Config {
    /// A configuration made from the store's state at `revision`.
    ///
    /// # Errors
    /// When a listener or route leads to a cluster that does not exist.
    pub fn new(
        revision: u64,
        listeners: BTreeMap<String, Listener>,
        clusters: Vec<Cluster>,
    ) -> Result<Self, Error> {
        for (name, listener) in &listeners {
            let is_dangling = match listener {
                Listener::Http(table) => table
                    .routes()
                    .flat_map(|route| &route.targets)
                    .any(|target| target.cluster.0 >= clusters.len()),
                Listener::Tcp(cluster) => cluster.0 >= clusters.len(),
            };
            if is_dangling {
                return Err(Error::UnknownCluster { listener: name.clone() });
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
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.get(name)
    }

    pub fn listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.values()
    }

    /// The clusters, by [`ClusterIndex`].
    #[must_use]
    pub fn clusters(&self) -> &[Cluster] {
        &self.clusters
    }

    /// One cluster.
    ///
    /// # Panics
    /// When the id is of another configuration.
    #[must_use]
    pub fn cluster(&self, id: ClusterIndex) -> &Cluster {
        &self.clusters[id.0]
    }
}

/// Why parts do not make a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// A listener leads to a cluster that does not exist.
    #[error("listener `{listener}` leads to a cluster that does not exist")]
    UnknownCluster { listener: String },
}

/// What is done with what arrives at a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listener {
    /// HTTP/1.1 and HTTP/2, routed by the table.
    Http(Table),
    /// Bytes, to a cluster.
    Tcp(ClusterIndex),
}

/// A port of a service and who serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// How people know it: `<app>/<service>`.
    pub service: String,
    pub protocol: Protocol,
    /// The instances that take requests.
    pub endpoints: Vec<Endpoint>,
    /// Where instances listen that are about to be told to end.
    pub leaving: Vec<SocketAddr>,
    /// The instances that take no requests, and why, a line each.
    pub absent: Vec<String>,
    /// Whether one of the absent is being replaced, so that requests may wait for the next one
    /// rather than fail.
    pub is_replaced: bool,
}

impl Cluster {
    /// The place in `endpoints` of the next one by `cursor`, which the caller advances by one per
    /// call.
    ///
    /// # Errors
    /// [`Cause::NoEndpoints`] when there is none.
    pub fn pick(&self, cursor: usize) -> Result<usize, Cause> {
        cursor.checked_rem(self.endpoints.len()).ok_or_else(|| Cause::NoEndpoints {
            service: self.service.clone(),
            absent: self.absent.clone(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Http1,
    /// HTTP/2 cleartext with prior knowledge, as gRPC does.
    Http2,
    /// Bytes.
    Tcp,
}

/// An instance that takes requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    pub instance: String,
    pub address: SocketAddr,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_take_turns() {
        let endpoint = |n: u16| Endpoint {
            instance: format!("i{n}"),
            address: SocketAddr::from(([127, 0, 0, 1], n)),
        };
        let mut cluster = Cluster {
            service: "shop/stock".into(),
            protocol: Protocol::Http1,
            endpoints: (1..=3).map(endpoint).collect(),
            leaving: vec![],
            absent: vec!["stock-3 restarts in 4s".into()],
            is_replaced: false,
        };
        let turns: Vec<_> =
            (usize::MAX - 2..=usize::MAX).map(|n| cluster.pick(n).unwrap()).collect();
        assert_eq!(turns.iter().sum::<usize>(), 3, "each once: {turns:?}");
        cluster.endpoints.clear();
        let cause = cluster.pick(0).unwrap_err();
        assert_eq!(cause.to_string(), "no ready instance of shop/stock: stock-3 restarts in 4s");
    }

    #[test]
    fn a_listener_leads_to_clusters_that_exist() {
        let listeners = BTreeMap::from([("tcp".to_owned(), Listener::Tcp(ClusterIndex(0)))]);
        let error = Config::new(1, listeners, vec![]).unwrap_err();
        assert_eq!(error, Error::UnknownCluster { listener: "tcp".into() });
    }
}
