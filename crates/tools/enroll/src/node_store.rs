//! A node's connection to the store: a server uses its own member, and a worker any server.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use synod_controller::list;
use synod_datadir::DataDir;
use synod_nodes::{NodeDirectory, NodeRole};
use synod_operation::{Failure, FailureKind};
use synod_peers::{NodeIdentity, Peers};
use synod_remote::{RemoteOptions, RemoteSecurity, RemoteStore};
use synod_store::{Cluster, Consistency, KeyRange, SYNOD};
use synod_task::{TaskKind, Tasks};
use tokio::time::sleep;

use crate::ServerMember;
use crate::server_list::{self, dial_order};

/// Longer than an election, and short enough to renew the node's lease at another server.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(2500);
/// Connecting to a unix socket is cheap, and the daemon waits for it.
const MEMBER_BACKOFF_MAX: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct NodeStore {
    pub store: RemoteStore,
    pub peers: Peers,
    pub member: Option<ServerMember>,
}

impl NodeStore {
    /// Starts a server's member, and connects to the store.
    ///
    /// # Errors
    /// Fails with [`FailureKind::Unreachable`] if no quorum responds. The member keeps running, and
    /// the call may be repeated.
    pub async fn open(data_dir: &DataDir, identity: NodeIdentity, tasks: &Tasks) -> Result<Self> {
        let tasks = tasks.child();
        Box::pin(Self::start(data_dir, identity, &tasks)).await.inspect_err(|_| tasks.cancel())
    }

    async fn start(data_dir: &DataDir, identity: NodeIdentity, tasks: &Tasks) -> Result<Self> {
        let settings = &identity.settings;
        let is_server = settings.role == NodeRole::Server;
        let member = is_server.then(|| ServerMember::new(data_dir)).transpose()?;
        if let Some(member) = &member {
            member.supervise(settings, tasks).await?;
        }
        let unreachable = |error: synod_store::Error| {
            let message = match &member {
                Some(member) => format!(
                    "this server's member has no quorum or does not run ({error}); see its log in {}",
                    member.log_directory().display()
                ),
                None => format!("no server serves this node: {error}"),
            };
            Failure::new(FailureKind::Unreachable, message)
        };
        let options = store_options(data_dir, &identity)?;
        let store = RemoteStore::connect(options.clone()).await.map_err(unreachable)?;
        let (directory, follow) =
            NodeDirectory::watch(Arc::new(store.clone())).await.map_err(unreachable)?;
        tasks.spawn(TaskKind::long_running("node-directory"), follow);
        let save = server_list::save_changes(data_dir.clone(), directory.clone());
        tasks.spawn(TaskKind::transient("server-list"), save);
        if is_server {
            let promotion = promote_when_live(store.clone(), settings.name.clone());
            tasks.spawn(TaskKind::transient("member-promotion"), promotion);
        } else {
            let follow = server_list::follow(data_dir.clone(), store.clone(), options);
            tasks.spawn(TaskKind::transient("server-follower"), follow);
        }
        let peers = Peers::new(data_dir.path(), identity, directory, tasks.child())?;
        Ok(Self { store, peers, member })
    }
}

/// The connection has its own tasks, so that components can release their leases while they stop.
/// It closes with its last handle.
fn store_options(data_dir: &DataDir, identity: &NodeIdentity) -> Result<RemoteOptions> {
    if identity.settings.role == NodeRole::Worker {
        return api_port_options(identity);
    }
    let socket = format!("unix:{}", ServerMember::new(data_dir)?.native_socket().display());
    Ok(RemoteOptions { backoff_max: MEMBER_BACKOFF_MAX, ..RemoteOptions::new([socket]) })
}

fn api_port_options(identity: &NodeIdentity) -> Result<RemoteOptions> {
    Ok(RemoteOptions {
        security: RemoteSecurity::Tls(identity.credentials.server_client_config()?),
        failover_timeout: Some(FAILOVER_TIMEOUT),
        ..RemoteOptions::new(dial_order(&identity.settings))
    })
}

/// Gives a new server's member its vote, once the rest of the node works.
async fn promote_when_live(store: RemoteStore, name: String) {
    while !is_voter(&store).await {
        if is_live(&store, &name).await
            && let Err(error) = store.promote_member(store.member_id()).await
        {
            tracing::debug!(%error, "this server's member is not a voter yet");
        }
        // The store has no event for a learner that has caught up.
        sleep(POLL_INTERVAL).await;
    }
}

async fn is_voter(store: &RemoteStore) -> bool {
    let members = store.members(Consistency::Linearizable).await.unwrap_or_default();
    members.iter().any(|member| member.id == store.member_id() && !member.is_learner)
}

async fn is_live(store: &RemoteStore, name: &str) -> bool {
    let listing = list(store, SYNOD, &[KeyRange::key(format!("nodes/{name}"))]).await;
    listing.is_ok_and(|listing| !listing.kvs.is_empty())
}

/// Waits until the node has reported to the servers, and a server's member votes.
pub async fn wait_until_live(data_dir: &DataDir) -> Result<()> {
    loop {
        if let Some(identity) = NodeIdentity::load(data_dir.path())?
            && let Ok(store) = RemoteStore::connect(store_options(data_dir, &identity)?).await
            && is_live(&store, &identity.settings.name).await
            && (identity.settings.role == NodeRole::Worker || is_voter(&store).await)
        {
            return Ok(());
        }
        // The daemon does not report these steps to other processes.
        sleep(POLL_INTERVAL).await;
    }
}
