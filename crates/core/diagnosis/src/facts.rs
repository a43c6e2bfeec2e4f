//! What is known: the input.

use std::ops::Range;

use synod_placement::{Instance, InstanceStatus, JobSummary};
use synod_spec::Need;

use crate::RequestTrace;

/// What is known of the apps of a machine.
#[derive(Clone, Debug, Default)]
pub struct SystemFacts {
    /// The services, of one app or of all.
    pub services: Vec<ServiceFacts>,
    /// The disks that services write to.
    pub disks: Vec<DiskFacts>,
    /// What the gateway does not apply, and why.
    pub rejected: Vec<(String, String)>,
    /// What was changed, oldest first.
    pub changes: Vec<TimelineChange>,
}

/// What is known of a service.
#[derive(Clone, Debug)]
pub struct ServiceFacts {
    /// How it stands. Names it, too.
    pub summary: JobSummary,
    /// Whether a daemon tells so. Without one it is only known that it does not run.
    pub is_from_daemon: bool,
    /// What must hold before an instance starts.
    pub needs: Vec<Need>,
    /// Other services of its app that the manifest names in its `run` or `env`, as by `$CACHE_URL`.
    pub calls: Vec<String>,
    /// Its instances, and what their agents say of them.
    pub instances: Vec<(Instance, Option<InstanceStatus>)>,
    /// When it failed first, of the times in a row that it has failed by now, if that is known.
    pub failing_since_ms: Option<u64>,
    /// Where it is reached, as `127.0.0.1:20001`: at the address that stays and at those of its instances.
    pub addresses: Vec<String>,
    /// The ports on which instances that run and are not ready listen, if those are not their own.
    pub unexpected_ports: Vec<u16>,
    /// What the last run that failed printed at its end.
    pub failure_output: Vec<String>,
    /// What the instances that run have printed in the last minutes.
    pub recent_output: Vec<String>,
    /// The process that listens on the port that the service says is taken: its id and its name.
    pub port_holder: Option<(u32, String)>,
    /// What happened before this is over: it is long ago, or the service was changed or restarted since.
    pub recent_since_ms: u64,
    /// The ends of its instances that were failures, oldest first.
    pub crashes: Vec<InstanceCrash>,
    /// From when to when it was stopped, in milliseconds since the Unix epoch.
    pub stops: Vec<Range<u64>>,
    /// The requests that it has failed lately.
    pub failed_requests: Option<FailedRequests>,
    /// The last request that it has answered slowly, if that was lately.
    pub slow_request: Option<RequestTrace>,
}

/// An instance has ended although it should not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InstanceCrash {
    /// When, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Which one and how, as in `web/0 exited with code 1`.
    pub text: String,
}

/// Requests that a service has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRequests {
    /// How many of how many in the last ten minutes, if the gateway has counted them.
    pub counts: Option<(u64, u64)>,
    /// The last one.
    pub trace: RequestTrace,
}

/// A file system that services write to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFacts {
    /// A directory in it.
    pub path: String,
    /// How many bytes can still be written.
    pub free: u64,
    /// How many there are.
    pub size: u64,
    /// The services that write there, as `app/service`.
    pub services: Vec<String>,
}

/// Something that somebody changed, or that happened by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimelineChange {
    /// When, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The app that it is about; all of them without one.
    pub app: Option<String>,
    /// The service that it is about; all of the app without one.
    pub service: Option<String>,
    /// What it was, in one line.
    pub text: String,
}

/// What the gateway answered to a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayResponse {
    /// What was asked for.
    pub url: String,
    /// The status of HTTP.
    pub status: u16,
    /// How long it took for the answer to begin.
    pub took_ms: u64,
    /// If the gateway answered in the place of a service: which of its causes, such as `no_route`.
    pub cause: Option<String>,
    /// What the gateway said about it.
    pub detail: Option<String>,
    /// The service that answered, or that should have, as `app/service`.
    pub service: Option<String>,
    /// Where it led to, one after the other, if those are redirects.
    pub redirects: Vec<String>,
    /// What the service printed meanwhile.
    pub output: Vec<String>,
    /// What the others of its app printed meanwhile, each line with the name of its service.
    pub other_output: Vec<(String, String)>,
}
