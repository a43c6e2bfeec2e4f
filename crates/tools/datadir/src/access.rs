//! What a cluster asks of those who connect. Everything secret stays in files, of which only the names are
//! passed on and kept.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use synod_crypto::ClientCertificate;
use synod_dial::{ConnectionSecurity, is_loopback};
use synod_etcd_store::EtcdCredentials;
use synod_member::split_url;
use synod_operation::{Failure, FailureKind};
use tokio_rustls::rustls::ClientConfig;

/// What connections to a cluster begin with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterAccess {
    /// The authority of the cluster's certificates (PEM). Without one, nothing is encrypted.
    pub cacert: Option<PathBuf>,
    /// A certificate for those who ask for one, and its key.
    pub cert: Option<(PathBuf, PathBuf)>,
    /// The name of a user of the etcd API, and the file with the password.
    pub user: Option<(String, PathBuf)>,
}

impl ClusterAccess {
    /// How to encrypt what speaks one of these protocols.
    pub fn tls(&self, protocols: &[&str]) -> Result<Option<Arc<ClientConfig>>> {
        let Some(cacert) = &self.cacert else { return Ok(None) };
        let own =
            self.cert.as_ref().map(|(certificate, key)| ClientCertificate { certificate, key });
        Ok(Some(synod_crypto::client_config(&read(cacert)?, own, protocols)?))
    }

    /// In whose name to call these members, each `host:port`. Whoever listened on the way could do so, too,
    /// if nothing were encrypted.
    pub fn user(&self, members: &[String]) -> Result<Option<EtcdCredentials>> {
        let Some((name, file)) = &self.user else { return Ok(None) };
        let remote = members.iter().find(|member| !is_loopback(member));
        if let (None, Some(member)) = (&self.cacert, remote) {
            let message = format!(
                "the password of {name} would go to {member} in clear, and was not sent; name the \
                 authority of the cluster's certificates, with ?cacert=FILE behind a store's address or \
                 with --source-cacert"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        Ok(Some(EtcdCredentials { name: name.clone(), password: read_password(file)? }))
    }

    pub(crate) fn protection(&self) -> ConnectionSecurity {
        match (&self.cacert, &self.user) {
            (Some(_), _) => ConnectionSecurity::Tls,
            (None, Some(_)) => ConnectionSecurity::PlaintextPassword,
            (None, None) => ConnectionSecurity::Plain,
        }
    }
}

/// Whether a URL's scheme says that connections are encrypted.
pub fn is_tls(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| scheme.ends_with('s'))
}

/// The password in a file.
pub fn read_password(file: &Path) -> Result<String> {
    let password = String::from_utf8(read(file)?)
        .with_context(|| format!("{} holds no text", file.display()))?;
    // Editors end a file with a line's end.
    Ok(password.trim_end_matches(['\r', '\n']).to_owned())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Whether only its own machine reaches `url`.
pub fn is_loopback_url(url: &str) -> bool {
    split_url(url).is_ok_and(|(host, _, _)| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_loopback_addresses() {
        for member in ["127.0.0.1:1", "127.1.2.3:1", "[::1]:1", "localhost:1"] {
            assert!(is_loopback(member), "{member}");
        }
        for member in ["10.0.0.1:1", "[fe80::1]:1", "localhost.example:1", "127.0.0.1.example:1"] {
            assert!(!is_loopback(member), "{member}");
        }
    }
}
