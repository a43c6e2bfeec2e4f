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

/// Which clients a server accepts.
#[derive(Clone, Copy, Debug)]
pub enum ClientAuth<'a> {
    /// Everyone: no certificate is asked for.
    Disabled,
    /// Those with a certificate of one of these authorities (PEM).
    Required(&'a [u8]),
    /// Those, and clients without any certificate.
    Optional(&'a [u8]),
}

/// For a front that speaks TLS with a certificate of the operator's own, in files (PEM, leaf first). New
/// files are shown from the next handshake on. `protocols` are those offered by ALPN, the preferred one
/// first.
///
/// # Errors
/// When a file can't be read or holds no key or certificate, or they do not fit.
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
        let roots = Arc::new(roots(parse_certificates(authorities)?)?);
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

/// Files with what a client shows to a server that asks for it (PEM, leaf first).
#[derive(Clone, Copy, Debug)]
pub struct ClientCertificate<'a> {
    pub certificate: &'a Path,
    pub key: &'a Path,
}

/// For connections to servers known by name, under one of the given authorities (PEM).
///
/// # Errors
/// When the PEM text holds no certificate, or the client's own can't be used.
pub fn client_config(
    authorities: &[u8],
    own: Option<ClientCertificate<'_>>,
    protocols: &[&str],
) -> Result<Arc<ClientConfig>, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(Error::invalid(ERROR_SUBJECT))?
        .with_root_certificates(roots(parse_certificates(authorities)?)?);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some(ClientCertificate { certificate, key }) => {
            let files = CertificateFiles::open(certificate, key)?;
            builder.with_client_cert_resolver(Arc::new(files))
        }
    };
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(Arc::new(config))
}

pub(crate) fn roots(
    certificates: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate).map_err(Error::invalid("the authority's certificate"))?;
    }
    Ok(roots)
}
