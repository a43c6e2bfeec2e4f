//! The health of all members.

use serde::{Deserialize, Serialize};

/// What the members say of themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Checkup"))]
pub struct ClusterHealth {
    /// Null where the store is elsewhere, and under PBFT.
    pub members: Option<Vec<CheckedMember>>,
}

/// A member that was asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckedMember {
    pub id: String,
    pub is_up: bool,
    /// Null if it is down, or runs a release that does not know the question.
    #[serde(rename = "vitals")]
    pub health: Option<MemberHealthReport>,
}

/// A member's own word on how it stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Vitals"))]
pub struct MemberHealthReport {
    /// The release that it runs.
    pub version: String,
    /// Whom it takes for the leader.
    pub leader: Option<String>,
    /// The last log entry applied.
    pub applied: u64,
    /// The digest of the state there.
    pub digest: String,
    /// How far its clock is ahead of that of the member that was asked.
    pub clock_offset_ms: i64,
    /// The members that it cannot connect to.
    pub missing: Vec<String>,
    /// The members as which two processes have called lately.
    #[serde(rename = "twice")]
    pub duplicated: Vec<String>,
    /// The voters that it waits for, because its directory is a copy.
    pub awaited: Vec<String>,
    /// The members at whose addresses another cluster answers.
    pub displaced: Vec<String>,
    /// The hosts from which members of other clusters have called lately.
    #[serde(rename = "outsiders")]
    pub foreign_hosts: Vec<String>,
    /// Null where the file system does not tell.
    pub disk: Option<DiskSpace>,
    /// The certificates that it shows or trusts.
    pub certificates: Vec<CertificateExpiry>,
    /// Whether it can sign certificates for new members; null where the cluster makes none.
    pub has_authority: Option<bool>,
    /// The members that it refused because their directories are old copies or were emptied.
    #[serde(default)]
    pub refused: Vec<String>,
    /// The members that reported to it that they diverged and stopped.
    #[serde(default)]
    pub diverged: Vec<String>,
}

/// The file system of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub size_bytes: u64,
    /// What the next segment of the log and the next snapshot take.
    pub needed_bytes: u64,
}

/// When a certificate stops being valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "CertificateEnd"))]
pub struct CertificateExpiry {
    /// What it is for, such as `client CA`.
    pub purpose: String,
    /// In seconds since the Unix epoch.
    #[serde(rename = "ends")]
    pub expires_at: u64,
}
