//! Terminates TLS. Each handshake uses the certificates that are current at the time.

mod key_possession;

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, NoClientAuth, ResolvesServerCertUsingSni};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use self::key_possession::KeyPossessionVerifier;
use crate::GatewayCertificate;

/// The cheapest cipher suites on processors with AES instructions.
const PREFERRED_SUITES: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
];

#[derive(Default)]
pub(crate) struct TlsTerminator {
    certificates: ArcSwap<CertificateMap>,
    /// The settings without and with client certificates. Each has its own ticket keys, so that a
    /// client cannot resume a session in which it was not asked for a certificate.
    configs: [OnceLock<Result<ServerConfig, rustls::Error>>; 2],
}

/// The outcome of a TLS handshake.
pub(crate) struct TlsSession {
    /// The name that chose the certificate: the client's SNI, or else the address it connected to.
    pub(crate) server_name: String,
    /// The client's DER chain, leaf first. The client has the leaf's key, but the chain is not
    /// verified.
    pub(crate) client_certs: Vec<CertificateDer<'static>>,
    was_cert_requested: bool,
}

/// By exact host, or by `.suffix` for a wildcard.
type CertificateMap = HashMap<String, Arc<CertifiedKey>>;

impl TlsTerminator {
    /// Replaces the certificates. A host whose new pair is unusable keeps its old one.
    pub(crate) fn set_certificates(&self, certificates: &[GatewayCertificate]) {
        let previous = self.certificates.load();
        let entries = certificates.iter().filter_map(|certificate| {
            let name = certificate.host.trim_start_matches('*');
            let loaded = load(certificate).inspect_err(|error| {
                tracing::warn!(host = certificate.host, %error, "ignoring an unusable certificate");
            });
            Some((name.to_owned(), loaded.ok().or_else(|| previous.get(name).cloned())?))
        });
        self.certificates.store(Arc::new(entries.collect()));
    }

    /// Performs the handshake. A client that names a host without a certificate gets an alert.
    pub(crate) async fn accept(
        &self,
        socket: TcpStream,
        wants_client_cert: impl FnOnce(&str) -> bool,
    ) -> io::Result<(TlsStream<TcpStream>, TlsSession)> {
        let local = socket.local_addr()?.ip();
        let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let server_name = match (start.client_hello().server_name(), local) {
            (Some(name), _) => name.trim_end_matches('.').to_ascii_lowercase(),
            (None, IpAddr::V4(address)) => address.to_string(),
            (None, IpAddr::V6(address)) => format!("[{address}]"),
        };
        let was_cert_requested = wants_client_cert(&server_name);
        let shared = &self.configs[usize::from(was_cert_requested)];
        let shared = shared.get_or_init(|| server_config(was_cert_requested));
        let mut config = shared.clone().map_err(io::Error::other)?;
        if let Some(key) = find(&self.certificates.load(), &server_name) {
            config.cert_resolver = Arc::new(SingleCertAndKey::from(key.clone()));
        }
        let stream = start.into_stream(Arc::new(config)).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let client_certs = chain.to_vec();
        Ok((stream, TlsSession { server_name, client_certs, was_cert_requested }))
    }

    /// Returns whether a connection may carry requests for `host` (RFC 9110 §7.4).
    pub(crate) fn covers(&self, session: &TlsSession, host: &str, wants_client_cert: bool) -> bool {
        if host == session.server_name {
            return session.was_cert_requested || !wants_client_cert;
        }
        let certificates = self.certificates.load();
        let pair = find(&certificates, host).zip(find(&certificates, &session.server_name));
        !wants_client_cert && pair.is_some_and(|(wanted, shown)| wanted.cert == shown.cert)
    }
}

/// Returns the host's own certificate, or else that of the longest wildcard.
fn find<'a>(certificates: &'a CertificateMap, host: &str) -> Option<&'a Arc<CertifiedKey>> {
    let wildcard = || host.match_indices('.').find_map(|(dot, _)| certificates.get(&host[dot..]));
    certificates.get(host).or_else(wildcard)
}

fn load(certificate: &GatewayCertificate) -> Result<Arc<CertifiedKey>, Box<dyn Error>> {
    // The parser's errors quote their input, which may be a key.
    let chain = CertificateDer::pem_slice_iter(certificate.chain_pem.as_bytes());
    let chain = chain.collect::<Result<_, _>>().map_err(|_| "the chain is not valid PEM")?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key_pem.as_bytes());
    let key = key.map_err(|_| "the key is not valid PEM")?;
    Ok(Arc::new(CertifiedKey::from_der(chain, key, &provider())?))
}

/// Returns settings that lack only a certificate.
fn server_config(requests_client_cert: bool) -> Result<ServerConfig, rustls::Error> {
    let mut provider = provider();
    provider.cipher_suites.sort_by_key(|suite| !PREFERRED_SUITES.contains(&suite.suite()));
    let verifier: Arc<dyn ClientCertVerifier> = match requests_client_cert {
        true => Arc::new(KeyPossessionVerifier(provider.signature_verification_algorithms)),
        false => Arc::new(NoClientAuth),
    };
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
    config.ignore_client_order = true;
    config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
    config.ticketer = ring::Ticketer::new()?;
    Ok(config)
}

#[expect(deprecated, reason = "ring lacks post-quantum key exchange; the other provider is banned")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}
