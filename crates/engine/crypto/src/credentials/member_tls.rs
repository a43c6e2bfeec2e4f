//! TLS configurations for connections between members.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::provider::provider;
use crate::tls::{ERROR_SUBJECT, root_store};
use crate::trust::{ClusterVerifier, ExpectedPeer};
use crate::{ClusterTrust, Error, MemberCredentials};

/// Returns the server configuration for the peer port. Client certificates are verified but
/// optional, since a joining member has none. The caller must check whether one was presented.
///
/// # Errors
/// Fails if the key does not match the certificate.
pub fn member_server_config(credentials: &MemberCredentials) -> Result<Arc<ServerConfig>, Error> {
    let provider = provider();
    let roots = Arc::new(root_store([credentials.authority_certificate().clone()])?);
    let client_verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(Error::invalid(ERROR_SUBJECT))?;
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(Error::invalid(ERROR_SUBJECT))?
        .with_client_cert_verifier(client_verifier)
        .with_single_cert(credentials.certificates(), credentials.key())
        .map_err(Error::invalid(ERROR_SUBJECT))?;
    Ok(Arc::new(config))
}

/// Returns the client configuration for connections to members. Without credentials, only join
/// requests are served.
///
/// # Errors
/// Fails if the key does not match the certificate.
pub fn member_client_config(
    trust: ClusterTrust,
    credentials: Option<&MemberCredentials>,
) -> Result<Arc<ClientConfig>, Error> {
    let provider = provider();
    let verifier =
        Arc::new(ClusterVerifier { trust, peer: ExpectedPeer::Member, provider: provider.clone() });
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(Error::invalid(ERROR_SUBJECT))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match credentials {
        None => builder.with_no_client_auth(),
        Some(credentials) => builder
            .with_client_auth_cert(credentials.certificates(), credentials.key())
            .map_err(Error::invalid(ERROR_SUBJECT))?,
    };
    // All members use the same server name, and a session must not be resumed with another member.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
