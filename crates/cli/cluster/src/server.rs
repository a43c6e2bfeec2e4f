//! `synod server`: a member of the store, without apps, agent or gateway.

mod discovery;
mod zookeeper;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use synod_cli_session::CliSession;
use synod_crypto::JoinToken;
use synod_datadir::DataDir;
use synod_keyspace::HistoryBudget;
use synod_member::{FEATURE_LEVEL, InitialCluster};
use synod_operation::Failure;
use synod_server::config::{
    BootstrapMode, ClientTlsFiles, EtcdLimits, InsecureListenPolicy, JoinConfig, ListenAddress,
    MemberConfig, PeerTlsFiles, RaftTiming, usage_error,
};
use synod_server::pbft::{ListenOverrides, PbftServerConfig};
use synod_server::{ServerShutdown, budgets, force, identity};
use synod_term::Exit;

use self::discovery::DiscoveryArgs;
use self::zookeeper::ZooKeeperArgs;

/// Run one member of a store cluster.
///
/// The member runs in the foreground, keeps its data in --data-dir and serves the etcd v3 API. It
/// runs no apps; `synod up --store` connects a daemon to the cluster.
///
/// To create a cluster, give every member the same --initial-cluster. For a cluster with
/// certificates, start the first member with --init and each other member with --join and a token
/// from `synod member invite`. Beyond loopback, a listener must require certificates unless you
/// pass --insecure-listen.
///
/// On SIGHUP the member reads its certificates, keys and CAs again, and logs what it reloaded. If a
/// file cannot be used, the old ones stay in force.
///
/// With --consensus pbft, the members need not trust each other. Give each the same --roster and
/// its own --signing-key; the roster has its addresses.
#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    /// This member's name [default: the name in the data directory, or `default`]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,

    /// The address on which to serve the etcd API and the admin API [default: 127.0.0.1:2379; under
    /// PBFT, off]
    #[arg(long, value_name = "ADDRESS")]
    listen_client: Option<String>,

    /// The address on which to serve Synod's own protocol, as used by
    /// `synod up --store synod://127.0.0.1:7979` [default: off; under PBFT, the roster's]
    ///
    /// Under Raft, every client of this listener can read and change everything. The users and roles
    /// of the etcd API do not apply to it.
    #[arg(long, value_name = "ADDRESS")]
    listen_native: Option<String>,

    /// Serve a server's daemon on this unix socket, and open no client port by default
    #[arg(long, hide = true, value_name = "PATH")]
    native_socket: Option<PathBuf>,

    /// The address on which to listen for other members [default: 127.0.0.1:2380; under PBFT, the
    /// roster's]
    #[arg(long, value_name = "ADDRESS")]
    listen_peer: Option<String>,

    /// The address on which to serve only /metrics and the probes, such as 10.0.0.1:2381 [default: off]
    ///
    /// This listener serves no keys, so it needs no certificates. Write https://ADDRESS to use those of
    /// --client-cert and --client-ca.
    #[arg(long, value_name = "ADDRESS")]
    listen_metrics: Option<String>,

    #[command(flatten)]
    discovery: DiscoveryArgs,

    #[command(flatten)]
    zookeeper: ZooKeeperArgs,

    /// The URLs at which clients reach this member [default: the --listen-client address]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    advertise_client: Vec<String>,

    /// The URLs at which other members reach this member [default: the --listen-peer address]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    advertise_peer: Vec<String>,

    /// All members of a new cluster, including this one, such as
    /// n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380; give every member the same list
    /// [default: this member alone]
    #[arg(long, value_name = "NAME=URL,...", conflicts_with = "join")]
    initial_cluster: Option<String>,

    /// Distinguishes new clusters that have the same members
    #[arg(long, default_value = "synod", value_name = "TOKEN")]
    initial_cluster_token: String,

    /// Create a cluster whose members encrypt and authenticate their traffic with generated
    /// certificates; use it on the first member, and --join on the others
    #[arg(long, conflicts_with_all = ["join", "initial_cluster"])]
    init: bool,

    /// Join a running cluster through the peer address of one of its members, such as 10.0.0.1:2380
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    join: Vec<String>,

    /// Read the join token from this file; a cluster with certificates requires a token from
    /// `synod member invite` [default: the token in $SYNOD_JOIN_TOKEN]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// The join token itself; other users of this machine can see it in the process list
    #[arg(long, value_name = "TOKEN", env = "SYNOD_JOIN_TOKEN", hide_env = true)]
    token: Option<String>,

    /// Confirm that the data directory was copied here after the member last ran, so that the
    /// member need not wait for all other voters; use it for one start, and never for an old copy
    #[arg(long, conflicts_with = "roster")]
    moved: bool,

    /// Start a new cluster from this data directory, when most members are permanently lost
    ///
    /// The member applies its whole log and becomes the only voter of a cluster with a new id.
    /// Writes that it never received are lost, so choose the survivor for which `synod doctor DIR`
    /// prints the highest position. The old store is kept. The flag acts once, and is refused while
    /// a quorum of the old members responds.
    #[arg(long)]
    force_new_cluster: bool,

    /// Keep the cluster at or below this feature level, so that you can roll back to the release
    /// that introduced the level
    #[arg(long, value_name = "LEVEL", default_value_t = FEATURE_LEVEL,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(FEATURE_LEVEL)))]
    feature_level: u32,

    /// The TLS certificate to present to clients (PEM)
    #[arg(long, value_name = "FILE", requires = "client_key")]
    client_cert: Option<PathBuf>,

    /// The private key of --client-cert
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_key: Option<PathBuf>,

    /// Accept only clients with a certificate signed by this CA
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_ca: Option<PathBuf>,

    /// Your own certificate to present to other members (PEM), instead of one from --init; it must
    /// name the host of --advertise-peer, and be valid for servers and clients
    #[arg(long, value_name = "FILE", requires_all = ["peer_key", "peer_ca"],
        conflicts_with_all = ["init", "token_file", "roster"])]
    peer_cert: Option<PathBuf>,

    /// The private key of --peer-cert
    #[arg(long, value_name = "FILE", requires = "peer_cert")]
    peer_key: Option<PathBuf>,

    /// Accept as a member anyone with a certificate signed by this CA; use another CA for clients
    #[arg(long, value_name = "FILE", requires = "peer_cert")]
    peer_ca: Option<PathBuf>,

    /// The maximum total size of the etcd API's keys, such as 8GiB, or `none`; the cluster keeps
    /// the value that a member was last started with [default: unchanged; at first 2GiB]
    #[arg(long, value_name = "SIZE", value_parser = budgets::parse_quota, conflicts_with = "roster")]
    quota: Option<u64>,

    /// The history that the etcd API keeps: a duration such as 10m, a number of revisions, or
    /// `default`; the cluster keeps the value that a member was last started with [default:
    /// unchanged]
    #[arg(long, value_name = "DURATION|REVISIONS", value_parser = budgets::parse_retention,
        conflicts_with = "roster")]
    retention: Option<HistoryBudget>,

    /// Start an election after one to two times this long without a leader; give every member the
    /// same value, which `synod lab timeouts` computes [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration,
        conflicts_with = "roster")]
    election_timeout: Option<Duration>,

    /// The time between the leader's heartbeats; at most a fifth of --election-timeout [default:
    /// 100ms]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration,
        conflicts_with = "roster")]
    heartbeat_interval: Option<Duration>,

    /// Allow listening beyond loopback without requiring certificates; anyone who can reach a
    /// listener then has full access
    #[arg(long)]
    insecure_listen: bool,

    /// The consensus protocol
    #[arg(long, value_enum, default_value_t, value_name = "PROTOCOL")]
    consensus: ConsensusArg,

    /// The members and clients of a PBFT cluster, with their public keys
    #[arg(long, value_name = "FILE", required_if_eq("consensus", "pbft"), conflicts_with_all = [
        "name", "advertise_peer", "initial_cluster", "initial_cluster_token", "init", "join",
        "token_file", "feature_level",
    ])]
    roster: Option<PathBuf>,

    /// This member's key from `synod keygen`; under Raft, it signs receipts at --listen-native
    #[arg(long, value_name = "FILE", required_if_eq("consensus", "pbft"))]
    signing_key: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum ConsensusArg {
    /// Members may crash; a majority must be up
    #[default]
    Raft,
    /// Of 3f + 1 members, f may also lie
    Pbft,
}

