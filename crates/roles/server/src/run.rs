//! Starts, runs and shuts down the server's components in order.

use std::convert::Infallible;
use std::future::pending;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use synod_crypto::ed25519::SigningKey;
use synod_datadir::{DataDir, start_failure};
use synod_etcd::EtcdFront;
use synod_http::ClusterApi;
use synod_member::pbft::PbftMember;
use synod_member::{Member, MemberAnnouncement};
use synod_net::PeerSecurity;
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_process::{log_to_stderr, systemd};
use synod_store::{Cluster, Consistency, Error, MemberInfo, Store};
use synod_task::{TaskKind, Tasks};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::certificates::ServerCertificates;
use crate::config::{EtcdLimits, MemberConfig};
use crate::discovery::DiscoveryFronts;
use crate::fronts::ServerFronts;
use crate::pbft::{PbftServerConfig, read_key};
use crate::zookeeper::ZooKeeperListeners;
use crate::{advertised_urls, budgets, force, identity, pending_join};

/// The grace period for in-flight requests.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay between attempts to create the etcd front, which usually fail for lack of a quorum.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The interval between log lines while a starting member waits to verify its state against its
/// peers' checksums.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(7);

/// The usual default limit on open files.
const DEFAULT_OPEN_FILES: u64 = 1024;

/// The phase in which a member stopped without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerShutdown {
    AfterStart,
    /// A signal arrived before the member had started.
    DuringStart,
}

/// Runs the member until a signal or a failure stops it.
pub fn run(config: &MemberConfig, pbft: Option<PbftServerConfig>) -> Result<ServerShutdown> {
    log_to_stderr(None);
    synod_sys::signal::ignore_write_signals();
    synod_sys::memory::use_single_arena();
    // A low file limit is not fatal.
    let files_max = synod_sys::limit::raise_open_files().unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to raise the open file limit");
        DEFAULT_OPEN_FILES
    });
    let data_dir = DataDir::resolve(Some(config.data_dir.clone()))?;
    data_dir.reject_etcd_data()?;
    if config.forces_new_cluster && data_dir.pbft().exists() {
        return Err(force::pbft_unsupported().into());
    }
    data_dir.reject_other_consensus(pbft.is_some())?;
    data_dir.create()?;
    let _lock = start_failure::lock_for_member(&data_dir)?;
    // Leave one processor for the log and transport threads.
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("synod-server")
        .worker_threads(processors.saturating_sub(1).max(1))
        .enable_all()
        .build()
        .context("the runtime could not start")?;
    synod_task::block_on(&runtime, serve(config, pbft, &data_dir, files_max))
}

/// The member, under either protocol.
enum RunningMember {
    Pbft(Box<PbftMember>),
    Raft(Box<Member>),
}

impl RunningMember {
    fn handles(&self) -> (Arc<dyn Store>, Arc<dyn Cluster>) {
        match self {
            Self::Pbft(member) => (Arc::new(member.store()), Arc::new(member.cluster())),
            Self::Raft(member) => (Arc::new(member.store()), Arc::new(member.cluster())),
        }
    }

    async fn native_front(&self, tasks: &Tasks) -> Result<synod_native::NativeFront, Error> {
        let (store, cluster) = self.handles();
        match self {
            Self::Pbft(member) => {
                synod_native::NativeFront::for_pbft(store, Arc::new(member.cluster()), tasks).await
            }
            Self::Raft(_) => synod_native::NativeFront::new(store, cluster, tasks).await,
        }
    }

    fn raft(&self) -> Option<&Member> {
        match self {
            Self::Pbft(_) => None,
            Self::Raft(member) => Some(member),
        }
    }

    async fn stopped(&self) -> String {
        match self {
            Self::Pbft(member) => member.stopped().await,
            Self::Raft(member) => member.stopped().await,
        }
    }

    async fn shutdown(self) {
        match self {
            Self::Pbft(member) => member.shutdown().await,
            Self::Raft(member) => member.shutdown().await,
        }
    }
}

