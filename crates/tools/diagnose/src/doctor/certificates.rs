//! Checks of the gateway's certificates.

use synod_certificates::{CertificateState, CertificateStatus};
use synod_client::AdminClient;

use super::DoctorFinding;
use super::secrets::READ_TIMEOUT;
use crate::stalled::certificates::{cause, describe_expiry, is_usable};
use crate::stalled::summary;

const CHECK: &str = "route-tls";

/// Returns a finding for each host with `tls`. A server and an older daemon have none.
pub async fn check(client: &AdminClient) -> Vec<DoctorFinding> {
    let list = tokio::time::timeout(READ_TIMEOUT, client.list_certificates(None)).await;
    list.iter().flatten().flat_map(|list| &list.certificates).map(finding).collect()
}

fn finding(status: &CertificateStatus) -> DoctorFinding {
    match cause(status) {
        None => DoctorFinding::good(CHECK, describe_expiry(status)),
        Some(cause) if status.state == CertificateState::Failed && !is_usable(status) => {
            DoctorFinding::bad(CHECK, summary(&cause))
        }
        Some(cause) => DoctorFinding::warning(CHECK, summary(&cause)),
    }
}