impl ServerArgs {
    /// Returns the member's PBFT configuration, or `None` under Raft.
    fn pbft_config(&self) -> Result<Option<PbftServerConfig>, Failure> {
        let overrides = ListenOverrides {
            peer: self.listen_peer.as_deref(),
            native: self.listen_native.as_deref(),
        };
        match (self.consensus, &self.roster, &self.signing_key) {
            (ConsensusArg::Pbft, ..) if self.force_new_cluster => Err(force::pbft_unsupported()),
            (ConsensusArg::Pbft, Some(roster), Some(key)) => {
                PbftServerConfig::read(roster, key, overrides).map(Some)
            }
            (ConsensusArg::Raft, Some(_), _) => Err(usage_error(
                "--roster is for PBFT; add --consensus pbft, or leave it out".into(),
            )),
            (ConsensusArg::Raft, None, Some(_)) if self.listen_native.is_none() => {
                Err(usage_error(
                    "receipts are served on the native port; add --listen-native to --signing-key"
                        .into(),
                ))
            }
            _ => Ok(None),
        }
    }

    /// Builds the member's configuration. Under PBFT, `pbft_config` provides the native and peer
    /// listeners.
    fn config(
        &self,
        data_dir: PathBuf,
        pbft_config: Option<&PbftServerConfig>,
    ) -> Result<MemberConfig> {
        let stored_name = || identity::saved_name(&DataDir::resolve(Some(data_dir.clone()))?);
        let name = pbft_config.map(|pbft_config| &pbft_config.name).or(self.name.as_ref());
        let name = name.cloned().map_or_else(stored_name, |name| Ok(Some(name)))?;
        let name = name.unwrap_or_else(|| "default".to_owned());
        let client_tls = self.client_tls();
        let is_raft = pbft_config.is_none();
        let parse = |text: Option<&str>| text.map_or(Ok(Vec::new()), ListenAddress::parse_all);
        let default_client = (is_raft && self.native_socket.is_none()).then_some("127.0.0.1:2379");
        let mut listen_client = parse(self.listen_client.as_deref().or(default_client))?;
        listen_client.iter_mut().for_each(|listen| listen.is_tls |= client_tls.is_some());
        let mut listen_native = parse(self.listen_native.as_deref().filter(|_| is_raft))?;
        listen_native.iter_mut().for_each(|listen| listen.is_tls |= client_tls.is_some());
        let listen_peer = self.listen_peer.as_deref().filter(|_| is_raft);
        let listen_peer = ListenAddress::parse_all(listen_peer.unwrap_or("127.0.0.1:2380"))?;
        let or_listen_urls = |explicit: &[String], listens: &[ListenAddress]| match explicit {
            [] => listens.iter().map(ListenAddress::url).collect(),
            explicit => explicit.to_vec(),
        };
        let advertise_peer: Vec<String> = or_listen_urls(&self.advertise_peer, &listen_peer);
        let start = match (&self.join[..], &self.initial_cluster) {
            ([], members) => {
                let pair = |url: &String| format!("{name}={url}");
                let single_member =
                    || advertise_peer.iter().map(pair).collect::<Vec<_>>().join(",");
                let members = members.clone().unwrap_or_else(single_member);
                let cluster = InitialCluster::parse(&self.initial_cluster_token, &members);
                let cluster = cluster.map_err(|error| usage_error(error.to_string()))?;
                cluster.bootstrap_config(&name).map_err(|error| usage_error(error.to_string()))?;
                BootstrapMode::New(cluster)
            }
            (peers, _) => BootstrapMode::Join(JoinConfig {
                peers: peers.to_vec(),
                token: self.join_token()?,
                may_add: true,
            }),
        };
        let config = MemberConfig {
            name,
            data_dir,
            advertise_client: or_listen_urls(&self.advertise_client, &listen_client),
            advertise_peer,
            listen_client,
            listen_peer,
            listen_metrics: parse(self.listen_metrics.as_deref())?,
            listen_native,
            native_socket: self.native_socket.clone(),
            discovery: self.discovery.config(client_tls.is_some())?,
            zookeeper: self.zookeeper.config(client_tls.is_some())?,
            bootstrap_mode: start,
            client_tls,
            peer_tls: self.peer_tls(),
            creates_authority: self.init,
            is_moved: self.moved,
            forces_new_cluster: self.force_new_cluster,
            insecure_listen: if self.insecure_listen {
                InsecureListenPolicy::Allow
            } else {
                InsecureListenPolicy::Deny
            },
            timing: self.timing(),
            limits: EtcdLimits {
                quota_bytes: self.quota,
                history: self.retention,
                ..EtcdLimits::default()
            },
            feature_level: self.feature_level,
            signing_key: self.signing_key.clone().filter(|_| is_raft),
        };
        Ok(config.check()?)
    }