async fn serve(
    config: &MemberConfig,
    pbft: Option<PbftServerConfig>,
    data_dir: &DataDir,
    files_max: u64,
) -> Result<ServerShutdown> {
    let signing_key = config.signing_key.as_deref().map(read_key).transpose()?;
    let mut interrupts = Interrupts::new()?;
    // Install the handler early, so that a SIGHUP during startup is deferred instead of killing the
    // process.
    let hangups = signal(SignalKind::hangup()).context("failed to install the SIGHUP handler")?;
    let tasks = Tasks::new();
    let client_tasks = tasks.child();
    // Bind before anything is written, so that a port conflict has no side effects.
    let fronts = ServerFronts::open(config, files_max, &client_tasks).await?;
    let optional = OptionalFronts {
        discovery: DiscoveryFronts::open(config, &fronts).await?,
        zookeeper: ZooKeeperListeners::open(config, &fronts).await?,
    };
    let opened = async {
        match pbft {
            Some(pbft) => {
                let member = pbft.open(config, data_dir, &fronts, (&tasks, &client_tasks)).await?;
                Ok(RunningMember::Pbft(Box::new(member)))
            }
            None => open_raft_member(config, data_dir, &tasks)
                .await
                .map(Box::new)
                .map(RunningMember::Raft),
        }
    };
    let member = tokio::select! {
        biased;
        () = interrupts.next() => return Ok(ServerShutdown::DuringStart),
        member = opened => member?,
    };
    let certificates = ServerCertificates::new(config, data_dir);
    if let Some(member) = member.raft() {
        let certificates = certificates.clone();
        member.set_certificate_source(move || certificates.expiries());
    }
    let serving =
        serve_clients(config, data_dir, &member, signing_key, &fronts, optional, &client_tasks);
    let result = tokio::select! {
        biased;
        () = interrupts.next() => Ok(()),
        never = reload_on_sighup(hangups, &certificates, &fronts, member.raft()) => match never {},
        reason = member.stopped() => {
            let code = if reason.contains("[SYN-") { "" } else { " [SYN-0009]" };
            let message = format!("the store has stopped: {reason}{code}");
            Err(Failure::new(FailureKind::Failed, message).into())
        }
        failure = tasks.failed() => Err(anyhow!("{} failed: {}", failure.task, failure.reason)),
        failed = serving => failed.map(|never| match never {}),
    };
    systemd::stopping();
    // Disconnect the clients that still wait for the store.
    drop(fronts);
    // Transfer leadership first, so that disconnected clients find a working member.
    if let RunningMember::Raft(member) = &member {
        member.step_down().await;
    }
    // Tasks that miss the timeout are logged.
    let _ = client_tasks.shutdown(SHUTDOWN_TIMEOUT).await;
    member.shutdown().await;
    let _ = tasks.shutdown(SHUTDOWN_TIMEOUT).await;
    tracing::info!("stopped");
    result.map(|()| ServerShutdown::AfterStart)
}

/// Reloads the certificates at each SIGHUP.
async fn reload_on_sighup(
    mut hangups: Signal,
    certificates: &ServerCertificates,
    fronts: &ServerFronts,
    member: Option<&Member>,
) -> Infallible {
    while hangups.recv().await.is_some() {
        certificates.reload(fronts, member);
    }
    pending().await
}

async fn open_raft_member(
    config: &MemberConfig,
    data_dir: &DataDir,
    tasks: &Tasks,
) -> Result<Member> {
    force::run(config, data_dir).await?;
    let (bootstrap, network) = identity::resolve(config, data_dir).await?;
    let peer_urls = match network.as_ref().map(|network| &network.security) {
        Some(PeerSecurity::MemberCertificates(_) | PeerSecurity::HostCertificates(_)) => {
            advertised_urls::with_tls(&config.advertise_peer)
        }
        _ => config.advertise_peer.clone(),
    };
    let mut options = synod_member::MemberOptions::new(data_dir.store());
    options.bootstrap = bootstrap;
    options.network = network;
    options.is_moved = config.is_moved;
    options.authority_file = Some(identity::authority_file(data_dir));
    options.tasks = tasks.child();
    options.replica.raft.heartbeat_interval = config.timing.heartbeat;
    options.replica.raft.election_timeout = config.timing.election;
    options.replica.raft.request_timeout = config.timing.request;
    options.replica.feature_level = config.feature_level;
    let member = Member::open(options).map_err(start_failure::from_open_error)?;
    let identity = member.identity();
    tracing::info!(name = config.name, member = %identity.member, cluster = %identity.cluster, "up");
    if let Err(error) = identity::save_name(data_dir, &config.name) {
        // A full disk must not stop a member that could otherwise run.
        tracing::warn!("{error:#}");
    }
    advertised_urls::warn_if_clients_loopback_only(config);
    member.announce(MemberAnnouncement {
        name: config.name.clone(),
        peer_urls,
        client_urls: config.advertise_client.clone(),
        native_urls: crate::native_urls::from_config(config),
    });
    Ok(member)
}

/// The bound listeners of the protocols that are off by default.
struct OptionalFronts {
    discovery: Option<DiscoveryFronts>,
    zookeeper: Option<ZooKeeperListeners>,
}

