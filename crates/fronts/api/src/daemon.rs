//! The daemon's health, version and shutdown.

use serde::{Deserialize, Serialize};

/// Information about the running daemon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Health"))]
pub struct DaemonInfo {
    /// The daemon's version.
    pub version: String,
    /// The daemon's process id.
    pub pid: u32,
    /// The node it runs instances on.
    pub node: String,
    /// The gateway's port.
    pub gateway_port: u16,
    /// The gateway's public listeners, such as `https://0.0.0.0:443`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateway_listen: Vec<String>,
    /// The addresses of Consul's API.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consul_listen: Vec<String>,
    /// The addresses of the DNS listener.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dns_listen: Vec<String>,
    /// The addresses of ZooKeeper's protocol.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub zookeeper_listen: Vec<String>,
    /// The port of the admin API, if it has one.
    pub api_port: Option<u16>,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The settings of the installation, if the daemon runs on Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Value>"))]
    pub kubernetes: Option<synod_k8s::Installation>,
}

/// An object of the store that the gateway rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Rejected"))]
pub struct RejectedObject {
    /// The name of the object.
    pub object: String,
    /// The reason for the rejection.
    pub reason: String,
}

impl RejectedObject {
    /// Returns the warning that commands print.
    #[must_use]
    pub fn warning(&self) -> String {
        format!("warning: the gateway rejected {}: {}", self.object, self.reason)
    }
}

/// The daemon, and the objects that its gateway rejects.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DaemonHealth {
    #[serde(flatten)]
    pub info: DaemonInfo,
    pub rejected: Vec<RejectedObject>,
    /// Why a gateway with public listeners could not confine its process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confinement_error: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Version"))]
pub struct VersionResponse {
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(!default))]
    pub version: String,
}

/// The condition for a shutdown.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShutdownParams {
    /// Stops the daemon only if it was started for an app and has no apps left.
    #[serde(default)]
    pub if_idle: bool,
}

/// Whether the daemon is shutting down.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Shutdown"))]
pub struct ShutdownResponse {
    pub stopping: bool,
}
