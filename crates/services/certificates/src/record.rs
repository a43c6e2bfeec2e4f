//! The stored progress of a host's certificate.

use serde::{Deserialize, Serialize};
use synod_controller::VersionedRecord;

pub(crate) const RECORDS_PREFIX: &str = "certificates/";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateRecord {
    /// The issuer of the stored certificate: a directory's URL, or the development CA's digest.
    pub(crate) issuer: String,
    pub(crate) renewal_requested: bool,
    pub(crate) challenge: Option<Challenge>,
    pub(crate) failure: Option<OrderFailure>,
}

impl VersionedRecord for CertificateRecord {
    /// `SOURCE/HOST`.
    type Key = String;

    fn parse_key(key: &str) -> Option<String> {
        key.strip_prefix(RECORDS_PREFIX).map(str::to_owned)
    }
}

/// An HTTP-01 challenge (RFC 8555 §8.3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Challenge {
    pub(crate) token: String,
    pub(crate) response: String,
}

/// The last of `count` consecutive failures with one issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OrderFailure {
    pub(crate) issuer: String,
    pub(crate) count: u32,
    pub(crate) at_ms: u64,
    /// The delay that the issuer asked for, or zero.
    pub(crate) retry_after_ms: u64,
    pub(crate) message: String,
}
