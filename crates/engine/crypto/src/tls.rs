//! TLS configurations from certificate files.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::Error;
use crate::certificate_files::CertificateFiles;
use crate::pem::certificates_in;
use crate::provider::provider;

pub(crate) const WHAT: &str = "the TLS configuration";

/// Which clients a server accepts.
#[derive(Clone, Copy, Debug)]
pub enum Clients<'a> {
    /// Everyone: no certificate is asked for.
    Any,
    /// Those with a certificate of one of these authorities (PEM).
    Of(&'a [u8]),
    /// Those, and clients without any certificate.
    OfOrWithout(&'a [u8]),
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
    clients: Clients<'_>,
    protocols: &[&str],
) -> Result<Arc<ServerConfig>, Error> {
    let provider = provider();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(Error::invalid(WHAT))?;
    let verifier = |authorities, is_optional| {
        let roots = Arc::new(roots(certificates_in(authorities)?)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        let verifier = if is_optional { verifier.allow_unauthenticated() } else { verifier };
        verifier.build().map_err(Error::invalid(WHAT))
    };
    let builder = match clients {
        Clients::Any => builder.with_no_client_auth(),
        Clients::Of(roots) => builder.with_client_cert_verifier(verifier(roots, false)?),
        Clients::OfOrWithout(roots) => builder.with_client_cert_verifier(verifier(roots, true)?),
    };
    let mut config =
        builder.with_cert_resolver(Arc::new(CertificateFiles::open(certificate, key)?));
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(Arc::new(config))
}

/// Files with what a client shows to a server that asks for it (PEM, leaf first).
#[derive(Clone, Copy, Debug)]
pub struct OwnCertificate<'a> {
    pub certificate: &'a Path,
    pub key: &'a Path,
}

/// For connections to servers known by name, under one of the given authorities (PEM).
///
/// # Errors
/// When the PEM text holds no certificate, or the client's own can't be used.
pub fn client_config(
    authorities: &[u8],
    own: Option<OwnCertificate<'_>>,
    protocols: &[&str],
) -> Result<Arc<ClientConfig>, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(Error::invalid(WHAT))?
        .with_root_certificates(roots(certificates_in(authorities)?)?);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some(OwnCertificate { certificate, key }) => {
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
