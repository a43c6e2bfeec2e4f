//! Verifies a client's certificate chain after the TLS handshake.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;

use crate::Error;
use crate::pem::parse_certificates;
use crate::provider::provider;
use crate::tls::root_store;
use crate::validity::expiry;

/// The CAs that issue client certificates.
pub struct ClientCa(Arc<dyn ClientCertVerifier>);

impl ClientCa {
    /// # Errors
    /// Fails if `pem` contains no certificate, or an invalid one.
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let roots = Arc::new(root_store(parse_certificates(pem)?)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
        verifier.map(Self).map_err(Error::invalid("the authority's certificate"))
    }

    /// Verifies the issuers, validity periods and key usage of `chain` (leaf first), and returns
    /// its earliest expiry. Times are in seconds since the Unix epoch. The handshake must have
    /// proved that the client has the leaf's key.
    ///
    /// # Errors
    /// Fails if the chain is empty or not valid at `now`.
    pub fn verify(&self, chain: &[CertificateDer<'_>], now: u64) -> Result<u64, rustls::Error> {
        let (leaf, issuers) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
        self.0.verify_client_cert(leaf, issuers, now)?;
        Ok(chain.iter().map(|certificate| expiry(certificate).unwrap_or(0)).min().unwrap_or(0))
    }
}
