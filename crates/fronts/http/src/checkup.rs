//! The health of all members, as the one that is asked hears it from the others.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use synod_store::{Checked, MemberId};

use crate::cluster::ClusterApi;
use crate::json::Json;
use crate::problem::Problem;

/// What the members say of themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Checkup {
    /// Null where the store is elsewhere, and under PBFT.
    pub members: Option<Vec<CheckedMember>>,
}

/// A member that was asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CheckedMember {
    pub id: String,
    pub is_up: bool,
    /// Null if it is down, or runs a release that does not know the question.
    pub vitals: Option<Vitals>,
}

/// A member's own word on how it stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Vitals {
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
    pub twice: Vec<String>,
    /// The voters that it waits for, because its directory is a copy.
    pub awaited: Vec<String>,
    /// The members at whose addresses another cluster answers.
    pub displaced: Vec<String>,
    /// The hosts from which members of other clusters have called lately.
    pub outsiders: Vec<String>,
    /// Null where the file system does not tell.
    pub disk: Option<DiskSpace>,
    /// The certificates that it shows or trusts.
    pub certificates: Vec<CertificateEnd>,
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub size_bytes: u64,
    /// What the next segment of the log and the next snapshot take.
    pub needed_bytes: u64,
}

/// When a certificate stops being valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CertificateEnd {
    /// What it is for, such as `client CA`.
    pub purpose: String,
    /// In seconds since the Unix epoch.
    pub ends: u64,
}

impl CheckedMember {
    fn new((id, checked): (MemberId, Checked)) -> Self {
        let is_up = checked != Checked::Silent;
        let vitals = match checked {
            Checked::Answered { vitals, clock_offset_ms } => {
                Some(Vitals::new(*vitals, clock_offset_ms))
            }
            Checked::Declined | Checked::Silent => None,
        };
        Self { id: id.to_string(), is_up, vitals }
    }
}

impl Vitals {
    fn new(vitals: synod_store::Vitals, clock_offset_ms: i64) -> Self {
        let end = |synod_store::CertificateEnd { purpose, ends }| CertificateEnd { purpose, ends };
        Self {
            version: vitals.version,
            leader: vitals.status.leader.map(|leader| leader.to_string()),
            applied: vitals.status.applied.get(),
            digest: vitals.status.digest.to_string(),
            clock_offset_ms,
            missing: vitals.missing.iter().map(ToString::to_string).collect(),
            twice: vitals.twice.iter().map(ToString::to_string).collect(),
            awaited: vitals.awaited.iter().map(ToString::to_string).collect(),
            displaced: vitals.displaced.iter().map(ToString::to_string).collect(),
            outsiders: vitals.outsiders,
            disk: vitals.disk.map(|disk| DiskSpace {
                free_bytes: disk.free,
                size_bytes: disk.size,
                needed_bytes: disk.needed,
            }),
            certificates: vitals.certificates.into_iter().map(end).collect(),
            has_authority: vitals.has_authority,
            refused: vitals.refused.iter().map(ToString::to_string).collect(),
            diverged: vitals.diverged.iter().map(ToString::to_string).collect(),
        }
    }
}

pub(crate) async fn show(State(api): State<ClusterApi>) -> Result<Json<Checkup>, Problem> {
    let checked = api.cluster().checkup().await?;
    let members = checked.map(|all| all.into_iter().map(CheckedMember::new).collect());
    Ok(Json(Checkup { members }))
}
