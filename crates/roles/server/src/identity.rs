//! Who the member is, and how others make sure of it.
//!
//! A data directory that holds data says so, whatever the arguments are. An empty one becomes a
//! member of a new cluster, or asks to be let into a running one. Certificates lie beside the data:
//! the member's own, and on the member that was started with `--init` the authority's. In the place of
//! etcd the operator's are used instead.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use synod_crypto::{ClusterCa, ClusterTrust, HostCredentials, MemberCredentials, MemberIdentity};
use synod_datadir::DataDir;
use synod_datadir::credentials::credentials_file;
use synod_member::{
    ClusterBootstrap, JoinClusterError, JoinRequest, PeerNetworkOptions, StoreIdentity,
    host_and_port, identity, join, query_cluster_id, split_url,
};
use synod_net::{JoinRequestError, JoinSecurity, PeerSecurity};
use synod_operation::{Failure, FailureKind};
use synod_sys::file::{Durability, replace};

use crate::config::{Config, Join, Listen, Openness, PeerTls, Start, usage};
use crate::joined;

/// The pause before a cluster that does not answer is asked again.
const AGAIN: Duration = Duration::from_secs(1);
/// How long the restart of a member waits for the cluster that its --join names.
const ASK_MAX: Duration = Duration::from_secs(1);
/// How often it is asked: members that are started together may come up in any order.
const TRIES: u32 = 30;
/// How long a cluster is asked that answers that it can't let anybody in now. One that joins before this one
/// may have much to read before it makes room.
const BUSY_MAX: Duration = Duration::from_secs(600);

/// What the member begins with if its directory is empty, and how it is reached.
pub(crate) async fn find(
    config: &Config,
    data_dir: &DataDir,
) -> Result<(Option<ClusterBootstrap>, Option<PeerNetworkOptions>)> {
    let known =
        identity(&data_dir.store()).map_err(synod_datadir::start_failure::from_open_error)?;
    if let Some(known) = known {
        refuse_other_cluster(config, data_dir, known).await?;
        tracing::info!(
            "the data directory says which member this is; --initial-cluster and --join change nothing"
        );
        if config.makes_authority && !credentials_file(data_dir).exists() {
            tracing::warn!(
                "--init has no effect: it makes certificates only for an empty data directory, and this \
                 one has data and no certificate. To have certificates, restore the backup with `synod \
                 snapshot restore --authority FILE`, or pass --peer-cert, --peer-key and --peer-ca"
            );
        }
        return Ok((None, network(config, data_dir)?));
    }
    let beginning = match &config.start {
        Start::New(cluster) => {
            let beginning =
                cluster.bootstrap_config(&config.name).map_err(|e| usage(e.to_string()))?;
            if config.makes_authority {
                let authority = ClusterCa::create(beginning.identity().cluster)?;
                certify(data_dir, &authority, beginning.identity(), &config.advertise_peer)?;
            }
            beginning
        }
        Start::Join(cluster) => match joined::resume(config, data_dir, cluster.token.as_ref())? {
            Some(beginning) => beginning,
            None => join_any(config, data_dir, cluster).await?,
        },
    };
    Ok((Some(beginning), network(config, data_dir)?))
}

/// A directory with data never joins. Were it started all the same, the operator who means to add its machine to a new
/// cluster would bring the old one back.
async fn refuse_other_cluster(
    config: &Config,
    data_dir: &DataDir,
    own: StoreIdentity,
) -> Result<()> {
    let Start::Join(Join { peers, token, may_add: true }) = &config.start else { return Ok(()) };
    // The flags of a forced member still name the old cluster.
    if data_dir.force_report().exists() {
        return Ok(());
    }
    let security = match token {
        Some(token) => JoinSecurity::Trust(ClusterTrust::Digest(token.authority())),
        None => stranger(network(config, data_dir)?.map(|network| network.security)),
    };
    for address in peers.iter().map(|url| host_and_port(url).unwrap_or_else(|| url.clone())) {
        let found = query_cluster_id(&address, security.clone(), ASK_MAX).await;
        if let Some(other) = found.filter(|found| *found != own.cluster) {
            let message = format!(
                "{} holds a member of cluster {}, but --join leads to cluster {other} at {address}; \
                 nothing was changed. To join that cluster, move the directory aside. To run the \
                 member that it holds, leave out --join [SYN-0019]",
                data_dir.path().display(),
                own.cluster
            );
            return Err(Failure::new(FailureKind::Conflict, message).into());
        }
    }
    Ok(())
}

/// How to make sure of members without speaking as one of them.
pub(crate) fn stranger(security: Option<PeerSecurity>) -> JoinSecurity {
    match security {
        Some(PeerSecurity::MemberCertificates(own)) => {
            JoinSecurity::Trust(ClusterTrust::Authority(own.authority_certificate().clone()))
        }
        Some(PeerSecurity::HostCertificates(credentials)) => {
            JoinSecurity::HostCertificates(credentials)
        }
        _ => JoinSecurity::None,
    }
}

/// What the member of this directory was called when it last started.
pub fn name_before(data_dir: &DataDir) -> Result<Option<String>> {
    let name = DataDir::read_trusted(&data_dir.member_name())?;
    Ok(name.map(|name| name.trim().to_owned()))
}

