//! Apps and their services.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_agent::SuppliedEnvironment;
use synod_document::ConfigContent;
use synod_jobs::{ApplyParams, Sources};
use synod_secrets::SecretValue;
use synod_spec::App;

/// A manifest to plan or apply.
///
/// The command line has validated the file, but the daemon cannot trust its clients. It validates
/// again whatever later code relies on, such as names, which become keys and file paths.
#[derive(Debug, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(description = "An app to plan or apply.")
)]
#[serde(deny_unknown_fields)]
pub struct ApplyBody {
    /// The format that a daemon must understand to run the app. The default is the first.
    pub format: Option<u32>,
    #[serde(with = "synod_jobs::format")]
    #[cfg_attr(feature = "schema", schemars(with = "synod_jobs::format::ReprOf<App>"))]
    pub app: App,
    #[serde(default)]
    pub builds: BTreeMap<String, String>,
    #[serde(default, with = "synod_jobs::format")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "synod_jobs::format::ReprOf<BTreeMap<String, Sources>>")
    )]
    pub sources: BTreeMap<String, Sources>,
    #[serde(default)]
    pub orphan_after_ms: Option<u64>,
    /// The environment that instances inherit. Defaults to the daemon's own.
    #[serde(default)]
    #[serde(rename = "surroundings")]
    pub caller_env: Option<SuppliedEnvironment>,
    /// Allows replacing another manifest with the same app name, and moving the app away from the
    /// node that has its data.
    #[serde(default)]
    pub force: bool,
    /// Keeps stopped services stopped, and an app that was taken down stays down.
    #[serde(default)]
    pub on_save: bool,
    /// Updates services without their canary, and promotes their open rollouts.
    #[serde(default)]
    pub skip_canary: bool,
    /// The content of each configuration with `file` or `value`. An absent one keeps its version.
    #[serde(default)]
    pub configs: BTreeMap<String, ConfigContent>,
    /// The value of each secret with `env` or `file`. An absent one keeps its version.
    #[serde(default, deserialize_with = "crate::secrets::deserialize_values")]
    pub secrets: BTreeMap<String, SecretValue>,
    /// The author to record in the release and in new versions.
    pub author: Option<String>,
    /// The reason for the change.
    pub message: Option<String>,
}

/// The client's form of [`ApplyBody`]. It omits unused fields, because older daemons reject unknown ones.
#[derive(Debug, Serialize)]
pub struct ApplyRequest {
    #[serde(flatten)]
    pub apply: ApplyParams,
    /// `None` for a 0.1.0 daemon.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "surroundings")]
    pub caller_env: Option<SuppliedEnvironment>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: BTreeMap<String, ConfigContent>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, SecretValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// URLs by service and port.
pub type ServiceUrls = BTreeMap<String, BTreeMap<String, String>>;

/// The services on which the operation was started.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AffectedServices {
    pub services: Vec<String>,
}

/// Volume claims on Kubernetes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VolumeList {
    /// The names of each app's claims.
    pub apps: BTreeMap<String, Vec<String>>,
}

/// An app as it was applied, in the format that `plan` and `apply` accept.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppliedManifest {
    #[serde(with = "synod_jobs::format")]
    #[cfg_attr(feature = "schema", schemars(with = "synod_jobs::format::ReprOf<App>"))]
    pub app: App,
}

/// Optional new builds and sources for the services to restart.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestartBody {
    #[serde(default)]
    pub builds: BTreeMap<String, String>,
    #[serde(default, with = "synod_jobs::format")]
    #[cfg_attr(
        feature = "schema",
        schemars(with = "synod_jobs::format::ReprOf<BTreeMap<String, Sources>>")
    )]
    pub sources: BTreeMap<String, Sources>,
}

/// An app's undelivered events, dead letters, delayed events and unfinished sagas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PendingWork {
    /// Human-readable descriptions. The list is empty if nothing is pending.
    pub notes: Vec<String>,
}

/// An app's use of its quota for keys, sagas, delayed events and dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Quota"))]
pub struct QuotaUsage {
    /// The bytes that count against the quota.
    pub used_bytes: u64,
    /// Whether less than 4 MiB are free, or saga starts are paused.
    pub is_full: bool,
    /// Whether events wait for space to start their sagas.
    pub are_saga_starts_paused: bool,
}
