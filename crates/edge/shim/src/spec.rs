//! The specification of the process that a shim runs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_container::ContainerSpec;
use synod_logs::SegmentLimits;
use synod_sys::user::UserCredentials;

/// The process to run, sent as one JSON line on the shim's standard input. New fields need a
/// default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShimSpec {
    /// The instance's id.
    pub instance: String,
    pub directory: PathBuf,
    /// The directory of the slot's log segments.
    pub log_directory: PathBuf,
    pub log_limits: SegmentLimits,
    /// The resolved path of the executable.
    pub program: PathBuf,
    /// The arguments, including `argv[0]`.
    pub args: Vec<String>,
    /// The full environment.
    pub environment: BTreeMap<String, String>,
    pub working_directory: PathBuf,
    /// The cgroup created for the instance.
    pub cgroup: Option<PathBuf>,
    pub stop_signal: i32,
    /// The time from the stop signal to the kill.
    pub stop_grace_ms: u64,
    /// The time without a daemon after which the instance is stopped; `None` for never.
    pub orphan_after_ms: Option<u64>,
    /// The machine's uptime at which a singleton is killed, unless its lease is renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_expiry: Option<Duration>,
    /// The user to run as; `None` for the shim's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialsRecord>,
    /// Whether stdin stays open while the instance runs. It is empty either way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open_input: bool,
    /// Whether this is a service, which becomes unready when its main process exits, even
    /// successfully.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_service: bool,
    /// The open file limit; `None` inherits the shim's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_files: Option<u64>,
    /// `None` inherits the shim's umask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub umask: Option<u32>,
    /// Set for a program that may start a daemon. Its descendants are not supervised and outlive
    /// it. If it fails while no daemon is connected, the shim restarts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_alone")]
    pub main_process_only: bool,
    /// The directory with the instance's files and secrets, to remove when it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_directory: Option<PathBuf>,
    /// The further cgroups that hold the instance's limits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limit_cgroups: Vec<PathBuf>,
    /// With an image, `args` replaces its command unless empty, and `environment` extends its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerSpec>,
}

/// The serialized form of [`UserCredentials`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialsRecord {
    user: u32,
    group: u32,
    groups: Vec<u32>,
}

impl From<UserCredentials> for CredentialsRecord {
    fn from(UserCredentials { user, group, groups }: UserCredentials) -> Self {
        Self { user, group, groups }
    }
}

impl From<CredentialsRecord> for UserCredentials {
    fn from(CredentialsRecord { user, group, groups }: CredentialsRecord) -> Self {
        Self { user, group, groups }
    }
}
