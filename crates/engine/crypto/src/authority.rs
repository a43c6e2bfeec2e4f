//! The cluster's own certificate authority.

pub(crate) mod mesh_ca;
pub(crate) mod node_ca;

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use synod_base::{ClusterId, MemberId};
use synod_sys::file::{Durability, replace};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::pem::{parse_key, pem};
use crate::{Error, MemberCredentials, MemberIdentity, MemberKey, Sha256Digest, identity, sha256};

const ERROR_SUBJECT: &str = "the cluster's authority";

/// The lifetime of the CA and its certificates. Access is revoked through the membership, so a
/// short lifetime would only risk an outage at expiry.
const VALID_FOR: Duration = Duration::from_secs(20 * 365 * 86_400);

/// Certificates are backdated by this much, so that members with slow clocks accept them.
const CLOCK_SKEW: Duration = Duration::from_secs(86_400);

/// Signs the certificates of one cluster's members. Its holder can create any member identity.
pub struct ClusterCa {
    cluster: ClusterId,
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl ClusterCa {
    /// Creates the CA of a new cluster.
    ///
    /// # Errors
    /// Fails if the system's random number generator fails.
    pub fn create(cluster: ClusterId) -> Result<Self, Error> {
        let key = KeyPair::generate().map_err(Error::invalid(ERROR_SUBJECT))?;
        let mut params = certificate_params(
            &format!("Synod cluster {cluster}"),
            identity::cluster_uri(cluster),
        )?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let certificate = params.self_signed(&key).map_err(Error::invalid(ERROR_SUBJECT))?;
        let certificate = certificate.der().clone();
        Ok(Self { cluster, certificate, issuer: Issuer::new(params, key) })
    }

    /// Loads a file written by [`save`](Self::save).
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let pem = std::fs::read_to_string(path)
            .map_err(|source| Error::File { path: path.into(), source })?;
        Self::from_pem(&pem)
    }

    /// Parses the output of [`to_pem`](Self::to_pem).
    ///
    /// # Errors
    /// Fails if the text is invalid or the key does not match the certificate.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        let key = parse_key(pem, ERROR_SUBJECT)?;
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes())
            .map_err(Error::invalid(ERROR_SUBJECT))?;
        let uri = identity::certificate_uri(&certificate)?;
        let cluster = identity::parse_cluster_uri(&uri).ok_or_else(|| {
            Error::invalid(ERROR_SUBJECT)(format!("{uri} does not name a cluster"))
        })?;
        let (_, parsed) =
            X509Certificate::from_der(&certificate).map_err(Error::invalid(ERROR_SUBJECT))?;
        if *parsed.public_key().subject_public_key.data != *key.public_key_raw() {
            return Err(Error::invalid(ERROR_SUBJECT)("its key does not match its certificate"));
        }
        let issuer =
            Issuer::from_ca_cert_der(&certificate, key).map_err(Error::invalid(ERROR_SUBJECT))?;
        Ok(Self { cluster, certificate, issuer })
    }

    /// Writes certificate and key to one file that only this user can read.
    ///
    /// # Errors
    /// Fails if the file cannot be written. An existing file is then left intact.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        replace(path, self.to_pem().as_bytes(), Durability::Durable)
            .map_err(|source| Error::File { path: path.into(), source })
    }

    /// Returns the certificate and the private key as PEM. Keep the result secret.
    #[must_use]
    pub fn to_pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate) + &self.issuer.key().serialize_pem()
    }

    /// Returns the cluster that the CA was created for. Clusters restored from that one use the
    /// same CA.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the SHA-256 of the certificate, as carried by a [`JoinToken`](crate::JoinToken).
    #[must_use]
    pub fn digest(&self) -> Sha256Digest {
        sha256(&self.certificate)
    }

    /// Issues a certificate to `member` and returns it followed by the CA's certificate. Only the
    /// public key is taken from `request`, so the requester cannot choose its identity. `hosts` are
    /// the names and addresses under which other programs may reach the member over TLS.
    ///
    /// # Errors
    /// Fails if the request is malformed or not signed by its key, or a host name is invalid.
    pub fn issue(
        &self,
        member: MemberId,
        request: &[u8],
        hosts: &[String],
    ) -> Result<Vec<CertificateDer<'static>>, Error> {
        self.issue_to(MemberIdentity { cluster: self.cluster, member }, request, hosts)
    }

    /// Generates a key and a certificate for a local member.
    ///
    /// # Errors
    /// Fails if key generation fails or a host name is invalid.
    pub fn credentials(
        &self,
        identity: MemberIdentity,
        hosts: &[String],
    ) -> Result<MemberCredentials, Error> {
        let key = MemberKey::create()?;
        let certificates = self.issue_to(identity, &key.request()?, hosts)?;
        key.with_certificates(certificates)
    }

    /// Like [`issue`](Self::issue), but for any cluster id, since a restored cluster has a new one.
    ///
    /// # Errors
    /// See `issue`.
    pub fn issue_to(
        &self,
        identity: MemberIdentity,
        request: &[u8],
        hosts: &[String],
    ) -> Result<Vec<CertificateDer<'static>>, Error> {
        let request = CertificateSigningRequestDer::from(request);
        let request = CertificateSigningRequestParams::from_der(&request)
            .map_err(Error::invalid("the certificate request"))?;
        let mut params =
            certificate_params(&format!("Synod member {}", identity.member), identity.uri())?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        for host in hosts {
            params.subject_alt_names.push(subject_alt_name(host)?);
        }
        let certificate = params
            .signed_by(&request.public_key, &self.issuer)
            .map_err(Error::invalid("the certificate request"))?;
        Ok(vec![certificate.der().clone(), self.certificate.clone()])
    }
}

impl std::fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterCa").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

fn certificate_params(name: &str, uri: String) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::default();
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_SKEW).into();
    params.not_after = (now + VALID_FOR).into();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let uri = uri.try_into().map_err(Error::invalid("the identity"))?;
    params.subject_alt_names = vec![SanType::URI(uri)];
    Ok(params)
}

fn subject_alt_name(host: &str) -> Result<SanType, Error> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    rustls::pki_types::DnsName::try_from(host).map_err(Error::invalid("the host name"))?;
    host.try_into().map(SanType::DnsName).map_err(Error::invalid("the host name"))
}
