//! Selects the member that a command contacts, and the TLS settings and credentials.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::{env, fmt};

use anyhow::Result;
use clap::Args;
use synod_cli_session::CliSession;
use synod_client::{AdminClient, MemberCandidate};
use synod_datadir::access::{self, ClusterAccess, is_tls};
use synod_datadir::credentials::{credentials_file, member_tls_config};
use synod_datadir::{DataDir, LocalCluster, StoreChoice, StoreMembers};
use synod_dial::{AddressBook, ConnectionSecurity, DialTarget, is_loopback};
use synod_enroll::ServerMember;
use synod_etcd_store::EtcdCredentials;
use synod_member::host_and_port;
use synod_operation::{Failure, FailureKind};
use tokio_rustls::rustls::ClientConfig;

/// The member that a command talks to. The TLS flags have the names that etcdctl uses.
#[derive(Clone, Default, Args)]
pub(crate) struct EndpointArgs {
    /// The client URL of a member, such as http://127.0.0.1:2379; of several, separated by commas, the
    /// first that works is used [default: the member or daemon that runs on the data directory, or the
    /// members that its daemon has learned]
    #[arg(long, global = true, env = "SYNOD_ENDPOINT", value_name = "URL,...")]
    endpoint: Option<String>,

    /// Connect with TLS and verify members against this CA certificate (PEM) [default: the CA that
    /// the data directory uses]
    #[arg(long, global = true, value_name = "FILE")]
    cacert: Option<PathBuf>,

    /// The client certificate to present to members (PEM)
    #[arg(long, global = true, value_name = "FILE", requires_all = ["key", "cacert"])]
    cert: Option<PathBuf>,

    /// The private key of --cert
    #[arg(long, global = true, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,

    /// Act as this user of the etcd API, who needs the role root; for clusters with authentication
    #[arg(long, global = true, value_name = "NAME")]
    user: Option<String>,

    /// Read the password of --user from this file [default: the password in $SYNOD_PASSWORD]
    #[arg(long, global = true, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,

    /// Cached, because the file may be a pipe that can be read only once.
    #[arg(skip)]
    password: OnceLock<String>,
}

impl fmt::Debug for EndpointArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EndpointArgs").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

impl EndpointArgs {
    pub(crate) fn is_explicit(&self) -> bool {
        self.endpoint.is_some()
    }

    /// Returns a client for the members in `--endpoint`. Without that flag, it contacts the daemon
    /// or member that runs on the data directory, and falls back to the cluster members that the
    /// daemon has discovered.
    pub(crate) fn client(&self, session: &CliSession) -> Result<AdminClient> {
        let mut explicit = self.explicit_urls().map(|url| self.explicit_client(url, session));
        let Some(first) = explicit.next() else {
            if session.data_dir.is_remote() {
                return Ok(session.data_dir.client());
            }
            return Ok(AdminClient::for_cluster(&session.data_dir.socket())
                .with_fallbacks(self.learned_members(session)?));
        };
        let others = explicit.map(|client| Ok(MemberCandidate { client: client?, cluster: None }));
        Ok(first?.with_fallbacks(others.collect::<Result<_>>()?))
    }

    /// Like [`client`](Self::client), but contacts a server's member instead of its daemon.
    pub(crate) fn member_client(&self, session: &CliSession) -> Result<AdminClient> {
        match ServerMember::find(&session.data_dir)?.filter(|_| !self.is_explicit()) {
            Some(member) => Ok(AdminClient::for_cluster(&member.data_dir().socket())),
            None => self.client(session),
        }
    }

    /// Returns [`client`](Self::client) and, without `--endpoint`, each known member of the daemon's
    /// store.
    pub(crate) fn candidates(&self, session: &CliSession) -> Result<Vec<MemberCandidate>> {
        let configured = |client| MemberCandidate { client, cluster: None };
        let mut candidates = vec![configured(self.member_client(session)?)];
        if self.is_explicit() {
            return Ok(candidates);
        }
        if let StoreChoice::Members(size) = StoreChoice::load(&session.data_dir)? {
            let sockets = LocalCluster::new(&session.data_dir, size)?.sockets();
            candidates.extend(sockets.iter().map(|path| configured(AdminClient::new(path))));
        }
        candidates.extend(self.learned_members(session)?);
        Ok(candidates)
    }

    fn explicit_urls(&self) -> impl Iterator<Item = &str> {
        self.endpoint.iter().flat_map(|list| list.split(',')).map(str::trim)
    }

