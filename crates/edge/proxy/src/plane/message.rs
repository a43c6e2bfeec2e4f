//! The control protocol between a daemon and its data plane.
//!
//! After an upgrade, the new daemon controls the old data plane. `ToDaemon`, `ToPlane::Retire` and
//! the credentials may therefore only be extended, with defaults for new fields.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_mesh::MeshEdge;
use synod_rollout::{StepId, StepSample};

use crate::{CallerKey, RejectedObject, RequestSpan, RouteStats, TunnelSetup, TunnelStats};

/// A data plane's startup configuration. The daemon replaces a data plane whose setup differs from
/// the desired one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataPlaneSetup {
    /// Identifies the build of the binary.
    pub program: String,
    pub node: String,
    /// The path of the store's socket.
    pub store: PathBuf,
    /// The store's cluster ID.
    pub cluster: String,
    /// The trusted proxies, as a comma-separated list.
    pub trusted_proxies: String,
    /// The URLs of the public listeners, with their bound ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub public_listeners: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<TunnelSetup>,
    #[serde(default)]
    pub caller_key: CallerKey,
}

/// A command from the daemon.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ToPlane {
    /// Start serving the routes in the store.
    #[serde(rename = "begin")]
    Start(DataPlaneSetup),
    /// Receive credentials on the attached socket. Sent only if [`ToDaemon::Hello`] announced
    /// support.
    Credentials,
    /// Keep the attached listener, which is the daemon's own, for the next daemon.
    #[serde(rename = "keep")]
    KeepDaemonListener,
    /// Take over the attached listener.
    Listener { name: String },
    /// Accept the shims of meshed instances on the attached socket.
    MeshListener,
    /// Report traffic about once per second. Sent only if [`ToDaemon::Hello`] announced support.
    Observe,
    /// Respond with `Pong`. Sent only to a data plane of the same build.
    Ping,
    /// A successor has taken over: exit after the last connection closes.
    Retire,
}

/// A message from the data plane.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ToDaemon {
    /// The data plane is serving and has sent all its listeners.
    #[serde(rename = "begun")]
    Started,
    Closed {
        name: String,
    },
    /// An instance refused a connection or failed a request.
    Failed {
        service: String,
        instance: String,
        address: SocketAddr,
    },
    /// The first message: the setup, if already started, and whether a successor has taken over.
    Hello {
        setup: Option<DataPlaneSetup>,
        #[serde(default)]
        is_retired: bool,
        /// Whether the data plane supports [`ToPlane::Observe`].
        #[serde(default)]
        can_observe: bool,
        /// Whether the data plane supports [`ToPlane::Credentials`].
        #[serde(default)]
        takes_credentials: bool,
        /// Set if the process should be confined, and is not.
        #[serde(default)]
        confinement_error: Option<String>,
    },
    /// Carries the listener that was kept for a previous daemon.
    #[serde(rename = "kept")]
    DaemonListener,
    /// Carries a copy of a listener. Error responses can be sent only on HTTP listeners.
    Listener {
        name: String,
        speaks_http: bool,
    },
    /// The calls in the mesh since the last report. Sent only if there were any.
    MeshEdges(Vec<MeshEdge>),
    Pong,
    /// The routed and applied store revisions.
    Progress {
        routed: u64,
        applied: u64,
    },
    /// The objects that could not be applied.
    Rejected(Vec<RejectedObject>),
    /// The traffic since the last report.
    #[serde(rename = "served")]
    Traffic {
        #[serde(default)]
        services: Vec<RouteStats>,
        #[serde(default)]
        spans: Vec<RequestSpan>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        rollouts: Vec<(StepId, StepSample)>,
    },
    /// Replaces the previous statistics. Sent only in a cluster.
    Tunnels(Vec<TunnelStats>),
}
