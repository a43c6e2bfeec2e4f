//! The health of all members, as the one that is asked hears it from the others.

use axum::extract::State;
use synod_api::{CertificateExpiry, CheckedMember, ClusterHealth, DiskSpace, MemberHealthReport};
use synod_rest::{Json, Problem};
use synod_store::{HealthCheckResult, MemberId};

use crate::cluster::ClusterApi;

fn checked_member((id, checked): (MemberId, HealthCheckResult)) -> CheckedMember {
    let is_up = checked != HealthCheckResult::NoResponse;
    let vitals = match checked {
        HealthCheckResult::Responded { health: vitals, clock_offset_ms } => {
            Some(member_vitals(*vitals, clock_offset_ms))
        }
        HealthCheckResult::Unsupported | HealthCheckResult::NoResponse => None,
    };
    CheckedMember { id: id.to_string(), is_up, health: vitals }
}

fn member_vitals(vitals: synod_store::MemberHealth, clock_offset_ms: i64) -> MemberHealthReport {
    let end = |synod_store::CertificateExpiry { purpose, expires_at: ends }| CertificateExpiry {
        purpose,
        expires_at: ends,
    };
    MemberHealthReport {
        version: vitals.version,
        leader: vitals.status.leader.map(|leader| leader.to_string()),
        applied: vitals.status.applied.get(),
        digest: vitals.status.digest.to_string(),
        clock_offset_ms,
        missing: vitals.unreachable.iter().map(ToString::to_string).collect(),
        duplicated: vitals.duplicates.iter().map(ToString::to_string).collect(),
        awaited: vitals.awaited.iter().map(ToString::to_string).collect(),
        displaced: vitals.displaced.iter().map(ToString::to_string).collect(),
        foreign_hosts: vitals.foreign_hosts,
        disk: vitals.disk.map(|disk| DiskSpace {
            free_bytes: disk.free,
            size_bytes: disk.size,
            needed_bytes: disk.needed,
        }),
        certificates: vitals.certificates.into_iter().map(end).collect(),
        has_authority: vitals.has_authority,
        refused: vitals.rejected.iter().map(ToString::to_string).collect(),
        diverged: vitals.diverged.iter().map(ToString::to_string).collect(),
    }
}

pub(crate) async fn show(State(api): State<ClusterApi>) -> Result<Json<ClusterHealth>, Problem> {
    let checked = api.cluster().check_health().await?;
    let members = checked.map(|all| all.into_iter().map(checked_member).collect());
    Ok(Json(ClusterHealth { members }))
}
