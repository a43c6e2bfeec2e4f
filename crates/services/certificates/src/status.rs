//! The state of a certificate, as operators see it.

use serde::{Deserialize, Serialize};

use crate::hosts::CertificateSource;
use crate::schedule::{DAY_MS, HostState, renewal_ms};

/// The longest notice of the expiry of a certificate from secrets.
const NOTICE_MS_MAX: u64 = 30 * DAY_MS;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CertificateStatus {
    pub host: String,
    pub app: String,
    pub source: CertificateSource,
    pub state: CertificateState,
    /// The expiry of the stored certificate, if there is a usable one.
    pub expires_ms: Option<u64>,
    /// The time of the next renewal or retry.
    pub next_order_ms: Option<u64>,
    /// The reason for the state `failed`.
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CertificateState {
    /// An order is due, but the daemon has no public HTTP listener.
    Disabled,
    /// A certificate from secrets must be replaced soon.
    Expiring,
    /// The last order failed, or a certificate from secrets is not usable.
    Failed,
    /// An order is in progress.
    Pending,
    Valid,
}

impl CertificateState {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Expiring => "expiring",
            Self::Failed => "failed",
            Self::Pending => "pending",
            Self::Valid => "valid",
        }
    }
}

impl CertificateStatus {
    pub(crate) fn new(stored: &HostState, can_order: bool, now_ms: u64) -> Self {
        let source = stored.host.source();
        let state = match stored.failure() {
            _ if source == CertificateSource::Secret => uploaded_state(stored, now_ms),
            _ if now_ms < stored.needed_at_ms(now_ms) => Ok(CertificateState::Valid),
            _ if !can_order => Ok(CertificateState::Disabled),
            Some(failure) => Err(failure.message.as_str()),
            None => Ok(CertificateState::Pending),
        };
        Self {
            host: stored.host.name.clone(),
            app: stored.host.app.clone(),
            source,
            state: state.unwrap_or(CertificateState::Failed),
            expires_ms: stored.certificate.as_ref().ok().map(|leaf| leaf.not_after_ms),
            next_order_ms: can_order.then(|| stored.next_order_ms(now_ms)),
            error: state.err().map(str::to_owned),
        }
    }
}

fn uploaded_state(stored: &HostState, now_ms: u64) -> Result<CertificateState, &str> {
    let leaf = stored.certificate.as_ref().map_err(String::as_str)?;
    if now_ms < leaf.not_before_ms {
        Err("the certificate is not valid yet")
    } else if now_ms > leaf.not_after_ms {
        Err("the certificate has expired")
    } else if now_ms >= renewal_ms(leaf) && leaf.not_after_ms - now_ms <= NOTICE_MS_MAX {
        Ok(CertificateState::Expiring)
    } else {
        Ok(CertificateState::Valid)
    }
}
