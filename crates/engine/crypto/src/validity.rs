//! Expiry times of certificate files, in seconds since the Unix epoch.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::Error;
use crate::certificate_files::load;
use crate::pem::parse_certificates;

/// Returns the earliest expiry time in a certificate chain.
///
/// # Errors
/// Fails if a file is unreadable or invalid, or the key does not match the certificate.
pub fn chain_expiry(certificate: &Path, key: &Path) -> Result<u64, Error> {
    let chain = load(certificate, key)?;
    chain
        .cert
        .iter()
        .try_fold(u64::MAX, |earliest, certificate| Ok(earliest.min(expiry(certificate)?)))
}

/// Returns the latest expiry time in a CA file, which holds both the old and the new CA during a
/// rotation.
///
/// # Errors
/// Fails if the file is unreadable or contains no certificate.
pub fn ca_expiry(path: &Path) -> Result<u64, Error> {
    let pem = std::fs::read(path).map_err(|source| Error::File { path: path.into(), source })?;
    parse_certificates(&pem)?
        .iter()
        .try_fold(0, |latest: u64, authority| Ok(latest.max(expiry(authority)?)))
}

pub(crate) fn expiry(certificate: &CertificateDer<'_>) -> Result<u64, Error> {
    let (_, parsed) =
        X509Certificate::from_der(certificate).map_err(Error::invalid("the certificate"))?;
    Ok(u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0))
}
