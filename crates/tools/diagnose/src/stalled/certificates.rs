//! Hosts whose certificate is missing, or will not be renewed.

use synod_certificates::{CertificateSource, CertificateState, CertificateStatus};
use synod_client::AdminClient;
use synod_diagnosis::{Cause, Reason};
use synod_sys::clock::now_ms;

pub(super) async fn causes(client: &AdminClient, app: &str) -> Vec<Cause> {
    let list = client.list_certificates(Some(app)).await;
    list.iter().flat_map(|list| &list.certificates).filter_map(cause).collect()
}

/// Returns a finding unless the host has a certificate and needs no attention.
#[must_use]
pub fn cause(status: &CertificateStatus) -> Option<Cause> {
    let CertificateStatus { host, app, .. } = status;
    let remedy = match (status.state, status.source) {
        (CertificateState::Valid, _) => return None,
        (CertificateState::Pending, _) if is_usable(status) => return None,
        (CertificateState::Pending, _) => "one is being ordered; see `synod cert ls`".into(),
        (CertificateState::Disabled, _) => {
            "none is ordered until SYNOD_GATEWAY_LISTEN has an http:// listener; set it, and \
             restart the daemon"
                .into()
        }
        (_, CertificateSource::Secret) => {
            format!(
                "replace the chain (the host's certificate first) and its key: update their files \
                 and run `synod up`, or use `synod secret set NAME --app {app} --file FILE`"
            )
        }
        _ => format!("the daemon retries; after a fix, run `synod cert renew {host}`"),
    };
    let reason = |text| Reason { text, at_ms: None, command: Some("synod cert ls".into()) };
    Some(Cause {
        app: Some(app.clone()),
        service: None,
        rule: "certificate",
        problem: describe_expiry(status),
        reasons: status.error.iter().cloned().map(reason).collect(),
        remedy,
    })
}

pub(crate) fn is_usable(status: &CertificateStatus) -> bool {
    status.expires_ms > Some(now_ms())
}

pub(crate) fn describe_expiry(
    CertificateStatus { host, expires_ms, .. }: &CertificateStatus,
) -> String {
    let Some(expires_ms) = expires_ms else { return format!("{host} has no usable certificate") };
    let expiry = match expires_ms.checked_sub(now_ms()).map(|left_ms| left_ms / 3_600_000) {
        None => "has expired".to_owned(),
        Some(0..2) => "expires within 2 hours".to_owned(),
        Some(hours @ 2..48) => format!("expires in {hours} hours"),
        Some(hours) => format!("expires in {} days", hours / 24),
    };
    format!("the certificate of {host} {expiry}")
}
