//! Certificates of an operator, who names hosts in them and not members.

use std::path::Path;
use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};

use crate::{ClientAuth, ClientCertificate, Error, client_config, server_config};

/// What a member shows to the others where an operator makes the certificates, as is usual with etcd.
///
/// Whoever has a certificate of the authority is let in, and says itself which member it is. Whoever is
/// connected to must have one for the host that was meant.
#[derive(Clone, Debug)]
pub struct HostCredentials {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl HostCredentials {
    /// Reads PEM files: certificates, leaf first, their key, and the authorities to trust. New
    /// certificates are shown from the next handshake on.
    ///
    /// # Errors
    /// When a file can't be read or holds no key or certificate, or they do not fit.
    pub fn open(certificate: &Path, key: &Path, authorities: &Path) -> Result<Self, Error> {
        let authorities = std::fs::read(authorities)
            .map_err(|source| Error::File { path: authorities.into(), source })?;
        let server = server_config(certificate, key, ClientAuth::Required(&authorities), &[])?;
        let client =
            client_config(&authorities, Some(ClientCertificate { certificate, key }), &[])?;
        Ok(Self { server, client })
    }

    /// For those who connect to this member.
    #[must_use]
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    /// For connections to others.
    #[must_use]
    pub fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client)
    }
}
