//! Request counts and resource usage.

use serde::{Deserialize, Serialize};

use crate::MissingNodes;

/// A snapshot of the services' counters. Subtract two snapshots to get rates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Usage"))]
pub struct UsageSnapshot {
    /// The time at which the instances were sampled, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The time up to which requests are counted. It does not advance while there are no requests.
    pub counted_ms: u64,
    /// The bounds of each service's `latencies`, in microseconds.
    pub latency_bounds_us: Vec<u64>,
    /// The services, ordered by app and name.
    pub services: Vec<ServiceUsage>,
    /// A sentence about each node of a cluster that did not respond, by name.
    #[serde(default, skip_serializing_if = "MissingNodes::is_empty")]
    pub missing_nodes: MissingNodes,
}

/// The counters of a service. They reset when the daemon restarts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceUsage {
    /// The app.
    pub app: String,
    /// The service.
    pub service: String,
    /// Requests to the service's addresses that got a response or whose client disconnected.
    pub requests: u64,
    /// Requests with a status of 500 or above, and requests whose client gave up waiting.
    pub errors: u64,
    /// A non-cumulative histogram of the time to the start of the response: one count per bound,
    /// then the overflow.
    pub latencies: Vec<u64>,
    /// The service's instances, ordered by slot.
    pub instances: Vec<InstanceUsageReport>,
    /// The number of healthy instances, if the service is external. They are not in `instances`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_ready: Option<u32>,
}

impl ServiceUsage {
    /// Returns the number of instances that accept requests.
    #[must_use]
    pub fn ready(&self) -> usize {
        let own = self.instances.iter().filter(|instance| instance.ready).count();
        own + self.external_ready.unwrap_or(0) as usize
    }
}

/// The resource usage of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "InstanceUse"))]
pub struct InstanceUsageReport {
    /// The instance's id.
    pub instance: String,
    /// Whether the instance is ready for requests.
    pub ready: bool,
    /// The number of restarts in this slot after an instance exited on its own.
    pub restarts: u32,
    /// The total CPU time, including child processes. Null if the instance is not running on this
    /// machine or in its cluster.
    pub cpu_us: Option<u64>,
    /// Resident memory.
    pub memory_bytes: Option<u64>,
    /// Open files and sockets.
    pub open_files: Option<u64>,
    /// The service's `resources.memory`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit_bytes: Option<u64>,
    /// Whether all limits hold. Omitted unless the instance has started, and its service has limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits_enforced: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UsageParams {
    /// Only this app.
    pub app: Option<String>,
}
