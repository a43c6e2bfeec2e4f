//! Client credentials for a cluster. Secrets stay in files, and only their paths are passed around
//! and stored.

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

/// The TLS and login settings for connecting to a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterAccess {
    /// The cluster's CA certificate (PEM). Without it, connections are unencrypted.
    pub cacert: Option<PathBuf>,
    /// A client certificate and its key.
    pub cert: Option<(PathBuf, PathBuf)>,
    /// The name of a user of the etcd API, and the file with the password.
    pub user: Option<(String, PathBuf)>,
}

impl ClusterAccess {
    /// Returns the TLS configuration with these ALPN protocols, or `None` without a CA certificate.
    pub fn tls(&self, protocols: &[&str]) -> Result<Option<Arc<ClientConfig>>> {
        let Some(cacert) = &self.cacert else { return Ok(None) };
        let client_certificate =
            self.cert.as_ref().map(|(certificate, key)| ClientCertificate { certificate, key });
        Ok(Some(synod_crypto::client_config(&read(cacert)?, client_certificate, protocols)?))
    }

    /// Returns the login for `members`, each `host:port`. Fails if the password would leave this
    /// machine unencrypted.
    pub fn user(&self, members: &[String]) -> Result<Option<EtcdCredentials>> {
        let Some((name, file)) = &self.user else { return Ok(None) };
        let remote = members.iter().find(|member| !is_loopback(member));
        if let (None, Some(member)) = (&self.cacert, remote) {
            let message = format!(
                "refusing to send the password of {name} to {member} unencrypted; specify the \
                 cluster's CA certificate with ?cacert=FILE after the store's address or with \
                 --source-cacert"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        Ok(Some(EtcdCredentials { name: name.clone(), password: read_password(file)? }))
    }

    pub(crate) fn connection_security(&self) -> ConnectionSecurity {
        match (&self.cacert, &self.user) {
            (Some(_), _) => ConnectionSecurity::Tls,
            (None, Some(_)) => ConnectionSecurity::PlaintextPassword,
            (None, None) => ConnectionSecurity::Plain,
        }
    }
}

/// Returns whether the URL's scheme implies TLS.
pub fn is_tls(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| scheme.ends_with('s'))
}

pub fn read_password(file: &Path) -> Result<String> {
    let password = String::from_utf8(read(file)?)
        .with_context(|| format!("{} is not valid UTF-8", file.display()))?;
    // Editors add a trailing newline.
    Ok(password.trim_end_matches(['\r', '\n']).to_owned())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

pub fn is_loopback_url(url: &str) -> bool {
    split_url(url).is_ok_and(|(host, _, _)| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access_with_password(directory: &Path) -> ClusterAccess {
        let file = directory.join("password");
        fs::write(&file, "secret\n").expect("written");
        ClusterAccess { user: Some(("me".into(), file)), ..ClusterAccess::default() }
    }

    #[test]
    fn remote_password_requires_tls() {
        let directory = tempfile::tempdir().expect("a directory");
        let access = access_with_password(directory.path());
        for remote in ["192.0.2.1:2379", "etcd.example:2379", "0.0.0.0:2379"] {
            let members = ["127.0.0.1:2379".into(), remote.into()];
            let error = access.user(&members).map(drop).expect_err(remote);
            let failure = error.downcast_ref::<Failure>().expect("a failure");
            assert_eq!(failure.kind, FailureKind::Usage);
            for part in [remote, "unencrypted", "?cacert=FILE", "--source-cacert"] {
                assert!(failure.message.contains(part), "{error}");
            }
        }
    }

    #[test]
    fn allows_password_on_loopback_or_with_tls() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut access = access_with_password(directory.path());
        for (member, cacert) in [("127.0.0.1:2379", None), ("etcd.example:2379", Some("ca.pem"))] {
            access.cacert = cacert.map(PathBuf::from);
            let login = access.user(&[member.into()]).expect(member).expect("a login");
            assert_eq!(login.password, "secret");
        }
    }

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