/// Starts serving clients once the store is ready. Returns only on error.
async fn serve_clients(
    config: &MemberConfig,
    data_dir: &DataDir,
    member: &RunningMember,
    signing_key: Option<SigningKey>,
    fronts: &ServerFronts,
    optional: OptionalFronts,
    tasks: &Tasks,
) -> Result<Infallible> {
    let (store, cluster) = member.handles();
    let api = ClusterApi::new(Arc::clone(&cluster), env!("CARGO_PKG_VERSION"));
    // Operators can query the member's status before it has a quorum.
    fronts.serve_diagnostics(&api, &data_dir.socket())?;
    while let Some(raft) = member.raft()
        && tokio::time::timeout(WAIT_LOG_INTERVAL, raft.wait_until_verified()).await.is_err()
    {
        log_waiting_for_quorum(config, member, &*cluster).await;
    }
    let front = loop {
        let options = fronts.etcd_options(front_options(config.limits));
        match EtcdFront::new(Arc::clone(&store), Arc::clone(&cluster), options, tasks).await {
            Ok(front) => break front,
            Err(Error::Busy | Error::Unknown { .. }) => {
                log_waiting_for_quorum(config, member, &*cluster).await;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            // The PBFT roster does not list this member's key, or not yet. The member has logged
            // that.
            Err(Error::Denied { .. }) => tokio::time::sleep(RETRY_DELAY).await,
            Err(error) => return Err(error.into()),
        }
    };
    let api = api.with_client_keyspace(Arc::clone(&store), front.keyspace());
    let native = member.native_front(tasks).await?;
    let native = signing_key.into_iter().fold(native, synod_native::NativeFront::with_signer);
    let EtcdLimits { quota_bytes, history, .. } = config.limits;
    if quota_bytes.is_some() || history.is_some() {
        let work = budgets::set(Arc::clone(&store), front.keyspace(), quota_bytes, history);
        tasks.spawn(TaskKind::transient("budgets"), work);
    }
    fronts.serve(front, &api, native);
    pending_join::remove(data_dir);
    if let Some(discovery) = optional.discovery {
        discovery.serve(Arc::clone(&store), Arc::clone(&cluster), fronts).await?;
    }
    if let Some(zookeeper) = optional.zookeeper {
        zookeeper.serve(store, cluster, fronts).await?;
    }
    // External tools wait for this exact text.
    tracing::info!(name = config.name, "ready to serve client requests");
    systemd::ready("serving clients");
    pending().await
}

/// Logs why there is no quorum. A member whose address changed may list no missing peer: it reaches
/// them all, but they cannot reach it.
async fn log_waiting_for_quorum(
    config: &MemberConfig,
    member: &RunningMember,
    cluster: &dyn Cluster,
) {
    let missing = disconnected_peers(cluster).await.join(", ");
    match member.raft().and_then(|member| advertised_urls::address_change_hint(config, member)) {
        Some(hint) => {
            let missing = Some(missing).filter(|missing| !missing.is_empty());
            tracing::warn!(missing, "waiting for a quorum: {hint}");
            systemd::status(&format!("waiting for a quorum: {hint}"));
        }
        None if missing.is_empty() && member.raft().is_some() => {
            let status = format!(
                "waiting for a quorum: no peer is missing; an election starts after one to two \
                 times --election-timeout ({} ms), which must exceed the round-trip time",
                config.timing.election.as_millis()
            );
            tracing::info!("{status}");
            systemd::status(&status);
        }
        None => {
            tracing::info!(missing, "waiting for a quorum");
            systemd::status(&format!("waiting for a quorum; missing: {missing}"));
        }
    }
}

/// Returns the display names of the disconnected peers.
async fn disconnected_peers(cluster: &dyn Cluster) -> Vec<String> {
    let peers = cluster.metrics().map(|metrics| metrics.peers).unwrap_or_default();
    let members = cluster.members(Consistency::Serializable).await.unwrap_or_default();
    let is_missing = |member: &MemberInfo| {
        peers.iter().any(|peer| peer.member == member.id && !peer.is_connected)
    };
    let missing = members.into_iter().filter(is_missing);
    missing.map(|member| synod_api::ClusterMember::from(member).display_name().to_owned()).collect()
}

pub fn front_options(limits: EtcdLimits) -> synod_etcd::EtcdFrontOptions {
    let defaults = synod_etcd::EtcdFrontOptions::default();
    let (interval, timeout) = limits.ping;
    let is_ping_enabled = ![interval, timeout].contains(&Some(Duration::ZERO));
    synod_etcd::EtcdFrontOptions {
        quota_bytes: limits.quota_bytes.unwrap_or(defaults.quota_bytes),
        request_bytes_max: limits.request_bytes_max.unwrap_or(defaults.request_bytes_max),
        txn_ops_max: limits.txn_ops_max.unwrap_or(defaults.txn_ops_max),
        progress_interval: limits.progress_interval.unwrap_or(defaults.progress_interval),
        token_ttl: limits.token_ttl.unwrap_or(defaults.token_ttl),
        ping_interval: interval.or(defaults.ping_interval).filter(|_| is_ping_enabled),
        ping_timeout: timeout.unwrap_or(defaults.ping_timeout),
        ..defaults
    }
}
