//! Cluster membership and member status.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_store::MemberInfo;

/// The header of a backup from a member without a quorum. Its value is the end of that member's
/// log: `term 2, index 215`.
pub const WITHOUT_QUORUM_HEADER: &str = "synod-without-quorum";

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Member"))]
pub struct ClusterMember {
    /// The member's id, in hexadecimal.
    pub id: String,
    /// The member's name. Empty until its first start.
    pub name: String,
    /// The URLs for connections from other members.
    pub peer_urls: Vec<String>,
    /// The URLs for connections from clients.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner, which does not vote.
    pub is_learner: bool,
}

impl ClusterMember {
    /// Returns the name, or else the first peer URL, or else the id.
    #[must_use]
    pub fn display_name(&self) -> &str {
        let first_url = self.peer_urls.first().unwrap_or(&self.id);
        if self.name.is_empty() { first_url } else { &self.name }
    }
}

impl From<MemberInfo> for ClusterMember {
    fn from(info: MemberInfo) -> Self {
        let MemberInfo { id, name, peer_urls, client_urls, is_learner } = info;
        Self { id: id.to_string(), name, peer_urls, client_urls, is_learner }
    }
}

/// The status of the responding member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberStatus {
    /// The member's release.
    pub version: String,
    /// `pbft` for a member of a PBFT store, where a single member's response cannot be trusted.
    /// Absent under Raft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consensus: Option<String>,
    /// The cluster's id, in hexadecimal.
    pub cluster_id: String,
    /// The member's id.
    pub id: String,
    /// The leader, according to this member.
    pub leader: Option<String>,
    /// The member's current term.
    pub term: u64,
    /// The last log entry that it knows to be committed.
    pub committed: u64,
    /// The last log entry applied.
    pub applied: u64,
    /// The digest of the state at `applied`. It is equal on all members that have applied the same
    /// entries.
    pub digest: String,
    /// Whether the member is a learner, which does not vote.
    pub is_learner: bool,
    /// The cluster's feature level, which determines the available operations.
    pub feature_level: u32,
    /// The member's clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
    /// The members that it has no connection to. Absent unless the responding process is itself a
    /// member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<Vec<String>>,
    /// The members that it saw run twice within the last ten minutes, as on a cloned machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "twice")]
    pub duplicated: Vec<String>,
    /// The member's most recent slow writes, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_writes: Vec<SlowWriteTiming>,
}

impl MemberStatus {
    #[must_use]
    pub fn is_pbft(&self) -> bool {
        self.consensus.as_deref() == Some("pbft")
    }
}

/// The timing of a slow write to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "SlowWrite"))]
pub struct SlowWriteTiming {
    /// The completion time, in microseconds since the Unix epoch.
    pub ended_us: u64,
    /// The time spent queued because the member or the disk was busy.
    #[serde(rename = "turn_us")]
    pub queued_us: u64,
    /// The time spent waiting for the disk.
    pub disk_us: u64,
    /// The time spent waiting for other members.
    pub members_us: u64,
}

impl From<synod_store::SlowWrite> for SlowWriteTiming {
    fn from(write: synod_store::SlowWrite) -> Self {
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Self {
            ended_us: us(write.finished_at),
            queued_us: us(write.queued),
            disk_us: us(write.disk),
            members_us: us(write.replication),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Members"))]
pub struct MemberList {
    pub members: Vec<ClusterMember>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberParams {
    /// Reads the responding member's local state, which works without a quorum.
    #[serde(default)]
    pub local: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "NewMember"))]
#[serde(deny_unknown_fields)]
pub struct MemberAddition {
    pub peer_urls: Vec<String>,
    /// Keeps the member a learner, without a vote.
    #[serde(default)]
    pub learner: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberUpdate {
    pub peer_urls: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaderTransfer {
    /// The new leader. Defaults to the most up-to-date voter.
    #[serde(default)]
    pub to: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Invitation"))]
pub struct InvitationResponse {
    pub token: String,
    /// The token's lifetime.
    pub seconds: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Leader"))]
pub struct LeaderResponse {
    pub leader: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RevisionSkip {
    pub past: u64,
}
