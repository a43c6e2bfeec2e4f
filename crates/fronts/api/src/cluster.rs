//! Cluster membership and member status.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_store::MemberInfo;

/// The header of a backup from a member without a quorum. It says where that member's log ends: `term 2, index 215`.
pub const WITHOUT_QUORUM: &str = "synod-without-quorum";

/// A member, as others know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Member"))]
pub struct ClusterMember {
    /// Its id, in hexadecimal.
    pub id: String,
    /// Its name; empty until it was started for the first time.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
}

impl ClusterMember {
    /// Its name, or what else tells people which one it is.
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

/// How the member that was asked stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberStatus {
    /// The release that it runs.
    pub version: String,
    /// `pbft` on a member of a PBFT store, whose word alone proves nothing. Absent under Raft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consensus: Option<String>,
    /// The cluster, in hexadecimal.
    pub cluster_id: String,
    /// The member.
    pub id: String,
    /// Whom it takes for the leader.
    pub leader: Option<String>,
    /// Its term.
    pub term: u64,
    /// The last log entry that it knows to be committed.
    pub committed: u64,
    /// The last log entry applied.
    pub applied: u64,
    /// The digest of the state there: equal on all members that have applied the same.
    pub digest: String,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// The cluster's feature level: what its members may be asked for.
    pub feature_level: u32,
    /// Its clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
    /// The members that it has no connection to. Only a member itself can tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<Vec<String>>,
    /// The members that it saw run twice within the last ten minutes, as on a cloned machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "twice")]
    pub duplicated: Vec<String>,
    /// The newest slow writes that it was asked for, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_writes: Vec<SlowWriteTiming>,
}

impl MemberStatus {
    #[must_use]
    pub fn is_pbft(&self) -> bool {
        self.consensus.as_deref() == Some("pbft")
    }
}

/// A write to the store that took long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "SlowWrite"))]
pub struct SlowWriteTiming {
    /// When it was answered, in microseconds since the Unix epoch.
    pub ended_us: u64,
    /// How long it waited for its turn, because the member or the disk was busy.
    #[serde(rename = "turn_us")]
    pub queued_us: u64,
    /// How long for the disk.
    pub disk_us: u64,
    /// How long for other members.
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
    /// Answered from the state of the member that is asked, also where there is no quorum.
    #[serde(default)]
    pub local: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "NewMember"))]
#[serde(deny_unknown_fields)]
pub struct MemberAddition {
    pub peer_urls: Vec<String>,
    /// To stay without a vote.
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
    /// To whom; without it the voter that is closest behind.
    #[serde(default)]
    pub to: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Invitation"))]
pub struct InvitationResponse {
    pub token: String,
    /// How long it is good.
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
