//! The certificate authority of a cluster's nodes.

use rcgen::{CertificateSigningRequestParams, ExtendedKeyUsagePurpose, KeyUsagePurpose};
use synod_base::ClusterId;

use super::{ClusterCa, certificate_params, subject_alt_name};
use crate::node_tls::NodePurpose;
use crate::pem::pem;
use crate::trust::SERVER_NAME;
use crate::{Error, Sha256Digest, identity};

/// Signs the certificates of nodes. It is not the members' CA, because listeners that trust that one
/// grant full access to the store.
#[derive(Debug)]
pub struct NodeCa(ClusterCa);

impl NodeCa {
    pub fn create(cluster: ClusterId) -> Result<Self, Error> {
        ClusterCa::create(cluster).map(Self)
    }

    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        ClusterCa::from_pem(pem).map(Self)
    }

    /// Returns the certificate and the private key.
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.to_pem()
    }

    /// Returns the digest by which tokens pin this CA.
    #[must_use]
    pub fn digest(&self) -> Sha256Digest {
        self.0.digest()
    }

    /// Certifies the key of `request`, and returns the chain as PEM. Nothing else is taken from the
    /// request.
    pub fn issue(
        &self,
        name: &str,
        id: &str,
        purpose: NodePurpose,
        request: &str,
    ) -> Result<String, Error> {
        let invalid = || Error::invalid("the certificate request");
        let request = CertificateSigningRequestParams::from_pem(request).map_err(invalid())?;
        let uri = format!("{}/node/{name}", identity::cluster_uri(self.0.cluster));
        let tls_name = purpose.tls_name(id);
        let mut params = certificate_params(&tls_name, uri)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.subject_alt_names.push(subject_alt_name(&tls_name)?);
        if purpose == NodePurpose::Server {
            params.subject_alt_names.push(subject_alt_name(SERVER_NAME)?);
        }
        let leaf = params.signed_by(&request.public_key, &self.0.issuer).map_err(invalid())?;
        Ok(pem("CERTIFICATE", leaf.der()) + &pem("CERTIFICATE", &self.0.certificate))
    }
}
