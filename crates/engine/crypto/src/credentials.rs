//! A member's key and certificate.

pub(crate) mod member_tls;

use std::path::Path;

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use synod_sys::file::{Durability, replace};

use crate::pem::{parse_key, pem};
use crate::{Error, MemberIdentity};

const ERROR_SUBJECT: &str = "the member's certificate";

/// A member's private key before it has a certificate. It never leaves the member.
pub struct MemberKey(KeyPair);

impl MemberKey {
    /// Generates a key.
    ///
    /// # Errors
    /// Fails if the system's random number generator fails.
    pub fn create() -> Result<Self, Error> {
        KeyPair::generate().map(Self).map_err(Error::invalid("the member's key"))
    }

    /// Returns a certificate request (PKCS #10, DER) for
    /// [`ClusterCa::issue`](crate::ClusterCa::issue).
    ///
    /// # Errors
    /// Fails if signing fails.
    pub fn request(&self) -> Result<Vec<u8>, Error> {
        let request = CertificateParams::default().serialize_request(&self.0);
        Ok(request.map_err(Error::invalid("the member's key"))?.der().to_vec())
    }

    /// Combines the key with its certificate and the CA's certificate, in that order.
    ///
    /// # Errors
    /// Fails unless the chain consists of a member certificate for this key and a CA certificate.
    pub fn with_certificates(
        self,
        certificates: Vec<CertificateDer<'static>>,
    ) -> Result<MemberCredentials, Error> {
        MemberCredentials::new(self.0, certificates)
    }
}

impl std::fmt::Debug for MemberKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemberKey(***)")
    }
}

/// A member's private key, its certificate and the certificate of its cluster's CA.
pub struct MemberCredentials {
    identity: MemberIdentity,
    key: KeyPair,
    certificates: Vec<CertificateDer<'static>>,
}

impl MemberCredentials {
    fn new(key: KeyPair, certificates: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let [certificate, _authority] = &certificates[..] else {
            return Err(Error::invalid(ERROR_SUBJECT)(
                "it must be followed by exactly one CA certificate",
            ));
        };
        let identity = MemberIdentity::from_certificate(certificate)?;
        let credentials = Self { identity, key, certificates };
        // Building a TLS configuration checks that the key matches the certificate.
        member_tls::member_server_config(&credentials)?;
        Ok(credentials)
    }

    /// Loads a file written by [`save`](Self::save).
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let pem = std::fs::read_to_string(path)
            .map_err(|source| Error::File { path: path.into(), source })?;
        let key = parse_key(&pem, ERROR_SUBJECT)?;
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
        let certificates =
            certificates.collect::<Result<_, _>>().map_err(Error::invalid(ERROR_SUBJECT))?;
        Self::new(key, certificates)
    }

    /// Writes everything to one file that only this user can read.
    ///
    /// # Errors
    /// Fails if the file cannot be written. An existing file is then left intact.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        let certificates = self.certificates.iter().map(|der| pem("CERTIFICATE", der));
        let text = certificates.collect::<String>() + &self.key.serialize_pem();
        replace(path, text.as_bytes(), Durability::Durable)
            .map_err(|source| Error::File { path: path.into(), source })
    }

    #[must_use]
    pub fn identity(&self) -> MemberIdentity {
        self.identity
    }

    /// Returns the certificate of the authority that all members of the cluster trust.
    #[must_use]
    pub fn authority_certificate(&self) -> &CertificateDer<'static> {
        &self.certificates[1]
    }

    pub(crate) fn certificates(&self) -> Vec<CertificateDer<'static>> {
        self.certificates.clone()
    }

    pub(crate) fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.serialize_der().into())
    }
}

impl std::fmt::Debug for MemberCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("identity", &self.identity).finish_non_exhaustive()
    }
}
