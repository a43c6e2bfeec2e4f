//! TLS configurations from certificate files.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::Error;
use crate::certificate_files::CertificateFiles;
use crate::pem::parse_certificates;
use crate::provider::provider;

pub(crate) const ERROR_SUBJECT: &str = "the TLS configuration";

/// A server's policy for client certificates.
#[derive(Clone, Copy, Debug)]
pub enum ClientAuth<'a> {
    /// No client certificate is requested.
    Disabled,
    /// Clients must present a certificate from one of these CAs (PEM).
    Required(&'a [u8]),
    /// Like `Required`, but clients without a certificate are accepted too.
    Optional(&'a [u8]),
}

/// Returns a server configuration for an operator's certificate files (PEM, leaf first). Renewed
/// files apply to later handshakes. `protocols` lists the ALPN protocols in order of preference.
///
/// # Errors
/// Fails if a file is unreadable or invalid, or the key does not match the certificate.
pub fn server_config(
    certificate: &Path,
    key: &Path,
    client_auth: ClientAuth<'_>,
    protocols: &[&str],
) -> Result<Arc<ServerConfig>, Error> {
    let provider = provider();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(Error::invalid(ERROR_SUBJECT))?;
    let verifier = |authorities, is_optional| {
        let roots = Arc::new(root_store(parse_certificates(authorities)?)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        let verifier = if is_optional { verifier.allow_unauthenticated() } else { verifier };
        verifier.build().map_err(Error::invalid(ERROR_SUBJECT))
    };
    let builder = match client_auth {
        ClientAuth::Disabled => builder.with_no_client_auth(),
        ClientAuth::Required(roots) => builder.with_client_cert_verifier(verifier(roots, false)?),
        ClientAuth::Optional(roots) => builder.with_client_cert_verifier(verifier(roots, true)?),
    };
    let mut config =
        builder.with_cert_resolver(Arc::new(CertificateFiles::open(certificate, key)?));
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(Arc::new(config))
}

/// The paths of a client's certificate chain (PEM, leaf first) and key.
#[derive(Clone, Copy, Debug)]
pub struct ClientCertificate<'a> {
    pub certificate: &'a Path,
    pub key: &'a Path,
}

/// Returns a client configuration that verifies server names against the given CAs (PEM).
///
/// # Errors
/// Fails if `authorities` contains no certificate, or the client certificate is invalid.
pub fn client_config(
    authorities: &[u8],
    client_certificate: Option<ClientCertificate<'_>>,
    protocols: &[&str],
) -> Result<Arc<ClientConfig>, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(Error::invalid(ERROR_SUBJECT))?
        .with_root_certificates(root_store(parse_certificates(authorities)?)?);
    let mut config = match client_certificate {
        None => builder.with_no_client_auth(),
        Some(ClientCertificate { certificate, key }) => {
            let files = CertificateFiles::open(certificate, key)?;
            builder.with_client_cert_resolver(Arc::new(files))
        }
    };
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(Arc::new(config))
}

pub(crate) fn root_store(
    certificates: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate).map_err(Error::invalid("the authority's certificate"))?;
    }
    Ok(roots)
}
