//! Operator-supplied certificates, which name hosts instead of members.

use std::path::Path;
use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};

use crate::{ClientAuth, ClientCertificate, Error, client_config, server_config};

/// TLS configurations for peer connections with operator-supplied certificates, as is usual with
/// etcd.
///
/// Any client with a certificate from the CA is accepted and declares its own member id. A server's
/// certificate must match the dialed host.
#[derive(Clone, Debug)]
pub struct HostCredentials {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl HostCredentials {
    /// Loads PEM files: the certificate chain (leaf first), its key, and the trusted CAs. Renewed
    /// certificates apply to later handshakes.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or the key does not match the certificate.
    pub fn open(certificate: &Path, key: &Path, authorities: &Path) -> Result<Self, Error> {
        let authorities = std::fs::read(authorities)
            .map_err(|source| Error::File { path: authorities.into(), source })?;
        let server = server_config(certificate, key, ClientAuth::Required(&authorities), &[])?;
        let client =
            client_config(&authorities, Some(ClientCertificate { certificate, key }), &[])?;
        Ok(Self { server, client })
    }

    /// Returns the configuration for incoming connections.
    #[must_use]
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    /// Returns the configuration for outgoing connections.
    #[must_use]
    pub fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client)
    }
}
