//! Authenticates clients by their TLS certificates.
//!
//! Routes of one host may trust different CAs, so the chain is verified per route and not during
//! the handshake.

use std::sync::Arc;

use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use synod_crypto::{ClientCa, common_name, sha256};

use crate::config::parse_secret;
use crate::verified::{CacheScope, VerifiedCache};
use crate::{AuthCache, AuthConfigError, AuthResult, Identity, Refusal, SecretLookup};

pub(crate) struct CertificateVerifier {
    authorities: Vec<ClientCa>,
    verified: Arc<VerifiedCache>,
    scope: CacheScope,
}

impl CertificateVerifier {
    pub(crate) fn new(
        secret: &str,
        secrets: SecretLookup<'_>,
        cache: &AuthCache,
    ) -> Result<Self, AuthConfigError> {
        let authorities = parse_secret(secrets, secret, |pem| {
            // Each file in a bundle may start with a byte order mark.
            let pem = String::from_utf8_lossy(&pem).replace('\u{feff}', "");
            ClientCa::from_pem(pem.as_bytes()).map_err(|_| "is not a CA certificate in PEM format")
        })?;
        Ok(Self { authorities, verified: cache.verified.clone(), scope: CacheScope::unique() })
    }

    /// Refuses with 403, because HTTP has no challenge that asks for a certificate.
    pub(crate) fn verify(&self, chain: &[CertificateDer<'_>], now: u64) -> AuthResult {
        let refuse = |reason| Refusal::Forbidden { reason, challenges: Vec::new() };
        let leaf =
            chain.first().ok_or_else(|| refuse("the route requires a client certificate"))?;
        // The leaf suffices as the key: the issuers that once vouched for it do so until they expire.
        if let Some(identity) = self.verified.get(self.scope, leaf, now) {
            return Ok(identity);
        }
        let expiry = self.verify_chain(chain, now).map_err(refuse)?;
        let name = common_name(leaf).filter(|name| !name.is_empty());
        let identity = Identity::named(&name.unwrap_or_else(|| synod_base::hex(&sha256(leaf))));
        self.verified.insert(self.scope, leaf, identity.clone(), expiry);
        Ok(identity)
    }

    fn verify_chain(&self, chain: &[CertificateDer<'_>], now: u64) -> Result<u64, &'static str> {
        let mut reason = "the client certificate is not valid for this route";
        for authority in &self.authorities {
            match authority.verify(chain, now) {
                Ok(expiry) => return Ok(expiry),
                Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
                    ..
                })) => {
                    reason = "the client certificate has expired";
                }
                Err(_) => {}
            }
        }
        Err(reason)
    }
}
