//! An app's releases, and rollbacks.

use serde::{Deserialize, Serialize};
use synod_agent::SuppliedEnvironment;
use synod_jobs::ApplyPlan;
use synod_releases::ReleaseSummary;

use crate::RestartBody;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseList {
    /// Newest first.
    pub releases: Vec<ReleaseSummary>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReleaseDiffParams {
    /// The release to compare with. Defaults to the previous one.
    pub from: Option<u64>,
}

/// A request to restore an earlier release.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RollbackBody {
    /// Defaults to the release before the last one that was not a change of a secret.
    pub release: Option<u64>,
    /// Only reports what would change.
    #[serde(default)]
    pub plan: bool,
    /// Allows a release that was applied from another manifest file.
    #[serde(default)]
    pub force: bool,
    /// The current fingerprints of that release's programs.
    pub programs: Option<RestartBody>,
    /// The current `dotenv` and `env_files`, for services whose saved environment lacks them. The
    /// other fields are ignored.
    pub files: Option<SuppliedEnvironment>,
    pub author: Option<String>,
    pub message: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RollbackResponse {
    /// The release that is restored.
    pub to: u64,
    pub plan: ApplyPlan,
    /// The things that the rollback cannot bring back, as text for the user.
    pub not_restored: Vec<String>,
}
