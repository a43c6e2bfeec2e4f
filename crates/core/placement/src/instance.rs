//! The desired and observed state of an instance.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::{Bindings, Reservation};

/// The start of each wait reason that concerns an absent node.
pub(crate) const NODE_WAIT_PREFIX: &str = "its node ";

/// One run of a service in a slot. Only the control plane writes it.
///
/// A restart creates a new instance in the same slot. Only `desired`, `on_standby` and
/// `wait_reasons` change, and the backoff when the app is applied again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Unique over time and over all apps: `<service>-<slot>-<serial>`.
    pub id: String,
    pub app: String,
    pub service: String,
    /// The slot, from 0.
    pub slot: u32,
    /// The job version that the instance runs.
    pub version: String,
    /// The job's `restart_nonce` when the instance was created.
    pub restart_nonce: u64,
    /// The number of its data directory, if the service has data; see
    /// [`DataDirectories`](crate::DataDirectories).
    pub directory: u32,
    /// The node it is placed on; `None` while no node fits.
    pub node: Option<String>,
    pub desired: Desired,
    /// Whether the instance gets no requests, but keeps running in case its successor fails.
    pub on_standby: bool,
    /// One-line reasons why the instance has not started. Once `desired` is `Run`, they are empty
    /// unless the instance waits for its lost node.
    pub wait_reasons: Vec<String>,
    /// The number of consecutive failures in this slot before this instance.
    pub failures: u32,
    /// The number of earlier instances of this version in this slot that exited on their own.
    pub restarts: u32,
    /// The end of the restart backoff, in milliseconds since the Unix epoch.
    pub not_before_ms: u64,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The exit of the previous instance in this slot.
    pub previous_exit: Option<Exit>,
    /// `None` if the instance was created outside a cluster.
    pub reservation: Option<Reservation>,
    /// The number of the [`TaskRun`](crate::TaskRun). Such an instance runs beside the one of its slot.
    pub run: Option<u64>,
}

impl Instance {
    /// Returns whether the instance waits for an absent node. Its status is then outdated.
    #[must_use]
    pub fn waits_for_node(&self) -> bool {
        self.wait_reasons.iter().any(|reason| reason.starts_with(NODE_WAIT_PREFIX))
    }

    /// Splits an id into its service, slot and serial.
    #[must_use]
    pub fn parse_id(id: &str) -> Option<(&str, u32, u64)> {
        let (rest, serial) = id.rsplit_once('-')?;
        let (service, slot) = rest.rsplit_once('-')?;
        Some((service, slot.parse().ok()?, serial.parse().ok()?))
    }

    /// Returns the numeric suffix of the id. Within a slot, newer instances have higher serials.
    #[must_use]
    pub fn serial(&self) -> u64 {
        self.id.rsplit('-').next().and_then(|serial| serial.parse().ok()).unwrap_or(0)
    }
}

/// The desired state of an instance. It only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Desired {
    /// Do not start yet; see `wait_reasons`.
    Hold,
    Run,
    /// Drain, then send TERM, and KILL after the grace period.
    Stop,
}

/// The observed state of an instance. Only its node's agent writes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceStatus {
    pub id: String,
    pub phase: Phase,
    /// Whether the instance is serving requests.
    pub ready: bool,
    /// The address of a healthy instance that gets no requests, because it is rebuilding its
    /// directory or is on standby.
    pub standby_address: Option<IpAddr>,
    /// A one-line reason why the instance is not ready or a probe is failing.
    pub reason: Option<String>,
    /// The process id while it runs.
    pub pid: Option<u32>,
    /// Port numbers by name.
    pub ports: BTreeMap<String, u16>,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_ms: Option<u64>,
    /// The time the instance first became ready, in milliseconds since the Unix epoch. `None` while
    /// it is starting.
    pub ready_ms: Option<u64>,
    /// For an instance restarted after a crash, whether its files are unmodified since the app was
    /// applied.
    pub files_unchanged: bool,
    /// The versions of the configurations and secrets that the instance has.
    pub bindings: Bindings,
    /// The reason that `bindings` is behind the job's.
    pub reload_error: Option<String>,
    /// The versions that `reload_error` is about.
    pub failed_bindings: Bindings,
    /// Whether `ports` are in the instance's own network namespace instead of the host's.
    pub has_private_ports: bool,
    /// The address of the instance on its node, once it is known. Set in a cluster, and for a private
    /// network.
    pub address: Option<IpAddr>,
    /// One-line messages that name the limits that are not enforced, the reason and the remedy.
    pub unenforced_limits: Vec<String>,
    /// The name of the instance's Pod. Set only on Kubernetes.
    pub pod: Option<String>,
    pub exit: Option<Exit>,
}

impl InstanceStatus {
    /// Returns the reason that a Pod's container is down, in the words of Kubernetes.
    #[must_use]
    pub fn pod_failure(&self) -> Option<&String> {
        self.reason.as_ref().filter(|_| self.pod.is_some() && self.phase == Phase::Exited)
    }
}

/// The lifecycle phase of an instance. It only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The agent is preparing the instance.
    Starting,
    Running,
    /// The instance gets no new requests and is about to be stopped.
    Draining,
    /// The stop signal was sent.
    Stopping,
    /// The instance exited or failed to start.
    Exited,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    pub cause: ExitCause,
    /// False for a requested stop or a successful exit.
    pub failure: bool,
    /// The exit time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the instance exited while no agent was running, as in a reboot.
    pub unobserved: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExitCause {
    /// The process exited with this code.
    Code(i32),
    /// The kernel's OOM killer killed the process.
    OutOfMemory,
    /// A probe failed. The text names the probe and its last result.
    Probe(String),
    /// The shim was killed, and the instance with it.
    ShimLost,
    /// This signal killed the process.
    Signal(i32),
    StartFailed(String),
}

impl fmt::Display for ExitCause {
    /// Writes a phrase that follows the instance's name, as in `order-0-7 exited with code 3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exited with code {code}"),
            Self::OutOfMemory => f.write_str("ran out of memory and was killed"),
            Self::Probe(result) => write!(f, "failed a probe: {result}"),
            Self::ShimLost => f.write_str("lost its shim, as in a reboot"),
            Self::Signal(signal) => write!(f, "was killed by signal {signal}"),
            Self::StartFailed(reason) => write!(f, "could not be started: {reason}"),
        }
    }
}
