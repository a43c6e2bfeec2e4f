//! The health of all members, as the one that is asked hears it from the others.

use axum::extract::State;
use synod_api::{CertificateEnd, CheckedMember, Checkup, DiskSpace, Vitals};
use synod_rest::{Json, Problem};
use synod_store::{Checked, MemberId};

use crate::cluster::ClusterApi;

fn checked_member((id, checked): (MemberId, Checked)) -> CheckedMember {
    let is_up = checked != Checked::Silent;
    let vitals = match checked {
        Checked::Answered { vitals, clock_offset_ms } => {
            Some(member_vitals(*vitals, clock_offset_ms))
        }
        Checked::Declined | Checked::Silent => None,
    };
    CheckedMember { id: id.to_string(), is_up, vitals }
}

fn member_vitals(vitals: synod_store::Vitals, clock_offset_ms: i64) -> Vitals {
    let end = |synod_store::CertificateEnd { purpose, ends }| CertificateEnd { purpose, ends };
    Vitals {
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

pub(crate) async fn show(State(api): State<ClusterApi>) -> Result<Json<Checkup>, Problem> {
    let checked = api.cluster().check_health().await?;
    let members = checked.map(|all| all.into_iter().map(checked_member).collect());
    Ok(Json(Checkup { members }))
}
