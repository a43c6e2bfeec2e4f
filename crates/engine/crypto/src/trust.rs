//! Verifies that a server is a member or node of the expected cluster.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::{MemberIdentity, Sha256Digest, sha256};

/// A name in the certificate of every server.
pub(crate) const SERVER_NAME: &str = "server.synod";

/// The CA that must have issued a server's certificate.
#[derive(Clone, Debug)]
pub enum ClusterTrust {
    /// The CA with this certificate.
    Authority(CertificateDer<'static>),
    /// The CA in the server's chain that has this digest, which comes from a join token.
    Digest(Sha256Digest),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ExpectedPeer {
    /// Any member of the store.
    Member,
    /// The node that the connection names.
    Named,
    /// Any node that is a server.
    Server,
}

/// Verifies a peer by the identity in its certificate. Host names are ignored: peers move, and
/// an address proves no more than the identity.
#[derive(Debug)]
pub(crate) struct ClusterVerifier {
    pub(crate) trust: ClusterTrust,
    pub(crate) peer: ExpectedPeer,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl ClusterVerifier {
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

impl ServerCertVerifier for ClusterVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority(intermediates)?.clone().into_owned())?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms)?;
        match self.peer {
            ExpectedPeer::Member => {
                MemberIdentity::from_certificate(end_entity)
                    .map_err(|_| CertificateError::ApplicationVerificationFailure)?;
            }
            ExpectedPeer::Named => verify_server_name(&parsed, server_name)?,
            ExpectedPeer::Server => {
                verify_server_name(&parsed, &SERVER_NAME.try_into().expect("a valid DNS name"))?;
            }
        }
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
