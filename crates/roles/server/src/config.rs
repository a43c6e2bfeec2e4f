//! The server's configuration, from either the `synod` or the `etcd` command line.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use synod_consul::check_exposure;
use synod_crypto::JoinToken;
use synod_keyspace::HistoryBudget;
use synod_member::{InitialCluster, split_url};
use synod_operation::{Failure, FailureKind};
use synod_zookeeper_front::ZooKeeperOptions;

/// A member's validated configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    pub name: String,
    pub data_dir: PathBuf,
    pub listen_client: Vec<ListenAddress>,
    pub listen_peer: Vec<ListenAddress>,
    /// Listeners that serve only probes and metrics.
    pub listen_metrics: Vec<ListenAddress>,
    /// Listeners for the native protocol.
    pub listen_native: Vec<ListenAddress>,
    /// A unix socket for the native protocol.
    pub native_socket: Option<PathBuf>,
    /// Set if the member serves Consul's API or DNS.
    pub discovery: Option<DiscoveryConfig>,
    /// Set if the member serves ZooKeeper's protocol.
    pub zookeeper: Option<ZooKeeperConfig>,
    pub advertise_client: Vec<String>,
    pub advertise_peer: Vec<String>,
    pub bootstrap_mode: BootstrapMode,
    pub client_tls: Option<ClientTlsFiles>,
    /// Set if the operator provides the peer certificates.
    pub peer_tls: Option<PeerTlsFiles>,
    /// Whether to create an authority for the members' certificates.
    pub creates_authority: bool,
    /// The operator confirms that the data directory, if it is a copy, is the newest.
    pub is_moved: bool,
    /// Whether to start a new cluster from the data directory's contents.
    pub forces_new_cluster: bool,
    pub insecure_listen: InsecureListenPolicy,
    pub timing: RaftTiming,
    pub limits: EtcdLimits,
    /// The highest feature level that the member advertises.
    pub feature_level: u32,
    /// The key with which a Raft member signs receipts.
    pub signing_key: Option<PathBuf>,
}

/// The settings of Consul's API and DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryConfig {
    pub listen_consul: Vec<ListenAddress>,
    pub listen_dns: Vec<SocketAddr>,
    pub datacenter: String,
    /// `None` if tokens are not checked.
    pub acl: Option<AclDefault>,
    pub management_token_file: Option<PathBuf>,
}

/// The settings of ZooKeeper's protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZooKeeperConfig {
    pub listen: Vec<ListenAddress>,
    pub options: ZooKeeperOptions,
    /// `None` leaves the tree's quota unchanged, and zero removes it.
    pub quota_bytes: Option<u64>,
}

/// The decision for a request that no ACL rule covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclDefault {
    Allow,
    Deny,
}

/// The way a member with an empty data directory gets its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapMode {
    /// Create a new cluster.
    New(InitialCluster),
    /// Join a running cluster.
    Join(JoinConfig),
}

/// The settings for joining a running cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinConfig {
    /// The peer URLs of existing members, tried in order.
    pub peers: Vec<String>,
    pub token: Option<JoinToken>,
    /// Whether to add the member if it was not added beforehand.
    pub may_add: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    pub address: SocketAddr,
    pub is_tls: bool,
}

/// The PEM files for the client listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// If set, clients must present a certificate from this CA.
    pub client_ca: Option<PathBuf>,
}

/// The PEM files for mutual TLS between members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Any holder of a certificate from this CA is trusted as a member.
    pub ca: PathBuf,
}

/// The policy for a non-loopback listener that does not authenticate its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InsecureListenPolicy {
    #[default]
    Deny,
    Allow,
    /// Allow it with a warning, for compatibility with etcd.
    Warn,
}

/// Raft's heartbeat interval and timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    pub heartbeat: Duration,
    pub election: Duration,
    /// The time that a request may take, including the wait for a leader.
    pub request: Duration,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election: Duration::from_millis(1000),
            request: Duration::from_secs(7),
        }
    }
}

/// The limits of the etcd front. `None` keeps the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EtcdLimits {
    pub quota_bytes: Option<u64>,
    /// The retention of the history.
    pub history: Option<HistoryBudget>,
    pub request_bytes_max: Option<usize>,
    pub txn_ops_max: Option<usize>,
    pub progress_interval: Option<Duration>,
    pub token_ttl: Option<Duration>,
    /// The keepalive interval and timeout. Zero in either disables pings.
    pub ping: (Option<Duration>, Option<Duration>),
}

impl RaftTiming {
    /// Extends the request timeout to cover two elections, each of up to two election timeouts.
    #[must_use]
    pub fn with_time_for_two_elections(self) -> Self {
        Self { request: self.request.max(self.election.saturating_mul(5)), ..self }
    }

