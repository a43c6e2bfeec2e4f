//! Request counts and resource usage.

use serde::{Deserialize, Serialize};

/// What services do, at one moment. Two of these tell what happened between.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Usage"))]
pub struct UsageSnapshot {
    /// When the instances were looked at, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Up to when requests are counted. It stays as it is while there are none.
    pub counted_ms: u64,
    /// The bounds of each service's `latencies`, in microseconds.
    pub latency_bounds_us: Vec<u64>,
    /// By app and name.
    pub services: Vec<ServiceUsage>,
}

/// What a service does. The counts begin anew with the daemon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceUsage {
    /// The app.
    pub app: String,
    /// The service.
    pub service: String,
    /// Requests through its addresses that have an answer, or whose clients have left.
    pub requests: u64,
    /// Those of them with a status of 500 or more, and those whose clients waited in vain.
    pub errors: u64,
    /// How many answers began within each bound and not within the one before, and then the rest.
    pub latencies: Vec<u64>,
    /// Its instances, by slot.
    pub instances: Vec<InstanceUsageReport>,
}

/// What an instance takes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "InstanceUse"))]
pub struct InstanceUsageReport {
    /// The instance's id.
    pub instance: String,
    /// Whether it takes requests.
    pub ready: bool,
    /// How often its slot was started again because an instance had ended by itself.
    pub restarts: u32,
    /// CPU time so far, with all that it has started; unknown for one that does not run on this node.
    pub cpu_us: Option<u64>,
    /// Resident memory.
    pub memory_bytes: Option<u64>,
    /// Open files and sockets.
    pub open_files: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UsageParams {
    /// Only this app.
    pub app: Option<String>,
}