    /// Reads the join token. `--token-file` takes precedence over a possibly stale environment
    /// variable.
    fn join_token(&self) -> Result<Option<JoinToken>, Failure> {
        let (text, origin) = match (&self.token_file, &self.token) {
            (Some(file), _) => {
                let text = std::fs::read_to_string(file);
                let text =
                    text.map_err(|error| usage_error(format!("{}: {error}", file.display())))?;
                (text, file.display().to_string())
            }
            (None, Some(text)) => (text.clone(), "the join token".to_owned()),
            (None, None) => return Ok(None),
        };
        let token = text.trim().parse();
        token.map(Some).map_err(|error| usage_error(format!("{origin}: {error}")))
    }

    fn timing(&self) -> RaftTiming {
        let defaults = RaftTiming::default();
        let heartbeat = self.heartbeat_interval.unwrap_or(defaults.heartbeat);
        let election = self.election_timeout.unwrap_or(defaults.election);
        RaftTiming { heartbeat, election, ..defaults }.with_time_for_two_elections()
    }

    fn peer_tls(&self) -> Option<PeerTlsFiles> {
        let (certificate, key) = (self.peer_cert.clone()?, self.peer_key.clone()?);
        Some(PeerTlsFiles { certificate, key, ca: self.peer_ca.clone()? })
    }

    fn client_tls(&self) -> Option<ClientTlsFiles> {
        let (certificate, key) = (self.client_cert.clone()?, self.client_key.clone()?);
        Some(ClientTlsFiles { certificate, key, client_ca: self.client_ca.clone() })
    }
}

pub fn run(session: &CliSession, args: &ServerArgs) -> Result<Exit> {
    let pbft_config = args.pbft_config()?;
    serve(&args.config(session.data_dir.path().to_owned(), pbft_config.as_ref())?, pbft_config)
}

pub(crate) fn serve(config: &MemberConfig, pbft_config: Option<PbftServerConfig>) -> Result<Exit> {
    Ok(match synod_server::run(config, pbft_config)? {
        ServerShutdown::AfterStart => Exit::Success,
        ServerShutdown::DuringStart => Exit::Interrupted,
    })
}
