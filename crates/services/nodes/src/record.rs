//! The record that admits a node to the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;

/// The default port of a node's API.
pub const API_PORT: u16 = 7979;
/// The default port of a node's tunnels.
pub const TUNNEL_PORT: u16 = 7980;

/// A node that has joined. Deleting the record revokes the node's certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRecord {
    /// A DNS label that is unique in the cluster.
    pub name: String,
    /// The random id in the node's certificates. A later node of the same name has another id.
    pub id: String,
    pub role: NodeRole,
    pub address: NodeAddress,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub scheduling: Scheduling,
    pub joined_ms: u64,
}

impl NodeRecord {
    /// The key prefix in the keyspace `synod`.
    pub const PREFIX: &str = "cluster-nodes/";
    /// The label that names a node's failure domain.
    pub const ZONE: &str = "zone";
    /// The label that is `true` on the nodes that serve public routes.
    pub const GATEWAY: &str = "gateway";

    #[must_use]
    pub fn key(name: &str) -> String {
        format!("{}{name}", Self::PREFIX)
    }

    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.labels.get(Self::ZONE).map(String::as_str)
    }

    #[must_use]
    pub fn is_gateway(&self) -> bool {
        self.labels.get(Self::GATEWAY).is_some_and(|value| value == "true")
    }

    #[must_use]
    pub fn is_server(&self) -> bool {
        self.role == NodeRole::Server
    }
}

impl VersionedRecord for NodeRecord {
    type Key = String;

    fn parse_key(key: &str) -> Option<String> {
        key.strip_prefix(Self::PREFIX).map(str::to_owned)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NodeRole {
    /// Runs a member of the store, the control components and instances.
    Server,
    /// Runs only instances.
    Worker,
}

impl NodeRole {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Worker => "worker",
        }
    }
}

/// Controls the placement of instances on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Scheduling {
    #[default]
    Active,
    /// The node keeps its instances, and gets no others.
    Cordoned,
    /// The node's instances move to other nodes, except those that depend on its files.
    Draining,
}

/// The address at which the other nodes reach a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeAddress {
    /// A host name, or an IP address without brackets.
    pub host: String,
    pub api_port: u16,
    pub tunnel_port: u16,
    /// The peer port of a server's member.
    pub peer_port: Option<u16>,
}

impl NodeAddress {
    #[must_use]
    pub fn api(&self) -> String {
        self.with_port(self.api_port)
    }

    #[must_use]
    pub fn tunnel(&self) -> String {
        self.with_port(self.tunnel_port)
    }

    /// Returns `host:port`.
    #[must_use]
    pub fn with_port(&self, port: u16) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{port}", self.host),
            false => format!("{}:{port}", self.host),
        }
    }
}
