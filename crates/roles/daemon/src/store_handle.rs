//! Opens the daemon's store: an embedded member, a local cluster or an external store.

use std::fs;
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use synod_datadir::{
    DataDir, ExternalStore, LocalCluster, StoreChoice, StoreMembers, start_failure,
};
use synod_enroll::{NodeStore, ServerMember};
use synod_member::{Member, MemberAnnouncement, OpenMemberError};
use synod_operation::{Failure, FailureKind};
use synod_peers::{NodeIdentity, Peers};
use synod_store::{Cluster, Store};
use synod_sys::file::{Durability, replace};
use synod_task::Tasks;

use crate::options::DaemonOptions;
use crate::{flight_recorder, member_tracker};

/// The node's name on a single machine.
pub(crate) const NODE: &str = "local";

const SUPERVISOR_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The daemon's store, with any members that the daemon runs for it.
pub struct StoreHandle {
    pub store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    /// This node's name in the store.
    pub node: String,
    /// The other nodes, if this daemon belongs to a cluster.
    pub peers: Option<Peers>,
    members: OwnedMembers,
}

/// The store members that this daemon runs.
enum OwnedMembers {
    /// Member processes, and the tasks that supervise them.
    Cluster(LocalCluster, Tasks),
    /// One member, in this process.
    Embedded(Box<Member>),
    None,
    /// A server's member process, which keeps running without the daemon.
    Server(ServerMember),
}

impl StoreHandle {
    /// Opens the store that the data directory uses.
    pub async fn open(
        data_dir: &DataDir,
        daemon_options: &DaemonOptions,
        tasks: &Tasks,
    ) -> Result<Self> {
        synod_enroll::init::resume(data_dir, NODE).await?;
        if let Some(identity) = NodeIdentity::load(data_dir.path())? {
            return Self::open_node(data_dir, identity, tasks).await;
        }
        match StoreChoice::load(data_dir)? {
            StoreChoice::Embedded => Self::open_member(data_dir, daemon_options, tasks),
            StoreChoice::Members(size) => {
                let local = LocalCluster::new(data_dir, size)?;
                let supervisors = tasks.child();
                local.supervise(&supervisors)?;
                let connected = local.connect(tasks).await;
                let members = OwnedMembers::Cluster(local, supervisors);
                match connected {
                    Ok((store, cluster)) => {
                        Ok(Self { store, cluster, node: NODE.into(), peers: None, members })
                    }
                    Err(error) => {
                        members.stop().await;
                        Err(error)
                    }
                }
            }
            StoreChoice::External(url) => {
                let cached_members = StoreMembers::load(data_dir, &url);
                let external = ExternalStore::connect(&url, cached_members.as_ref(), tasks).await?;
                let (store, cluster) = external.handles();
                tracing::info!(store = %url, "using an external store");
                member_tracker::start(data_dir, url, external, tasks).await;
                Ok(Self {
                    store,
                    cluster,
                    node: node_name(data_dir)?,
                    peers: None,
                    members: OwnedMembers::None,
                })
            }
        }
    }

    async fn open_node(data_dir: &DataDir, identity: NodeIdentity, tasks: &Tasks) -> Result<Self> {
        let NodeStore { store, peers, member } = NodeStore::open(data_dir, identity, tasks).await?;
        Ok(Self {
            store: Arc::new(store.clone()),
            cluster: Arc::new(store),
            node: peers.name().to_owned(),
            peers: Some(peers),
            members: member.map_or(OwnedMembers::None, OwnedMembers::Server),
        })
    }

    fn open_member(
        data_dir: &DataDir,
        daemon_options: &DaemonOptions,
        tasks: &Tasks,
    ) -> Result<Self> {
        let mut options = synod_member::MemberOptions::new(data_dir.store());
        options.tasks = tasks.child();
        options.flight_recorder_bytes =
            daemon_options.flight_recorder.as_deref().map(flight_recorder::parse).transpose()?;
        let member = Member::open(options).map_err(start_failure::from_open_error)?;
        member.announce(MemberAnnouncement {
            name: NODE.to_owned(),
            ..MemberAnnouncement::default()
        });
        let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
        Ok(Self {
            store,
            cluster,
            node: NODE.to_owned(),
            peers: None,
            members: OwnedMembers::Embedded(Box::new(member)),
        })
    }

    /// Waits for the embedded member to stop, and returns the reason. Never completes for a store
    /// in other processes, whose outages are temporary.
    pub(crate) async fn stopped(&self) -> String {
        match &self.members {
            OwnedMembers::Embedded(member) => member.stopped().await,
            OwnedMembers::Cluster(..) | OwnedMembers::None | OwnedMembers::Server(_) => {
                pending().await
            }
        }
    }

    /// Returns the admin sockets of the local member processes.
    pub(crate) fn sockets(&self) -> Vec<PathBuf> {
        match &self.members {
            OwnedMembers::Cluster(local, _) => local.sockets(),
            OwnedMembers::Embedded(_) | OwnedMembers::None => Vec::new(),
            OwnedMembers::Server(member) => vec![member.data_dir().socket()],
        }
    }

    /// Stops the daemon's own members. Call it after all users of the store have stopped.
    pub async fn close(self) {
        self.members.stop().await;
    }
}

impl OwnedMembers {
    async fn stop(self) {
        match self {
            Self::Cluster(local, supervisors) => {
                // `shutdown` logs overdue tasks.
                let _ = supervisors.shutdown(SUPERVISOR_SHUTDOWN_TIMEOUT).await;
                if let Err(error) = local.stop().await {
                    tracing::error!("{error:#}");
                }
            }
            Self::Embedded(member) => member.shutdown().await,
            Self::None | Self::Server(_) => {}
        }
    }
}

/// Loads or generates a node name. It must be unique in the store, because each daemon runs the
/// instances placed on its node.
fn node_name(data_dir: &DataDir) -> Result<String> {
    const BYTES: usize = 4;
    let path = data_dir.node();
    if let Ok(name) = fs::read_to_string(&path) {
        return Ok(name.trim().to_owned());
    }
    let number = synod_sys::random::hex(BYTES).context("failed to generate the node's name")?;
    let name = format!("{NODE}-{number}");
    replace(&path, format!("{name}\n").as_bytes(), Durability::Durable)
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(name)
}

/// An upper bound on startup writes besides the log segment.
const EXTRA_STARTUP_BYTES: u64 = 1 << 20;

/// Clarifies a startup error if the store has stopped, or if the embedded store is busy because it
/// waits for disk space.
pub(crate) fn explain_store_error(data_dir: &DataDir, error: anyhow::Error) -> anyhow::Error {
    let is_busy = match error.chain().find_map(|cause| cause.downcast_ref()) {
        Some(synod_store::Error::Stopped { .. }) => {
            return Failure::new(FailureKind::Failed, format!("{error:#} [SYN-0009]")).into();
        }
        cause => matches!(cause, Some(synod_store::Error::Busy)),
    };
    let options = synod_member::MemberOptions::new(data_dir.store());
    let (path, needed) = (options.data_dir, options.replica.segment_bytes.into());
    if !is_busy
        || !matches!(StoreChoice::load(data_dir), Ok(StoreChoice::Embedded))
        || synod_sys::file::has_free_space(&path, needed + EXTRA_STARTUP_BYTES)
    {
        return error;
    }
    start_failure::from_open_error(OpenMemberError::DiskFull { path, needed })
}
