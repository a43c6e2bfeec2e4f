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
    /// A new key.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn create() -> Result<Self, Error> {
        KeyPair::generate().map(Self).map_err(Error::invalid("the member's key"))
    }

    /// A certificate request (PKCS #10, DER) for [`ClusterCa::issue`](crate::ClusterCa::issue).
    ///
    /// # Errors
    /// When the key can't sign.
    pub fn request(&self) -> Result<Vec<u8>, Error> {
        let request = CertificateParams::default().serialize_request(&self.0);
        Ok(request.map_err(Error::invalid("the member's key"))?.der().to_vec())
    }

    /// Joins the key with the certificate that was issued for it and the authority's, in this order.
    ///
    /// # Errors
    /// When they are not a member's certificate for this key and that of its authority.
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

/// What a member proves itself with: its key, its certificate and its cluster's authority.
pub struct MemberCredentials {
    identity: MemberIdentity,
    key: KeyPair,
    certificates: Vec<CertificateDer<'static>>,
}

impl MemberCredentials {
    fn new(key: KeyPair, certificates: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let [certificate, _authority] = &certificates[..] else {
            return Err(Error::invalid(ERROR_SUBJECT)(
                "it does not come with its authority's and no other",
            ));
        };
        let identity = MemberIdentity::from_certificate(certificate)?;
        let credentials = Self { identity, key, certificates };
        // The one check of key against certificate is that of whoever signs with them.
        member_tls::member_server(&credentials)?;
        Ok(credentials)
    }

    /// Reads what [`save`](Self::save) wrote.
    ///
    /// # Errors
    /// When the file can't be read or holds something else.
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
    /// When the file can't be written; an older one stays then.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        let certificates = self.certificates.iter().map(|der| pem("CERTIFICATE", der));
        let text = certificates.collect::<String>() + &self.key.serialize_pem();
        replace(path, text.as_bytes(), Durability::Durable)
            .map_err(|source| Error::File { path: path.into(), source })
    }

    /// Whom they speak for.
    #[must_use]
    pub fn identity(&self) -> MemberIdentity {
        self.identity
    }

    /// The certificate of the authority that all members of the cluster trust.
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