    /// Checks that one or two late heartbeats cannot trigger an election.
    pub fn check(self) -> Result<Self, Failure> {
        let (heartbeat, election) = (self.heartbeat.as_millis(), self.election.as_millis());
        if heartbeat == 0 {
            return Err(usage_error("--heartbeat-interval must be at least 1 ms".to_owned()));
        }
        if election < heartbeat * 5 || election > 50_000 {
            return Err(usage_error(format!(
                "the election timeout ({election} ms) must be at least 5 times the heartbeat \
                 interval ({heartbeat} ms), and at most 50000 ms; change --election-timeout or \
                 --heartbeat-interval"
            )));
        }
        Ok(self)
    }
}

impl ListenAddress {
    /// Parses `127.0.0.1:2379`, or the same as a URL.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let (host, port, is_tls) = match text.contains("://") {
            true => split_url(text).map_err(|error| usage_error(error.to_string()))?,
            false => {
                let address = text.parse::<SocketAddr>().map_err(|_| {
                    usage_error(format!(
                        "{text:?} is not a valid listen address; use the form 127.0.0.1:2379"
                    ))
                })?;
                return Ok(Self { address, is_tls: false });
            }
        };
        let ip = match host {
            "localhost" => IpAddr::from([127, 0, 0, 1]),
            host => host.parse().map_err(|_| {
                usage_error(format!(
                    "{text:?}: listen on an IP address of this machine, not a name"
                ))
            })?,
        };
        Ok(Self { address: SocketAddr::new(ip, port), is_tls })
    }

    pub fn parse_all(texts: &str) -> Result<Vec<Self>, Failure> {
        texts.split(',').map(|text| Self::parse(text.trim())).collect()
    }

    fn check_tls(&self, purpose: &str, tls: Option<&ClientTlsFiles>) -> Result<(), Failure> {
        if self.is_tls && tls.is_none() {
            let address = self.address;
            return Err(usage_error(format!(
                "TLS for {purpose} at {address} needs a certificate and a key"
            )));
        }
        Ok(())
    }

    /// Returns the default URL to advertise.
    pub fn url(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

impl MemberConfig {
    /// Checks the rules that apply to both command lines.
    pub fn check(self) -> Result<Self, Failure> {
        self.timing.check()?;
        for (purpose, listeners, tls) in [
            ("clients", &self.listen_client, &self.client_tls),
            ("native clients", &self.listen_native, &self.client_tls),
        ] {
            for listen in listeners {
                self.check_listener(purpose, listen, tls.as_ref())?;
            }
        }
        self.check_consul_listeners()?;
        for listen in self.zookeeper.iter().flat_map(|zookeeper| &zookeeper.listen) {
            self.check_listener("ZooKeeper clients", listen, self.client_tls.as_ref())?;
        }
        // A metrics port serves no keys, so it needs no client authentication.
        for listen in &self.listen_metrics {
            listen.check_tls("metrics", self.client_tls.as_ref())?;
        }
        for url in self.advertise_client.iter().chain(&self.advertise_peer) {
            let (host, port, _) = split_url(url).map_err(|error| usage_error(error.to_string()))?;
            let is_unspecified = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
            if is_unspecified || port == 0 {
                return Err(usage_error(format!(
                    "this member cannot be reached at {url}; advertise an address of this machine"
                )));
            }
        }
        Ok(self)
    }

    fn check_consul_listeners(&self) -> Result<(), Failure> {
        let Some(discovery) = &self.discovery else { return Ok(()) };
        let denies_by_default = discovery.acl == Some(AclDefault::Deny);
        for listen in &discovery.listen_consul {
            listen.check_tls("Consul's API", self.client_tls.as_ref())?;
            if self.insecure_listen != InsecureListenPolicy::Allow
                && let Err(risk) = check_exposure(listen.address, listen.is_tls, denies_by_default)
            {
                let message = format!(
                    "{risk}; give --client-cert, --client-key and `--consul-acl deny`, listen on \
                     127.0.0.1, or pass --insecure-listen if the network is trusted [SYN-0014]"
                );
                return Err(Failure::new(FailureKind::Denied, message));
            }
        }
        Ok(())
    }

    fn check_listener(
        &self,
        purpose: &str,
        listen: &ListenAddress,
        tls: Option<&ClientTlsFiles>,
    ) -> Result<(), Failure> {
        let address = listen.address;
        listen.check_tls(purpose, tls)?;
        let authenticates = listen.is_tls && tls.is_some_and(|tls| tls.client_ca.is_some());
        if address.ip().is_loopback() || authenticates {
            return Ok(());
        }
        let risk = format!("anyone who reaches {address} can read and change everything");
        match self.insecure_listen {
            InsecureListenPolicy::Allow => Ok(()),
            InsecureListenPolicy::Warn => {
                tracing::warn!("{risk}: the listener for {purpose} does not authenticate them");
                Ok(())
            }
            InsecureListenPolicy::Deny => Err(Failure::new(
                FailureKind::Denied,
                format!(
                    "the listener for {purpose} would not authenticate them, and {risk}; give \
                     certificates with --client-cert, --client-key and --client-ca, listen on \
                     127.0.0.1, or pass --insecure-listen if the network is trusted [SYN-0014]"
                ),
            )),
        }
    }
}

pub fn usage_error(message: String) -> Failure {
    Failure::new(FailureKind::Usage, message)
}
