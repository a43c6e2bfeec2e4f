//! Reports the health of all members, as seen by this one.

use axum::extract::State;
use synod_api::{CertificateExpiry, CheckedMember, ClusterHealth, DiskSpace, MemberHealthReport};
use synod_rest::{Json, Problem};
use synod_store::{HealthCheckResult, MemberId};

use crate::cluster::ClusterApi;

fn checked_member((id, checked): (MemberId, HealthCheckResult)) -> CheckedMember {
    let is_up = checked != HealthCheckResult::NoResponse;
    let health = match checked {
        HealthCheckResult::Responded { health, clock_offset_ms } => {
            Some(member_health(*health, clock_offset_ms))
        }
        HealthCheckResult::Unsupported | HealthCheckResult::NoResponse => None,
    };
    CheckedMember { id: id.to_string(), is_up, health }
}

fn member_health(health: synod_store::MemberHealth, clock_offset_ms: i64) -> MemberHealthReport {
    let to_api_expiry = |synod_store::CertificateExpiry { purpose, expires_at }| {
        CertificateExpiry { purpose, expires_at }
    };
    MemberHealthReport {
        version: health.version,
        leader: health.status.leader.map(|leader| leader.to_string()),
        applied: health.status.applied.get(),
        digest: health.status.digest.to_string(),
        clock_offset_ms,
        missing: health.unreachable.iter().map(ToString::to_string).collect(),
        duplicated: health.duplicates.iter().map(ToString::to_string).collect(),
        awaited: health.awaited.iter().map(ToString::to_string).collect(),
        displaced: health.displaced.iter().map(ToString::to_string).collect(),
        foreign_hosts: health.foreign_hosts,
        disk: health.disk.map(|disk| DiskSpace {
            free_bytes: disk.free,
            size_bytes: disk.size,
            needed_bytes: disk.needed,
        }),
        certificates: health.certificates.into_iter().map(to_api_expiry).collect(),
        has_authority: health.has_authority,
        refused: health.rejected.iter().map(ToString::to_string).collect(),
        diverged: health.diverged.iter().map(ToString::to_string).collect(),
    }
}

pub(crate) async fn show(State(api): State<ClusterApi>) -> Result<Json<ClusterHealth>, Problem> {
    if let Some(check) = &api.health_check
        && let Some(health) = check().await
    {
        return Ok(Json(health));
    }
    let checked = api.cluster().check_health().await?;
    let members = checked.map(|all| all.into_iter().map(checked_member).collect());
    Ok(Json(ClusterHealth { members }))
}
