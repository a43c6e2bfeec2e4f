//! Determines the member's identity and its peer credentials.
//!
//! A non-empty data directory defines the identity, regardless of the flags. With an empty one, the
//! member creates or joins a cluster. The directory also holds the member's certificate and, on the
//! member started with `--init`, the authority. When run as etcd, the member uses the operator's
//! certificates instead.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use synod_crypto::{ClusterCa, ClusterTrust, HostCredentials, MemberCredentials, MemberIdentity};
use synod_datadir::DataDir;
pub use synod_datadir::credentials::authority_file;
use synod_datadir::credentials::credentials_file;
use synod_member::{
    ClusterBootstrap, JoinClusterError, JoinRequest, PeerNetworkOptions, StoreIdentity,
    host_and_port, identity, join, query_cluster_id, split_url,
};
use synod_net::{JoinRequestError, JoinSecurity, PeerSecurity};
use synod_operation::{Failure, FailureKind};
use synod_sys::file::{Durability, replace};

use crate::config::{
    BootstrapMode, InsecureListenPolicy, JoinConfig, ListenAddress, MemberConfig, PeerTlsFiles,
    usage_error,
};
use crate::pending_join;

const JOIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest that a restart waits for the id of the cluster that `--join` names.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(1);
/// Joining is retried, because members that are started together may come up in any order.
const JOIN_ATTEMPTS: u32 = 30;
/// The longest that a busy cluster is retried. An earlier learner may need a long time to catch up
/// and free its slot.
const BUSY_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the bootstrap configuration, if the directory is empty, and the peer network options.
/// Joins the cluster if needed.
pub(crate) async fn resolve(
    config: &MemberConfig,
    data_dir: &DataDir,
) -> Result<(Option<ClusterBootstrap>, Option<PeerNetworkOptions>)> {
    let stored_identity =
        identity(&data_dir.store()).map_err(synod_datadir::start_failure::from_open_error)?;
    if let Some(stored_identity) = stored_identity {
        check_join_target(config, data_dir, stored_identity).await?;
        tracing::info!(
            "using the identity in the data directory; --initial-cluster and --join have no \
             effect"
        );
        if config.creates_authority && !credentials_file(data_dir).exists() {
            tracing::warn!(
                "--init has no effect: it makes certificates only for an empty data directory, and this \
                 one has data and no certificate. To have certificates, restore the backup with `synod \
                 snapshot restore --authority FILE`, or pass --peer-cert, --peer-key and --peer-ca"
            );
        }
        return Ok((None, peer_network_options(config, data_dir)?));
    }
    let bootstrap = match &config.bootstrap_mode {
        BootstrapMode::New(cluster) => {
            let bootstrap =
                cluster.bootstrap_config(&config.name).map_err(|e| usage_error(e.to_string()))?;
            if config.creates_authority {
                let authority = ClusterCa::create(bootstrap.identity().cluster)?;
                issue_certificate(
                    data_dir,
                    &authority,
                    bootstrap.identity(),
                    &config.advertise_peer,
                )?;
            }
            bootstrap
        }
        BootstrapMode::Join(cluster) => {
            match pending_join::resume(config, data_dir, cluster.token.as_ref())? {
                Some(bootstrap) => bootstrap,
                None => join_any(config, data_dir, cluster).await?,
            }
        }
    };
    Ok((Some(bootstrap), peer_network_options(config, data_dir)?))
}

