//! What a member is started with, whichever command line it came from.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use synod_crypto::JoinToken;
use synod_keyspace::HistoryBudget;
use synod_member::{InitialCluster, split_url};
use synod_operation::{Failure, FailureKind};

/// A member's configuration, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    pub name: String,
    pub data_dir: PathBuf,
    pub listen_client: Vec<ListenAddress>,
    pub listen_peer: Vec<ListenAddress>,
    /// Where only probes and metrics are served.
    pub listen_metrics: Vec<ListenAddress>,
    /// Where Synod's own clients connect.
    pub listen_native: Vec<ListenAddress>,
    pub advertise_client: Vec<String>,
    pub advertise_peer: Vec<String>,
    pub start: BootstrapMode,
    pub client_tls: Option<ClientTlsFiles>,
    /// Where the operator makes the members' certificates.
    pub peer_tls: Option<PeerTlsFiles>,
    /// Whether to make an authority for the members' certificates.
    pub creates_authority: bool,
    /// The operator vouches that the data directory, if it is a copy, is the newest.
    pub is_moved: bool,
    /// Whether to begin a new cluster with what the data directory holds.
    pub forces_new_cluster: bool,
    /// Whether listeners beyond loopback may do without TLS.
    pub insecure_listen: InsecureListenPolicy,
    pub timing: RaftTiming,
    pub limits: EtcdLimits,
    /// The newest feature level that the member lets on to understand.
    pub feature_level: u32,
    /// The key with which a Raft member signs receipts.
    pub signing_key: Option<PathBuf>,
}

/// How a member begins whose data directory is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapMode {
    /// As a member of a new cluster.
    New(InitialCluster),
    /// As one of a running cluster.
    Join(JoinConfig),
}

/// How to become a member of a running cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinConfig {
    /// Where its members are reached by others, to be tried in turn.
    pub peers: Vec<String>,
    /// What lets the member in.
    pub token: Option<JoinToken>,
    /// Whether it may be added now, and not only take a place that was made for it.
    pub may_add: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    pub address: SocketAddr,
    pub is_tls: bool,
}

/// Files with certificates in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Whoever connects needs a certificate of this CA.
    pub client_ca: Option<PathBuf>,
}

/// Files with what members show each other, in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Whoever has a certificate of this CA is taken for a member.
    pub ca: PathBuf,
}

/// What becomes of a listener beyond loopback that has no TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InsecureListenPolicy {
    #[default]
    Deny,
    Allow,
    /// It is usual for the program whose place this one takes, so there is a warning only.
    Warn,
}

/// Times of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    pub heartbeat: Duration,
    pub election: Duration,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self { heartbeat: Duration::from_millis(100), election: Duration::from_millis(1000) }
    }
}

/// Bounds of the etcd front; its own where nothing is said.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EtcdLimits {
    pub quota_bytes: Option<u64>,
    /// Which history is kept.
    pub history: Option<HistoryBudget>,
    pub request_bytes_max: Option<usize>,
    pub txn_ops_max: Option<usize>,
    pub progress_interval: Option<Duration>,
    pub token_ttl: Option<Duration>,
    /// How long a client may be silent and may take to answer a ping; zero in either for no pings.
    pub ping: (Option<Duration>, Option<Duration>),
}

impl RaftTiming {
    /// An election must not begin because a heartbeat or two are late.
    pub fn check(self) -> Result<Self, Failure> {
        let (heartbeat, election) = (self.heartbeat.as_millis(), self.election.as_millis());
        if heartbeat == 0 || election < heartbeat * 5 || election > 50_000 {
            return Err(usage_error(format!(
                "the election timeout ({election} ms) must be at least 5 times the heartbeat \
                 interval ({heartbeat} ms), and at most 50000 ms"
            )));
        }
        Ok(self)
    }
}

impl ListenAddress {
    /// Reads `127.0.0.1:2379`, or the same as a URL.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let (host, port, is_tls) = match text.contains("://") {
            true => split_url(text).map_err(|error| usage_error(error.to_string()))?,
            false => {
                let address = text.parse::<SocketAddr>().map_err(|_| {
                    usage_error(format!(
                        "{text:?} is no address to listen on; write 127.0.0.1:2379"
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

    /// The URL that others use, if nothing else is said.
    pub fn url(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

impl MemberConfig {
    /// What must hold whatever the command line was.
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
        // A port for metrics serves no keys, so it need not ask who connects.
        for listen in &self.listen_metrics {
            listen.check_tls("metrics", self.client_tls.as_ref())?;
        }
        for url in self.advertise_client.iter().chain(&self.advertise_peer) {
            let (host, port, _) = split_url(url).map_err(|error| usage_error(error.to_string()))?;
            let is_unspecified = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
            if is_unspecified || port == 0 {
                return Err(usage_error(format!(
                    "nobody can reach this member at {url}; advertise an address of this machine"
                )));
            }
        }
        Ok(self)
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
        let risk = format!("whoever reaches {address} can read and change everything");
        match self.insecure_listen {
            InsecureListenPolicy::Allow => Ok(()),
            InsecureListenPolicy::Warn => {
                tracing::warn!("{risk}: the listener for {purpose} does not ask who connects");
                Ok(())
            }
            InsecureListenPolicy::Deny => Err(Failure::new(
                FailureKind::Denied,
                format!(
                    "the listener for {purpose} would not ask who connects, and {risk}; give \
                     certificates with --client-cert, --client-key and --client-ca, listen on \
                     127.0.0.1, or say --insecure-listen if the network keeps strangers out \
                     [SYN-0014]"
                ),
            )),
        }
    }
}

pub fn usage_error(message: String) -> Failure {
    Failure::new(FailureKind::Usage, message)
}
