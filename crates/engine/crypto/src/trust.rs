//! Verifies that a server is a member of the expected cluster.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::{MemberIdentity, Sha256Digest, sha256};

/// The CA that must have issued a server's member certificate.
#[derive(Clone, Debug)]
pub enum ClusterTrust {
    /// The CA with this certificate.
    Authority(CertificateDer<'static>),
    /// The CA in the server's chain that has this digest, which comes from a join token.
    Digest(Sha256Digest),
}

/// Verifies a member by the identity in its certificate. Host names are ignored: members move, and
/// an address proves no more than the identity.
#[derive(Debug)]
pub(crate) struct MemberVerifier {
    pub(crate) trust: ClusterTrust,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl MemberVerifier {
    fn authority<'a>(
        &'a self,
        presented: &'a [CertificateDer<'a>],
    ) -> Result<&'a CertificateDer<'a>, rustls::Error> {
        match &self.trust {
            ClusterTrust::Authority(authority) => Ok(authority),
            ClusterTrust::Digest(digest) => presented
                .iter()
                .find(|certificate| sha256(certificate) == *digest)
                .ok_or_else(|| CertificateError::UnknownIssuer.into()),
        }
    }
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority(intermediates)?.clone().into_owned())?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms)?;
        MemberIdentity::from_certificate(end_entity)
            .map_err(|_| CertificateError::ApplicationVerificationFailure)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
