//! The stored records. Fields with default values are omitted.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// The id of the check that every agent's node has.
pub const SERF_HEALTH: &str = "serfHealth";
/// The prefix of the service and check ids that are copied from Synod's registry.
pub(crate) const MANAGED_PREFIX: &str = "synod:";

/// A record with the revisions that created and last changed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<T> {
    pub value: T,
    pub create_index: u64,
    pub modify_index: u64,
}

impl<T> Deref for Stored<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogNode {
    pub name: String,
    /// A UUID, or empty.
    pub id: String,
    pub address: String,
    pub tagged_addresses: BTreeMap<String, String>,
    pub meta: BTreeMap<String, String>,
}

/// One instance of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogService {
    /// Unique on its node.
    pub id: String,
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
    /// An IP address or a host name. Empty means the node's address.
    pub address: String,
    pub port: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub weights: ServiceWeights,
    #[serde(skip_serializing_if = "is_default")]
    pub enable_tag_override: bool,
    /// Set if Synod runs the instance, which makes the record read-only.
    #[serde(skip_serializing_if = "is_default")]
    pub managed: Option<Box<ManagedService>>,
}

impl CatalogService {
    /// Returns whether the instance has `tag`, ignoring case.
    #[must_use]
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedAddress {
    pub address: String,
    pub port: u16,
}

/// An instance's weight in SRV records, by its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceWeights {
    pub passing: u16,
    pub warning: u16,
}

impl Default for ServiceWeights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

/// The origin of an instance that was copied from Synod's registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedService {
    pub app: String,
    pub service: String,
    pub instance: String,
    /// The port's name. Empty if the service has no ports.
    pub port: String,
    /// The port's stable address on each node.
    pub stable_addresses: BTreeMap<String, SocketAddr>,
    /// The first address beyond loopback at which the port is published.
    pub published: Option<SocketAddr>,
}

/// The state of a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogCheck {
    /// Unique on its node.
    pub id: String,
    pub name: String,
    pub status: CheckStatus,
    #[serde(skip_serializing_if = "is_default")]
    pub notes: String,
    #[serde(skip_serializing_if = "is_default")]
    pub output: String,
    /// Empty for a check of the node itself.
    pub service_id: String,
    /// Copied from the service by the catalog.
    pub service_name: String,
    /// Copied from the service by the catalog.
    #[serde(skip_serializing_if = "is_default")]
    pub service_tags: Vec<String>,
    /// Consul's `Type`, such as `http` or `ttl`.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: String,
    /// A Go duration, for display only.
    #[serde(skip_serializing_if = "is_default")]
    pub interval: String,
    /// A Go duration, for display only.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: String,
    /// The JSON that an external monitor registered as `Definition`. Synod does not run it.
    #[serde(skip_serializing_if = "is_default")]
    pub definition: String,
}

/// The status of a check, ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    Passing,
    Warning,
    #[default]
    Critical,
}

impl CheckStatus {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Passing, Self::Warning, Self::Critical].into_iter().find(|s| s.as_str() == text)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
