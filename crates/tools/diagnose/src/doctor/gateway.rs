//! Checks of the gateway's process.

use synod_client::AdminClient;

use super::DoctorFinding;
use super::secrets::READ_TIMEOUT;

/// Returns a finding if a gateway with public listeners could not confine itself.
pub async fn check(client: &AdminClient) -> Option<DoctorFinding> {
    let health = tokio::time::timeout(READ_TIMEOUT, client.show_health()).await.ok()?.ok()?;
    Some(DoctorFinding::warning("gateway", health.confinement_error?))
}