    fn explicit_client(&self, url: &str, session: &CliSession) -> Result<AdminClient> {
        if self.cacert.is_some() && !is_tls(url) {
            let message = format!("--cacert requires TLS, but {url} is unencrypted; use https://");
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let is_remote = host_and_port(url).is_some_and(|address| !is_loopback(&address));
        if let Some(user) = self.user(&session.data_dir)?.filter(|_| is_remote && !is_tls(url)) {
            let message = format!(
                "the password of {} was not sent, because {url} is unencrypted; use https://, \
                 and pass the cluster's CA certificate with --cacert",
                user.name
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        self.client_at(url, session)
    }

    /// Returns the known members of the data directory's external store.
    fn learned_members(&self, session: &CliSession) -> Result<Vec<MemberCandidate>> {
        let data_dir = &session.data_dir;
        let Ok(StoreChoice::External(store)) = StoreChoice::load(data_dir) else {
            return Ok(Vec::new());
        };
        let learned =
            StoreMembers::load(data_dir, &store).and_then(|known| known.learned_client_urls());
        let is_encrypted = self.cacert.is_some() || store.access().cacert.is_some();
        let (security, scheme) = if is_encrypted {
            (ConnectionSecurity::Tls, "https")
        } else {
            (ConnectionSecurity::Plain, "http")
        };
        let address_book = AddressBook { learned, security, ..AddressBook::default() };
        let candidate = |DialTarget { address, cluster }| {
            Ok(MemberCandidate {
                client: self.client_at(&format!("{scheme}://{address}"), session)?,
                cluster,
            })
        };
        address_book.addresses().into_iter().map(candidate).collect()
    }

    /// Returns a client for the client URL `url`. The password is sent only over TLS, or to a
    /// loopback address in `--endpoint`.
    pub(crate) fn client_at(&self, url: &str, session: &CliSession) -> Result<AdminClient> {
        let client = self.anonymous_client_at(url, session)?;
        let address = host_and_port(url);
        let is_explicit_loopback = address.as_deref().is_some_and(is_loopback)
            && self.explicit_urls().any(|explicit| host_and_port(explicit) == address);
        Ok(match self.user(&session.data_dir)? {
            Some(user) if is_tls(url) || is_explicit_loopback => client.as_user(user),
            _ => client,
        })
    }

    /// Returns the user of `--user`. Defaults to the user of `--store`, but only if the command
    /// contacts that store's members.
    fn user(&self, data_dir: &DataDir) -> Result<Option<EtcdCredentials>> {
        let Some(name) = self.user.clone() else {
            return match StoreChoice::load(data_dir) {
                Ok(StoreChoice::External(store))
                    if !self.is_explicit() && self.cacert.is_none() =>
                {
                    store.access().user(store.members())
                }
                _ => Ok(None),
            };
        };
        let from_env = env::var("SYNOD_PASSWORD").ok().filter(|password| !password.is_empty());
        let password = self.password.get().cloned();
        let password = match (password, &self.password_file, from_env) {
            (Some(password), ..) | (None, None, Some(password)) => password,
            (None, Some(file), _) => access::read_password(file)?,
            (None, None, None) => {
                let message = "--user takes only a name, and needs a password: pass --password-file FILE, \
                     or set SYNOD_PASSWORD";
                return Err(Failure::new(FailureKind::Usage, message).into());
            }
        };
        Ok(Some(EtcdCredentials { name, password: self.password.get_or_init(|| password).clone() }))
    }

    fn anonymous_client_at(&self, url: &str, session: &CliSession) -> Result<AdminClient> {
        if !is_tls(url) {
            return AdminClient::from_url(url, None);
        }
        let Some(tls) = self.tls(&session.data_dir)? else {
            let message = format!(
                "{url}: pass its CA certificate with --cacert, and a client certificate with \
                 --cert and --key if it requires one"
            );
            return Err(Failure::new(FailureKind::Denied, message).into());
        };
        AdminClient::from_url(url, Some(tls))
    }

    /// Returns the TLS configuration from the flags, or else from the data directory's credentials.
    fn tls(&self, data_dir: &DataDir) -> Result<Option<Arc<ClientConfig>>> {
        const PROTOCOLS: &[&str] = &["http/1.1"];
        let cert = self.cert.clone().zip(self.key.clone());
        let explicit = ClusterAccess { cacert: self.cacert.clone(), cert, user: None };
        if let Some(tls) = explicit.tls(PROTOCOLS)? {
            return Ok(Some(tls));
        }
        match StoreChoice::load(data_dir)? {
            StoreChoice::External(url) => url.access().tls(PROTOCOLS),
            StoreChoice::Members(size) => LocalCluster::new(data_dir, size)?.tls().map(Some),
            StoreChoice::Embedded if credentials_file(data_dir).exists() => {
                member_tls_config(data_dir).map(Some)
            }
            StoreChoice::Embedded => Ok(None),
        }
    }
}
