//! Decides when to order a certificate. Time is an argument, in milliseconds since the Unix epoch.

use synod_crypto::SiteCertificate;

use crate::hosts::{CertificateSource, TlsHost};
use crate::record::{CertificateRecord, OrderFailure};

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// The delays after consecutive failures. Let's Encrypt allows five failed validations an hour.
const BACKOFF_MINUTES: [u64; 5] = [1, 4, 15, 60, 240];
/// The longest window of Let's Encrypt's rate limits.
const RETRY_AFTER_MS_MAX: u64 = 7 * DAY_MS;

/// The stored state of a host.
#[derive(Clone, Debug)]
pub(crate) struct HostState {
    pub(crate) host: TlsHost,
    /// The issuer that the certificate should have.
    pub(crate) issuer: String,
    pub(crate) record: CertificateRecord,
    /// The certificate, or the reason why there is no usable one.
    pub(crate) certificate: Result<SiteCertificate, String>,
}

impl HostState {
    /// Returns the time from which a new certificate is needed.
    pub(crate) fn needed_at_ms(&self, now_ms: u64) -> u64 {
        let Ok(certificate) = &self.certificate else { return 0 };
        // The development CA uses this machine's clock, so only it can help after a jump back.
        let is_premature =
            self.host.source() == CertificateSource::Local && now_ms < certificate.not_before_ms;
        if is_premature || self.record.renewal_requested || self.record.issuer != self.issuer {
            return 0;
        }
        renewal_ms(certificate)
    }

    /// Returns the time of the next order, which is `now_ms` if it is due.
    pub(crate) fn next_order_ms(&self, now_ms: u64) -> u64 {
        let retry_ms = self.failure().map_or(0, |failure| retry_ms(failure, now_ms));
        self.needed_at_ms(now_ms).max(retry_ms).max(now_ms)
    }

    pub(crate) fn failure(&self) -> Option<&OrderFailure> {
        self.record.failure.as_ref().filter(|failure| failure.issuer == self.issuer)
    }
}

/// Returns the time at which a third of the lifetime is left.
pub(crate) fn renewal_ms(certificate: &SiteCertificate) -> u64 {
    certificate.not_after_ms
        - certificate.not_after_ms.saturating_sub(certificate.not_before_ms) / 3
}

fn retry_ms(failure: &OrderFailure, now_ms: u64) -> u64 {
    let step = (failure.count as usize).clamp(1, BACKOFF_MINUTES.len()) - 1;
    let delay_ms =
        failure.retry_after_ms.clamp(BACKOFF_MINUTES[step] * MINUTE_MS, RETRY_AFTER_MS_MAX);
    // A failure far in the future means that the clock has jumped back.
    if failure.at_ms > now_ms + delay_ms { 0 } else { failure.at_ms + delay_ms }
}
