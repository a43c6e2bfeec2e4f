//! What a daemon and its data plane say to each other.
//!
//! After an upgrade the new daemon speaks to the old data plane. So what `ToDaemon` says, and `Retire`, are only
//! ever added to, with defaults.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::{RejectedObject, RequestSpan, RouteStats};

/// What a data plane is begun with. One that was begun with something else is replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataPlaneSetup {
    /// Which build of the program it is.
    pub program: String,
    pub node: String,
    /// The socket at which the store is served.
    pub store: PathBuf,
    /// Which store that is.
    pub cluster: String,
    /// The proxies in front of the gateway that are believed.
    pub trusted_proxies: String,
}

/// From the daemon.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ToPlane {
    /// Serve by what the store says.
    #[serde(rename = "begin")]
    Start(DataPlaneSetup),
    /// The listener that comes with this is the daemon's own: keep a copy for the next one.
    #[serde(rename = "keep")]
    KeepDaemonListener,
    /// The listener that comes with this is yours.
    Listener { name: String },
    /// Say about once a second what was served. Only for one that [can](ToDaemon::Hello).
    Observe,
    /// Say that you are there. Only for one of the same build.
    Ping,
    /// Another one serves now: end with the last connection.
    Retire,
}

/// From the data plane.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ToDaemon {
    /// It serves, and has told all its listeners.
    #[serde(rename = "begun")]
    Started,
    Closed {
        name: String,
    },
    /// An instance took no connection, or failed a request.
    Failed {
        service: String,
        instance: String,
        address: SocketAddr,
    },
    /// First of all: what it was begun with, if it was, and whether another one serves in its place.
    Hello {
        setup: Option<DataPlaneSetup>,
        #[serde(default)]
        is_retired: bool,
        /// Whether it says what was served, when it is [asked to](ToPlane::Observe).
        #[serde(default)]
        can_observe: bool,
    },
    /// The listener of a daemon before, which was to be kept, comes with this.
    #[serde(rename = "kept")]
    DaemonListener,
    /// A copy of the listener comes with this. Where no HTTP is spoken nothing can be answered.
    Listener {
        name: String,
        speaks_http: bool,
    },
    /// It is there.
    Pong,
    /// How far it follows the store.
    Progress {
        routed: u64,
        applied: u64,
    },
    /// What it does not apply.
    Rejected(Vec<RejectedObject>),
    /// What was served since it was last told.
    #[serde(rename = "served")]
    Traffic {
        #[serde(default)]
        services: Vec<RouteStats>,
        #[serde(default)]
        spans: Vec<RequestSpan>,
    },
}
