//! The keys of nodes, and TLS between them.
//!
//! A certificate names a node's id and no address, so a node may move. The caller checks the id
//! against the list of nodes, which is how a certificate is revoked.

use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair};
use rustls::client::WantsClientCert;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig};

use crate::pem::{parse_certificates, parse_key};
use crate::provider::provider;
use crate::tls::root_store;
use crate::trust::{ClusterVerifier, ExpectedPeer};
use crate::{ClusterTrust, Error, Sha256Digest, sha256};

const ERROR_SUBJECT: &str = "the node's certificate";

/// The holder of a node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodePurpose {
    /// A server's daemon.
    Server,
    /// A data plane. It may face the internet, so no API accepts its certificate.
    Tunnel,
    /// A worker's daemon.
    Worker,
}

impl NodePurpose {
    /// Returns the certificate's common name, which is also the name that a client asks for.
    #[must_use]
    pub fn tls_name(self, id: &str) -> String {
        match self {
            Self::Server => format!("{id}.server.synod"),
            Self::Tunnel => format!("{id}.tunnel.synod"),
            Self::Worker => format!("{id}.worker.synod"),
        }
    }

    /// Splits a common name into the purpose and the node's id.
    #[must_use]
    pub fn parse(tls_name: &str) -> Option<(Self, &str)> {
        match tls_name.split_once('.')? {
            (id, "server.synod") => Some((Self::Server, id)),
            (id, "tunnel.synod") => Some((Self::Tunnel, id)),
            (id, "worker.synod") => Some((Self::Worker, id)),
            _ => None,
        }
    }
}

/// A private key that has no certificate yet.
pub struct NodeKey(KeyPair);

impl NodeKey {
    pub fn create() -> Result<Self, Error> {
        KeyPair::generate().map(Self).map_err(Error::invalid(ERROR_SUBJECT))
    }

    /// Returns a certificate request as PEM, for [`NodeCa::issue`](crate::NodeCa::issue).
    pub fn request(&self) -> Result<String, Error> {
        let request = CertificateParams::default().serialize_request(&self.0);
        request.and_then(|request| request.pem()).map_err(Error::invalid(ERROR_SUBJECT))
    }

    /// Returns the private key. Keep the result secret.
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }

    pub fn with_chain(&self, chain: &str) -> Result<NodeCredentials, Error> {
        NodeCredentials::from_pem(format!("{chain}{}", self.0.serialize_pem()))
    }
}

/// A node's key and certificate, and the certificate of the nodes' CA.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeCredentials {
    pem: String,
    chain: [CertificateDer<'static>; 2],
    key: Vec<u8>,
}

impl NodeCredentials {
    pub fn from_pem(pem: String) -> Result<Self, Error> {
        let chain = parse_certificates(pem.as_bytes())?.try_into().map_err(|_| {
            Error::invalid(ERROR_SUBJECT)("it must be followed by exactly one CA certificate")
        })?;
        let key = parse_key(&pem, ERROR_SUBJECT)?.serialize_der();
        Ok(Self { pem, chain, key })
    }

    /// Returns the chain and the private key.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    #[must_use]
    pub fn ca_digest(&self) -> Sha256Digest {
        sha256(&self.chain[1])
    }

    /// Returns a listener's configuration. Client certificates are verified but optional, so the
    /// caller must check whether one was presented.
    pub fn listener_config(&self) -> Result<Arc<ServerConfig>, Error> {
        let roots = Arc::new(root_store([self.chain[1].clone()])?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
            .allow_unauthenticated()
            .build()
            .map_err(Error::invalid(ERROR_SUBJECT))?;
        ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(Error::invalid(ERROR_SUBJECT))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(self.chain.to_vec(), self.key())
            .map(Arc::new)
            .map_err(Error::invalid(ERROR_SUBJECT))
    }

    /// Returns a client configuration that accepts only the node whose
    /// [`tls_name`](NodePurpose::tls_name) the connection asks for.
    pub fn node_client_config(&self) -> Result<Arc<ClientConfig>, Error> {
        self.client_config(ExpectedPeer::Named)
    }

    /// Returns a client configuration that accepts any server, under any host name.
    pub fn server_client_config(&self) -> Result<Arc<ClientConfig>, Error> {
        self.client_config(ExpectedPeer::Server)
    }

    fn client_config(&self, peer: ExpectedPeer) -> Result<Arc<ClientConfig>, Error> {
        client_builder(ClusterTrust::Authority(self.chain[1].clone()), peer)?
            .with_client_auth_cert(self.chain.to_vec(), self.key())
            .map(Arc::new)
            .map_err(Error::invalid(ERROR_SUBJECT))
    }

    fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.clone().into())
    }
}

impl std::fmt::Debug for NodeCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeCredentials(***)")
    }
}

/// Returns the configuration of a client without a certificate. It accepts any server of the CA
/// that a token pins, under any host name.
pub fn pinned_client_config(ca_digest: Sha256Digest) -> Result<Arc<ClientConfig>, Error> {
    let builder = client_builder(ClusterTrust::Digest(ca_digest), ExpectedPeer::Server)?;
    Ok(Arc::new(builder.with_no_client_auth()))
}

fn client_builder(
    trust: ClusterTrust,
    peer: ExpectedPeer,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let verifier = Arc::new(ClusterVerifier { trust, peer, provider: provider() });
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(Error::invalid(ERROR_SUBJECT))?
        .dangerous()
        .with_custom_certificate_verifier(verifier))
}
