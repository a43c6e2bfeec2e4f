//! Which server is a member of the right cluster.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::{MemberIdentity, Sha256Digest, sha256};

/// Whom a client takes for a member of its cluster.
#[derive(Clone, Debug)]
pub enum ClusterTrust {
    /// Whoever has a member's certificate of this authority.
    Authority(CertificateDer<'static>),
    /// The same, of an authority that shows itself and has this digest: what a join token says.
    Digest(Sha256Digest),
}

/// Members are known by the identity in their certificate. Host names are not looked at: members
/// move, and an address proves nothing that the identity does not.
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
