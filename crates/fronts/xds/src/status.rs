//! The report that `synod xds status` prints.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The route of the [`XdsStatus`] on the daemon's socket.
pub const STATUS_PATH: &str = "/v1/local/xds";

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct XdsStatus {
    /// `None` if the daemon does not serve xDS.
    pub listen: Option<SocketAddr>,
    pub clients: Vec<XdsClient>,
    pub closed_routes: Vec<ClosedRoute>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct XdsClient {
    /// The node id in the client's bootstrap file.
    pub id: String,
    pub kind: XdsClientKind,
    pub user_agent: String,
    /// The listeners that the client has requested by name.
    pub targets: Vec<String>,
    /// The targets that do not exist.
    pub unknown_targets: Vec<String>,
    /// The last accepted version, by type of resource.
    pub versions: BTreeMap<String, String>,
    /// Whether the client has yet to respond to an update.
    pub is_updating: bool,
    pub rejected: Vec<XdsRejection>,
}

/// The set of features that a client is assumed to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum XdsClientKind {
    Envoy,
    /// Also any unknown client, because it is the smaller set.
    Grpc,
}

impl fmt::Display for XdsClientKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Envoy => "envoy",
            Self::Grpc => "grpc",
        })
    }
}

/// An update that a client has rejected. It is listed until the client accepts one of that type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct XdsRejection {
    /// `listeners`, `routes`, `clusters` or `endpoints`.
    pub resources: String,
    pub version: String,
    /// The client's own message.
    pub reason: String,
}

/// A route that fails the requests of one kind of client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClosedRoute {
    /// `<app>/<name>`, or the host of a service's own address.
    pub route: String,
    pub client: XdsClientKind,
    pub reason: String,
}
