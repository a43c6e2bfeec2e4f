//! PEM encoding and parsing.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::KeyPair;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Error;

/// Parses the private key in a PEM text that may also contain certificates.
pub(crate) fn parse_key(pem: &str, error_subject: &'static str) -> Result<KeyPair, Error> {
    let key =
        PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(Error::invalid(error_subject))?;
    KeyPair::try_from(&key).map_err(Error::invalid(error_subject))
}

/// Parses the certificates in a PEM text, requiring at least one.
pub(crate) fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(Error::invalid("the certificate"))?;
    if certificates.is_empty() {
        return Err(Error::invalid("the certificate")("the PEM text contains no certificate"));
    }
    Ok(certificates)
}

/// Encodes `der` as PEM (RFC 7468).
pub(crate) fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut out = format!("-----BEGIN {label}-----\n");
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let (line, more) = rest.split_at(rest.len().min(64));
        out.push_str(line);
        out.push('\n');
        rest = more;
    }
    out + &format!("-----END {label}-----\n")
}
