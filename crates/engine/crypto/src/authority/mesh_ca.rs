//! The certificate authority of the service mesh.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use synod_base::ClusterId;

use super::{CLOCK_SKEW, ClusterCa, certificate_params, subject_alt_name};
use crate::mesh_tls::hex;
use crate::pem::pem;
use crate::validity::expiry;
use crate::{Error, MeshPeer, identity, mesh_tls_name, sha256};

const ERROR_SUBJECT: &str = "the mesh's authority";

/// Signs X.509-SVIDs. Unlike the nodes' CA, no token pins it, so it can be replaced.
#[derive(Debug)]
pub struct MeshCa(ClusterCa);

impl MeshCa {
    /// The lifetime of an issued certificate.
    pub const LEAF_LIFETIME: Duration = Duration::from_secs(7 * 86_400);

    /// Creates a root for the trust domain of `cluster`.
    pub fn create(cluster: ClusterId) -> Result<Self, Error> {
        let key = KeyPair::generate().map_err(Error::invalid(ERROR_SUBJECT))?;
        // Two roots are trusted during a rotation, and verifiers look a root up by its subject.
        let name = format!("Synod mesh {}", hex(&sha256(key.public_key_raw())[..8]));
        let mut params = certificate_params(&name, identity::cluster_uri(cluster))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&key).map_err(Error::invalid(ERROR_SUBJECT))?;
        let certificate = certificate.der().clone();
        Ok(Self(ClusterCa { cluster, certificate, issuer: Issuer::new(params, key) }))
    }

    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        ClusterCa::from_pem(pem).map(Self)
    }

    /// Returns the certificate and the private key.
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.to_pem()
    }

    #[must_use]
    pub fn certificate_pem(&self) -> String {
        pem("CERTIFICATE", &self.0.certificate)
    }

    /// Returns the first 16 hex digits of the certificate's SHA-256.
    #[must_use]
    pub fn id(&self) -> String {
        hex(&self.0.digest()[..8])
    }

    /// Returns the cluster that names the trust domain. A restored cluster keeps the domain.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }

    /// Returns the root's expiry in seconds since the Unix epoch.
    pub fn expiry(&self) -> Result<u64, Error> {
        expiry(&self.0.certificate)
    }

    /// Certifies the key of `request` as `peer`, and returns the certificate as PEM. Nothing else
    /// is taken from the request.
    pub fn issue(&self, peer: &MeshPeer, request: &str, now: SystemTime) -> Result<String, Error> {
        let invalid = || Error::invalid("the certificate request");
        let request = CertificateSigningRequestParams::from_pem(request).map_err(invalid())?;
        let uri = identity::cluster_uri(self.0.cluster) + &peer.spiffe_path;
        let mut params = certificate_params("Synod mesh identity", uri)?;
        params.not_before = (now - CLOCK_SKEW).into();
        params.not_after = (now + Self::LEAF_LIFETIME).into();
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let tls_name = mesh_tls_name(&peer.node_id, &peer.spiffe_path);
        params.subject_alt_names.push(subject_alt_name(&tls_name)?);
        let leaf = params.signed_by(&request.public_key, &self.0.issuer).map_err(invalid())?;
        Ok(pem("CERTIFICATE", leaf.der()))
    }
}
