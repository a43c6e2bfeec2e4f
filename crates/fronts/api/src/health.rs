//! The health of all members.

use serde::{Deserialize, Serialize};

/// The health that each member reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Checkup"))]
pub struct ClusterHealth {
    /// Null for an external store, and under PBFT.
    pub members: Option<Vec<CheckedMember>>,
}

/// The result of querying one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckedMember {
    pub id: String,
    pub is_up: bool,
    /// Null if the member is down, or its release does not support health checks.
    #[serde(rename = "vitals")]
    pub health: Option<MemberHealthReport>,
}

/// A member's self-reported health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Vitals"))]
pub struct MemberHealthReport {
    /// The member's release.
    pub version: String,
    /// The leader, according to this member.
    pub leader: Option<String>,
    /// The last log entry applied.
    pub applied: u64,
    /// The digest of the state at `applied`.
    pub digest: String,
    /// The offset of this member's clock from that of the responding member. Positive if it is
    /// ahead.
    pub clock_offset_ms: i64,
    /// The members that it cannot connect to.
    pub missing: Vec<String>,
    /// The members whose identity two processes have recently used.
    #[serde(rename = "twice")]
    pub duplicated: Vec<String>,
    /// The voters that it waits for, because its directory is a copy.
    pub awaited: Vec<String>,
    /// The members whose addresses now belong to another cluster.
    pub displaced: Vec<String>,
    /// The hosts from which members of other clusters have recently connected.
    #[serde(rename = "outsiders")]
    pub foreign_hosts: Vec<String>,
    /// Null if the file system does not report its size.
    pub disk: Option<DiskSpace>,
    /// The certificates that it presents or trusts.
    pub certificates: Vec<CertificateExpiry>,
    /// Whether it can sign certificates for new members; null if the cluster issues none.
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
    /// The space needed for the next log segment and the next snapshot.
    pub needed_bytes: u64,
}

/// The expiry of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "CertificateEnd"))]
pub struct CertificateExpiry {
    /// The certificate's purpose, such as `client CA`.
    pub purpose: String,
    /// The expiry time, in seconds since the Unix epoch.
    #[serde(rename = "ends")]
    pub expires_at: u64,
}