/// Notes what the member is called, for starts that do not say so.
pub fn keep_name(data_dir: &DataDir, name: &str) -> Result<()> {
    if name_before(data_dir)?.as_deref() == Some(name) {
        return Ok(());
    }
    let path = data_dir.member_name();
    let written = replace(&path, format!("{name}\n").as_bytes(), Durability::Durable);
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Where a member keeps the authority, if it has it.
pub fn authority_file(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("authority.pem")
}

/// Gives the data directory `authority`, and a certificate of it for the member that is reached at `urls`.
pub fn certify(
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

async fn join_any(config: &Config, data_dir: &DataDir, cluster: &Join) -> Result<ClusterBootstrap> {
    if cluster.peers.is_empty() {
        let message = "there is nobody to join: --initial-cluster names this member only, and with \
                       --initial-cluster-state existing it names those that run, too";
        return Err(usage(message.to_owned()).into());
    }
    try_peer_port(config)?;
    let hosts = host_credentials(config)?;
    let mut last = None;
    let (mut tries, begun) = (0, Instant::now());
    while tries < TRIES {
        tries += 1;
        let mut foreign = None;
        for url in &cluster.peers {
            let address = host_and_port(url).unwrap_or_else(|| url.clone());
            let request = JoinRequest {
                peer_urls: config.advertise_peer.clone(),
                token: cluster.token.clone(),
                host_credentials: hosts.clone(),
                may_add: cluster.may_add,
                feature_level: config.feature_level,
                allow_insecure: config.openness != Openness::Refused,
            };
            match join(&address, request).await {
                Ok((beginning, credentials)) => {
                    if let Some(credentials) = credentials {
                        joined::keep(config, data_dir, cluster.token.as_ref(), &beginning)?;
                        credentials.save(&credentials_file(data_dir))?;
                    }
                    return Ok(beginning);
                }
                Err(JoinClusterError::Rejected(reason)) => {
                    return Err(Failure::new(
                        FailureKind::Conflict,
                        format!("{address}: {reason}"),
                    )
                    .into());
                }
                // Others may be named rightly.
                Err(JoinClusterError::Request(error @ JoinRequestError::WrongProtocol(_))) => {
                    foreign = Some(error)
                }
                Err(error) => {
                    if matches!(error, JoinClusterError::Busy(_)) && begun.elapsed() < BUSY_MAX {
                        tries = 0;
                    }
                    tracing::info!(address, %error, "the cluster can't be joined yet");
                    last = Some(error);
                }
            }
        }
        if let Some(error) = foreign {
            return Err(usage(error.to_string()).into());
        }
        tokio::time::sleep(AGAIN).await;
    }
    let reason = last.map_or_else(|| "no member was named".to_owned(), |error| error.to_string());
    Err(Failure::new(
        FailureKind::Unreachable,
        format!("the cluster could not be joined: {reason}"),
    )
    .into())
}

/// A port that is taken should cost no token, and leave no learner at an address that is somebody else's.
fn try_peer_port(config: &Config) -> Result<(), Failure> {
    config.listen_peer.iter().try_for_each(|Listen { address, .. }| {
        TcpListener::bind(address).map(drop).map_err(|error| {
            let message =
                format!("can't listen for peers on {address}: {error}; nothing was joined");
            Failure::new(FailureKind::Conflict, message)
        })
    })
}

fn host_credentials(config: &Config) -> Result<Option<HostCredentials>> {
    let open = |tls: &PeerTls| HostCredentials::open(&tls.certificate, &tls.key, &tls.ca);
    Ok(config.peer_tls.as_ref().map(open).transpose()?)
}

pub(crate) fn network(config: &Config, data_dir: &DataDir) -> Result<Option<PeerNetworkOptions>> {
    let listen = match config.listen_peer[..] {
        [] => return Ok(None),
        [ref listen] => listen.address,
        _ => return Err(usage("other members reach this one at one address".into()).into()),
    };
    let security = security(config, data_dir, listen)?;
    let authority = authority_file(data_dir);
    let authority = authority.exists().then(|| ClusterCa::load(&authority)).transpose()?;
    Ok(Some(PeerNetworkOptions { listen, security, authority: authority.map(Arc::new) }))
}

/// How members make sure of each other.
fn security(config: &Config, data_dir: &DataDir, listen: SocketAddr) -> Result<PeerSecurity> {
    let own = credentials_file(data_dir);
    if own.exists() {
        if config.peer_tls.is_some() {
            tracing::warn!("this cluster makes its members' certificates; others are not shown");
        }
        return Ok(PeerSecurity::MemberCertificates(Arc::new(MemberCredentials::load(&own)?)));
    }
    if let Some(credentials) = host_credentials(config)? {
        return Ok(PeerSecurity::HostCertificates(credentials));
    }
    if listen.ip().is_loopback() {
        return Ok(PeerSecurity::LoopbackOnly);
    }
    if config.openness == Openness::Refused {
        let message = format!(
            "whoever reaches {listen} could speak for a member of the cluster; start the first member \
             with --init and the others with --join and a token, listen on 127.0.0.1, or say \
             --insecure-listen if the network keeps strangers out [SYN-0014]"
        );
        return Err(Failure::new(FailureKind::Denied, message).into());
    }
    tracing::warn!(%listen, "whoever reaches this address can speak for a member");
    Ok(PeerSecurity::None)
}
