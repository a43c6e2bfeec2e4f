//! When certificates in files stop being valid, in seconds since the Unix epoch.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::Error;
use crate::certificate_files::load;
use crate::pem::parse_certificates;

/// When the first certificate of a chain ends.
///
/// # Errors
/// When a file can't be read or holds no key or certificate, or they do not fit.
pub fn chain_expiry(certificate: &Path, key: &Path) -> Result<u64, Error> {
    let chain = load(certificate, key)?;
    chain.cert.iter().try_fold(u64::MAX, |first, certificate| Ok(first.min(expiry(certificate)?)))
}

/// When the last authority in a file ends. While one is replaced, the file holds the old and the new.
///
/// # Errors
/// When the file can't be read or holds no certificate.
pub fn ca_expiry(path: &Path) -> Result<u64, Error> {
    let pem = std::fs::read(path).map_err(|source| Error::File { path: path.into(), source })?;
    parse_certificates(&pem)?
        .iter()
        .try_fold(0, |last: u64, authority| Ok(last.max(expiry(authority)?)))
}

fn expiry(certificate: &CertificateDer<'_>) -> Result<u64, Error> {
    let (_, parsed) =
        X509Certificate::from_der(certificate).map_err(Error::invalid("the certificate"))?;
    Ok(u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0))
}
