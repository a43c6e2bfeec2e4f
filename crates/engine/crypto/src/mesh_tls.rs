//! Mutual TLS between two identities of the mesh.
//!
//! A certificate has two names. Its URI is the SPIFFE ID, which is the same on every node. Its DNS
//! name also contains the node's id, so that a client can require one identity on one node.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::identity::certificate_uri;
use crate::pem::parse_certificates;
use crate::provider::provider;
use crate::tls::root_store;
use crate::{Error, sha256};

const ERROR_SUBJECT: &str = "the mesh certificate";
const NAME_SUFFIX: &str = ".mesh.synod";

/// The TLS configurations of one identity on one node.
#[derive(Clone, Debug)]
pub struct MeshTls {
    /// Verifies the server against the roots and the requested [`mesh_tls_name`].
    pub client: Arc<ClientConfig>,
    /// Requires a client certificate under the roots.
    pub server: Arc<ServerConfig>,
}

impl MeshTls {
    /// `identity_pem` holds the certificate and its key. Sessions are never resumed, so every
    /// handshake checks the peer's certificate.
    pub fn new(roots_pem: &str, identity_pem: &str) -> Result<Self, Error> {
        let roots = Arc::new(root_store(parse_certificates(roots_pem.as_bytes())?)?);
        let chain = parse_certificates(identity_pem.as_bytes())?;
        let key = PrivateKeyDer::from_pem_slice(identity_pem.as_bytes())
            .map_err(Error::invalid(ERROR_SUBJECT))?;
        let provider = provider();
        let identity =
            CertifiedKey::from_der(chain, key, &provider).map_err(Error::invalid(ERROR_SUBJECT))?;
        let identity = Arc::new(SingleCertAndKey::from(identity));

        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(Error::invalid(ERROR_SUBJECT))?
            .with_root_certificates(roots.clone())
            .with_client_cert_resolver(identity.clone());
        client.resumption = Resumption::disabled();

        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(Error::invalid(ERROR_SUBJECT))?;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(Error::invalid(ERROR_SUBJECT))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(identity);
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }
}

/// The holder of a mesh certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshPeer {
    pub node_id: String,
    /// The path of the SPIFFE ID, such as `/app/shop/service/order`.
    pub spiffe_path: String,
}

/// Returns the DNS name of an identity on a node, such as `order.service.shop.ID.mesh.synod`.
/// Different arguments give different names.
#[must_use]
pub fn mesh_tls_name(node_id: &str, spiffe_path: &str) -> String {
    let identity = match *spiffe_path.split('/').collect::<Vec<_>>() {
        ["", "app", app, kind, name] => [name, kind, app].map(dns_label).join("."),
        _ => dns_label(spiffe_path),
    };
    format!("{identity}.{}{NAME_SUFFIX}", dns_label(node_id))
}

/// Returns `text` if it is a lowercase DNS label, and else its hash. Only a hash contains `_`.
fn dns_label(text: &str) -> String {
    let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let has_inner_hyphens = !text.starts_with('-') && !text.ends_with('-');
    if (1..=63).contains(&text.len()) && text.bytes().all(is_plain) && has_inner_hyphens {
        return text.to_owned();
    }
    format!("h_{}", hex(&sha256(text.as_bytes())[..24]))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the holder of a certificate, which a handshake must have verified. Returns `None` unless
/// it has one SPIFFE ID and the matching DNS name.
#[must_use]
pub fn mesh_peer(certificate: &CertificateDer<'_>) -> Option<MeshPeer> {
    let uri = certificate_uri(certificate).ok()?;
    let uri = uri.strip_prefix("spiffe://")?;
    let spiffe_path = &uri[uri.find('/')?..];
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let names = &parsed.subject_alternative_name().ok()??.value.general_names;
    let tls_name = names.iter().find_map(|name| match name {
        GeneralName::DNSName(name) => Some(*name),
        _ => None,
    })?;
    let (_, node_id) = tls_name.strip_suffix(NAME_SUFFIX)?.rsplit_once('.')?;
    (mesh_tls_name(node_id, spiffe_path) == tls_name)
        .then(|| MeshPeer { node_id: node_id.to_owned(), spiffe_path: spiffe_path.to_owned() })
}
