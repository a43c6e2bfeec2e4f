//! Encoded resources, and their types.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use prost::Message;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::proto::{Any, TYPE_URL_PREFIX};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum XdsType {
    Cds,
    Eds,
    Lds,
    Rds,
}

impl XdsType {
    /// In the order of updates, in which a route follows the clusters that it names.
    pub(crate) const ALL: [Self; 4] = [Self::Cds, Self::Eds, Self::Lds, Self::Rds];

    pub(crate) fn parse(type_url: &str) -> Option<Self> {
        let name = type_url.strip_prefix(TYPE_URL_PREFIX)?;
        Self::ALL.into_iter().find(|known| known.message_name() == name)
    }

    pub(crate) fn type_url(self) -> String {
        format!("{TYPE_URL_PREFIX}{}", self.message_name())
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Cds => "clusters",
            Self::Eds => "endpoints",
            Self::Lds => "listeners",
            Self::Rds => "routes",
        }
    }

    fn message_name(self) -> &'static str {
        match self {
            Self::Cds => "envoy.config.cluster.v3.Cluster",
            Self::Eds => "envoy.config.endpoint.v3.ClusterLoadAssignment",
            Self::Lds => "envoy.config.listener.v3.Listener",
            Self::Rds => "envoy.config.route.v3.RouteConfiguration",
        }
    }
}

pub(crate) struct XdsResource {
    pub(crate) body: Any,
    hash: u64,
    /// The addresses of the instances that the resource lists.
    pub(crate) instances: Vec<SocketAddr>,
}

/// Resources of one type, by name.
pub(crate) type XdsResources = BTreeMap<String, Arc<XdsResource>>;

impl XdsResource {
    pub(crate) fn new(
        of_type: XdsType,
        message: &impl Message,
        instances: Vec<SocketAddr>,
    ) -> Arc<Self> {
        let body = Any::new(of_type.message_name(), message);
        Arc::new(Self { hash: xxh3_64(&body.value), body, instances })
    }
}

/// Returns a hash of the content, which stays the same when the daemon restarts.
pub(crate) fn version(resources: &XdsResources) -> String {
    let mut hasher = Xxh3Default::new();
    resources.values().for_each(|resource| hasher.update(&resource.hash.to_le_bytes()));
    format!("{:016x}", hasher.digest())
}