/// Fails if `--join` points to another cluster than the directory's. A non-empty directory never
/// joins, so starting it would revive the old cluster against the operator's intent.
async fn check_join_target(
    config: &MemberConfig,
    data_dir: &DataDir,
    stored_identity: StoreIdentity,
) -> Result<()> {
    let BootstrapMode::Join(JoinConfig { peers, token, may_add: true }) = &config.bootstrap_mode
    else {
        return Ok(());
    };
    // After `--force-new-cluster`, a leftover `--join` still names the old cluster, so a mismatch
    // is expected.
    if data_dir.force_report().exists() {
        return Ok(());
    }
    let security = match token {
        Some(token) => JoinSecurity::Trust(ClusterTrust::Digest(token.ca_digest())),
        None => non_member_security(
            peer_network_options(config, data_dir)?.map(|network| network.security),
        ),
    };
    for address in peers.iter().map(|url| host_and_port(url).unwrap_or_else(|| url.clone())) {
        let found = query_cluster_id(&address, security.clone(), CLUSTER_ID_TIMEOUT).await;
        if let Some(other) = found.filter(|found| *found != stored_identity.cluster) {
            let message = format!(
                "{} holds a member of cluster {}, but --join leads to cluster {other} at {address}; \
                 nothing was changed. To join that cluster, move the directory aside. To run the \
                 member that it holds, leave out --join [SYN-0019]",
                data_dir.path().display(),
                stored_identity.cluster
            );
            return Err(Failure::new(FailureKind::Conflict, message).into());
        }
    }
    Ok(())
}

/// Returns the security for authenticating members without identifying as one.
pub(crate) fn non_member_security(security: Option<PeerSecurity>) -> JoinSecurity {
    match security {
        Some(PeerSecurity::MemberCertificates(credentials)) => JoinSecurity::Trust(
            ClusterTrust::Authority(credentials.authority_certificate().clone()),
        ),
        Some(PeerSecurity::HostCertificates(credentials)) => {
            JoinSecurity::HostCertificates(credentials)
        }
        _ => JoinSecurity::None,
    }
}

/// Returns the name that the member last started with.
pub fn saved_name(data_dir: &DataDir) -> Result<Option<String>> {
    let name = DataDir::read_trusted(&data_dir.member_name())?;
    Ok(name.map(|name| name.trim().to_owned()))
}

