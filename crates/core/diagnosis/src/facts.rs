//! The input of a diagnosis.

use std::ops::Range;

use synod_k8s::PodProblems;
use synod_placement::{Instance, InstanceStatus, JobSummary};
use synod_spec::Need;

use crate::RequestTrace;

/// The observed state of a machine's apps.
#[derive(Clone, Debug, Default)]
pub struct SystemFacts {
    pub is_cluster: bool,
    /// Empty outside Kubernetes.
    pub pods: PodProblems,
    /// The reason why `pods` could not be read.
    pub kubernetes_error: Option<String>,
    /// The services, of one app or of all.
    pub services: Vec<ServiceFacts>,
    /// The disks that services write to.
    pub disks: Vec<DiskFacts>,
    /// Configuration objects that the gateway rejected, each with the reason.
    pub rejected: Vec<(String, String)>,
    /// Changes to apps, oldest first.
    pub changes: Vec<TimelineChange>,
}

/// The observed state of a service.
#[derive(Clone, Debug)]
pub struct ServiceFacts {
    /// The service's name and status.
    pub summary: JobSummary,
    /// Whether a daemon reported the status. Without one, a stopped service is indistinguishable
    /// from a failed one.
    pub is_from_daemon: bool,
    /// Whether the instances come from the Consul catalog.
    pub is_external: bool,
    pub needs: Vec<Need>,
    /// Other services of the app that `run` or `env` refers to, for example by `$CACHE_URL`.
    pub callees: Vec<String>,
    /// The instances, each with the status that its agent reports.
    pub instances: Vec<(Instance, Option<InstanceStatus>)>,
    /// The start of the current run of consecutive failures, if known.
    pub failing_since_ms: Option<u64>,
    /// The service address and the instances' addresses, such as `127.0.0.1:20001`.
    pub addresses: Vec<String>,
    /// The ports that unready instances listen on instead of their assigned ones.
    pub unexpected_ports: Vec<u16>,
    /// A declared port on which a container listens only at its own loopback address.
    pub loopback_only_port: Option<u16>,
    /// An injected `<SERVICE>_PORT` variable that the program seems to take for its own port.
    pub clashing_variable: Option<String>,
    /// The memory limit in bytes.
    pub memory_limit: Option<u64>,
    /// The final lines of the last failed run.
    pub failure_output: Vec<String>,
    /// The number of leading lines of `failure_output` that were printed long before the exit.
    pub survived_lines: usize,
    /// A process of the service that a signal such as `SIGSTOP` has suspended.
    pub suspended_pid: Option<u32>,
    /// The lines that running instances printed in the last minutes.
    pub recent_output: Vec<String>,
    /// The pid and name of the process that holds a port that the service failed to bind.
    pub port_holder: Option<(u32, String)>,
    /// Events before this time are ignored: they are too old, or precede the service's last change
    /// or restart.
    pub recent_since_ms: u64,
    /// Failed exits, oldest first.
    pub crashes: Vec<InstanceCrash>,
    /// The periods in which the service was stopped, in milliseconds since the Unix epoch.
    pub stopped_periods: Vec<Range<u64>>,
    /// Recent failed requests.
    pub failed_requests: Option<FailedRequests>,
    /// The last slow request, if it is recent.
    pub slow_request: Option<RequestTrace>,
}

/// A failed exit of an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InstanceCrash {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// A description, such as `web/0 exited with code 1`.
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRequests {
    /// The failed and total requests of the last ten minutes, if the gateway counted them.
    pub counts: Option<(u64, u64)>,
    /// The last failed request.
    pub trace: RequestTrace,
}

/// A file system that services write to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFacts {
    /// A directory on the file system.
    pub path: String,
    /// Available bytes.
    pub free: u64,
    /// Total bytes.
    pub size: u64,
    /// The services that write there, as `app/service`.
    pub services: Vec<String>,
}

/// A manual or automatic change, such as a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimelineChange {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The affected app; `None` for all.
    pub app: Option<String>,
    /// The affected service; `None` for the whole app.
    pub service: Option<String>,
    /// A one-line description.
    pub text: String,
}

/// The gateway's response to a request, and the output logged during it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayResponse {
    pub url: String,
    /// The HTTP status.
    pub status: u16,
    /// The time until the response started.
    pub took_ms: u64,
    /// The gateway's error code, such as `no_route`, if the gateway generated the response.
    pub cause: Option<String>,
    /// The gateway's error message.
    pub detail: Option<String>,
    /// The service that the request was routed to, as `app/service`.
    pub service: Option<String>,
    /// The declared route that matches the request.
    pub route: Option<String>,
    /// The redirect targets, in order.
    pub redirects: Vec<String>,
    /// The service's output during the request.
    pub output: Vec<String>,
    /// The output of the app's other services during the request, as `(service, line)`.
    pub other_output: Vec<(String, String)>,
}
