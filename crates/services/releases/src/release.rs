//! A release and its two stored records. The summary has its own key, so that listing releases
//! decodes no manifest.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use synod_base::Digest;
use synod_controller::{ChangeNote, VersionedRecord};
use synod_jobs::{AppRecord, PlanRow, Sources, format};
use synod_placement::Bindings;
use synod_spec::App;

use crate::SettingDiff;

/// The prefix of the keys of summaries, `releases/APP/NUMBER`.
pub const SUMMARIES: &str = "releases/";
pub(crate) const MANIFESTS: &str = "release-manifests/";

/// The state of an app after one change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Release {
    pub summary: ReleaseSummary,
    pub manifest: ReleaseManifest,
}

/// A release without its manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseSummary {
    /// Starts at 1, and keeps counting when the app is taken down and started again.
    pub number: u64,
    pub note: ChangeNote,
    pub cause: ReleaseCause,
    /// The versions of all configurations and secrets that the manifest declares.
    #[serde(with = "format")]
    #[cfg_attr(feature = "schema", schemars(with = "format::ReprOf<Bindings>"))]
    pub bindings: Bindings,
    /// The rows of the apply's plan that changed something. They name changed files and variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<PlanRow>,
    /// The first few differences from the previous release, for each service and for the rest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<SettingDiff>,
    /// The number of all differences from the previous release.
    pub difference_count: usize,
    /// If the change superseded or undid a rollout, the release before that rollout. The releases in
    /// between have a version that was never promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stable_release: Option<u64>,
}

/// The kind of change that made a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum ReleaseCause {
    /// A manifest was applied.
    Apply,
    /// A configuration changed.
    Config { name: String },
    /// A version of Synod without releases applied this state. The next change recorded it.
    Existing,
    /// An earlier release was restored.
    Rollback {
        to: u64,
        /// The service whose failed rollout caused this.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        failed_service: Option<String>,
    },
    /// A secret changed.
    Secret { name: String },
}

impl fmt::Display for ReleaseCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Apply => f.write_str("apply"),
            Self::Config { name } => write!(f, "config {name}"),
            Self::Existing => f.write_str("existing state"),
            Self::Rollback { to, failed_service: None } => write!(f, "rollback to {to}"),
            Self::Rollback { to, .. } => write!(f, "revert to {to}"),
            Self::Secret { name } => write!(f, "secret {name}"),
        }
    }
}

/// The manifest of a release, and fingerprints of the programs that it ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseManifest {
    #[serde(with = "format")]
    #[cfg_attr(feature = "schema", schemars(with = "format::ReprOf<App>"))]
    pub app: App,
    /// The build fingerprints, by service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub builds: BTreeMap<String, String>,
    /// One digest of all source files, by service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sources: BTreeMap<String, String>,
}

impl From<&AppRecord> for ReleaseManifest {
    fn from(record: &AppRecord) -> Self {
        let sources = record.sources.iter();
        let sources =
            sources.filter_map(|(name, files)| Some((name.clone(), sources_digest(files)?)));
        Self { app: record.app.clone(), builds: record.builds.clone(), sources: sources.collect() }
    }
}

/// Returns the path and the fingerprint of each file.
pub(crate) fn source_files(sources: &Sources) -> impl Iterator<Item = (&String, &String)> {
    sources.trees.values().chain(sources.steps.values()).chain([&sources.files]).flatten()
}

/// Returns `None` if there are no files.
pub(crate) fn sources_digest(sources: &Sources) -> Option<String> {
    source_files(sources).next()?;
    let mut digest = Digest::default();
    for (path, fingerprint) in source_files(sources) {
        digest.add(format!("{path}\0{fingerprint}").as_bytes());
    }
    Some(digest.to_string())
}

impl VersionedRecord for ReleaseSummary {
    type Key = u64;

    fn parse_key(key: &str) -> Option<u64> {
        parse_number(SUMMARIES, key)
    }
}

impl VersionedRecord for ReleaseManifest {
    type Key = u64;

    const NEWEST_FORMAT: u32 = format::NEWEST_FORMAT;

    fn parse_key(key: &str) -> Option<u64> {
        parse_number(MANIFESTS, key)
    }

    fn format(&self) -> u32 {
        format::required_format(&self.app)
    }
}

/// Pads the number, so that keys sort by it.
pub(crate) fn key(prefix: &str, app: &str, number: u64) -> String {
    format!("{prefix}{app}/{number:020}")
}

fn parse_number(prefix: &str, key: &str) -> Option<u64> {
    key.strip_prefix(prefix)?.split_once('/')?.1.parse().ok()
}