/// Saves the member's name, for later starts that give none.
pub fn save_name(data_dir: &DataDir, name: &str) -> Result<()> {
    if saved_name(data_dir)?.as_deref() == Some(name) {
        return Ok(());
    }
    let path = data_dir.member_name();
    let written = replace(&path, format!("{name}\n").as_bytes(), Durability::Durable);
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Saves `authority` in the data directory, and issues the member a certificate for the hosts of
/// `urls`.
pub fn issue_certificate(
    data_dir: &DataDir,
    authority: &ClusterCa,
    StoreIdentity { cluster, member }: StoreIdentity,
    urls: &[String],
) -> Result<()> {
    let hosts = urls.iter().filter_map(|url| split_url(url).ok());
    let hosts: Vec<String> = hosts.map(|(host, _, _)| host.to_owned()).collect();
    let credentials = authority.credentials(MemberIdentity { cluster, member }, &hosts)?;
    credentials.save(&credentials_file(data_dir))?;
    Ok(authority.save(&authority_file(data_dir))?)
}

async fn join_any(
    config: &MemberConfig,
    data_dir: &DataDir,
    join_config: &JoinConfig,
) -> Result<ClusterBootstrap> {
    if join_config.peers.is_empty() {
        let message = "there is no member to join: --initial-cluster names only this member, but with \
             --initial-cluster-state existing it must also name the running members";
        return Err(usage_error(message.to_owned()).into());
    }
    check_peer_port(config)?;
    let operator_credentials = host_credentials(config)?;
    let mut last_error = None;
    let (mut attempts, started) = (0, Instant::now());
    while attempts < JOIN_ATTEMPTS {
        attempts += 1;
        let mut protocol_error = None;
        for url in &join_config.peers {
            let address = host_and_port(url).unwrap_or_else(|| url.clone());
            let request = JoinRequest {
                peer_urls: config.advertise_peer.clone(),
                token: join_config.token.clone(),
                host_credentials: operator_credentials.clone(),
                may_add: join_config.may_add,
                feature_level: config.feature_level,
                allow_insecure: config.insecure_listen != InsecureListenPolicy::Deny,
            };
            match join(&address, request).await {
                Ok((bootstrap, credentials)) => {
                    if let Some(credentials) = credentials {
                        pending_join::save(
                            config,
                            data_dir,
                            join_config.token.as_ref(),
                            &bootstrap,
                        )?;
                        credentials.save(&credentials_file(data_dir))?;
                    }
                    return Ok(bootstrap);
                }
                Err(JoinClusterError::Rejected(reason)) => {
                    return Err(Failure::new(
                        FailureKind::Conflict,
                        format!("{address}: {reason}"),
                    )
                    .into());
                }
                // Another URL may still be correct.
                Err(JoinClusterError::Request(error @ JoinRequestError::WrongProtocol(_))) => {
                    protocol_error = Some(error);
                }
                Err(error) => {
                    if matches!(error, JoinClusterError::Busy(_))
                        && started.elapsed() < BUSY_TIMEOUT
                    {
                        attempts = 0;
                    }
                    tracing::info!(address, %error, "the cluster can't be joined yet");
                    last_error = Some(error);
                }
            }
        }
        if let Some(error) = protocol_error {
            return Err(usage_error(error.to_string()).into());
        }
        tokio::time::sleep(JOIN_RETRY_DELAY).await;
    }
    let reason =
        last_error.map_or_else(|| "no member was named".to_owned(), |error| error.to_string());
    Err(Failure::new(
        FailureKind::Unreachable,
        format!("the cluster could not be joined: {reason}"),
    )
    .into())
}

/// Checks that the peer port is free. Otherwise joining would spend the token, and leave a learner
/// at another process's address.
fn check_peer_port(config: &MemberConfig) -> Result<(), Failure> {
    config.listen_peer.iter().try_for_each(|ListenAddress { address, .. }| {
        TcpListener::bind(address).map(drop).map_err(|error| {
            let message =
                format!("can't listen for peers on {address}: {error}; nothing was joined");
            Failure::new(FailureKind::Conflict, message)
        })
    })
}

fn host_credentials(config: &MemberConfig) -> Result<Option<HostCredentials>> {
    let open = |tls: &PeerTlsFiles| HostCredentials::open(&tls.certificate, &tls.key, &tls.ca);
    Ok(config.peer_tls.as_ref().map(open).transpose()?)
}

pub(crate) fn peer_network_options(
    config: &MemberConfig,
    data_dir: &DataDir,
) -> Result<Option<PeerNetworkOptions>> {
    let listen = match config.listen_peer[..] {
        [] => return Ok(None),
        [ref listen] => listen.address,
        _ => {
            return Err(
                usage_error("a member can listen for peers on only one address".into()).into()
            );
        }
    };
    let security = peer_security(config, data_dir, listen)?;
    let authority = authority_file(data_dir);
    let authority = authority.exists().then(|| ClusterCa::load(&authority)).transpose()?;
    Ok(Some(PeerNetworkOptions { listen, security, authority: authority.map(Arc::new) }))
}

/// Selects the authentication between members.
fn peer_security(
    config: &MemberConfig,
    data_dir: &DataDir,
    listen: SocketAddr,
) -> Result<PeerSecurity> {
    let credentials_path = credentials_file(data_dir);
    if credentials_path.exists() {
        if config.peer_tls.is_some() {
            tracing::warn!(
                "this cluster issues its own member certificates; the given peer certificate is \
                 ignored"
            );
        }
        return Ok(PeerSecurity::MemberCertificates(Arc::new(MemberCredentials::load(
            &credentials_path,
        )?)));
    }
    if let Some(credentials) = host_credentials(config)? {
        return Ok(PeerSecurity::HostCertificates(credentials));
    }
    if listen.ip().is_loopback() {
        return Ok(PeerSecurity::LoopbackOnly);
    }
    if config.insecure_listen == InsecureListenPolicy::Deny {
        let message = format!(
            "anyone who reaches {listen} could impersonate a member of the cluster; start the \
             first member with --init and the others with --join and a token, listen on \
             127.0.0.1, or pass --insecure-listen if the network is trusted [SYN-0014]"
        );
        return Err(Failure::new(FailureKind::Denied, message).into());
    }
    tracing::warn!(%listen, "anyone who reaches this address can impersonate a member");
    Ok(PeerSecurity::None)
}
