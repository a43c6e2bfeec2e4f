//! Where a daemon keeps what it knows: in a member of its own, or elsewhere.

use std::fs;
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use synod_datadir::{
    DataDir, ExternalStore, LocalCluster, StoreChoice, StoreMembers, start_failure,
};
use synod_member::{Member, MemberAnnouncement, OpenMemberError};
use synod_operation::{Failure, FailureKind};
use synod_store::{Cluster, Store};
use synod_sys::file::{Durability, replace};
use synod_task::Tasks;

use crate::options::DaemonOptions;
use crate::{flight_recorder, member_tracker};

/// The one node of a laptop.
const NODE: &str = "local";

/// How long those who keep members running may take to let go of them.
const SUPERVISOR_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The store, and what of it is the daemon's to look after.
pub struct StoreHandle {
    pub store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    /// What this machine is called there.
    pub node: String,
    members: OwnedMembers,
}

/// What runs for the store on this machine.
enum OwnedMembers {
    /// Several members, each a process, and the tasks that keep them.
    Cluster(LocalCluster, Tasks),
    /// One member, in this process.
    Embedded(Box<Member>),
    None,
}

impl StoreHandle {
    /// Opens the store that the data directory uses.
    pub async fn open(data_dir: &DataDir, args: &DaemonOptions, tasks: &Tasks) -> Result<Self> {
        match StoreChoice::load(data_dir)? {
            StoreChoice::Embedded => Self::open_member(data_dir, args, tasks),
            StoreChoice::Members(size) => {
                let local = LocalCluster::new(data_dir, size)?;
                let supervisors = tasks.child();
                local.supervise(&supervisors)?;
                let connected = local.connect(tasks).await;
                let members = OwnedMembers::Cluster(local, supervisors);
                match connected {
                    Ok((store, cluster)) => Ok(Self { store, cluster, node: NODE.into(), members }),
                    Err(error) => {
                        members.stop().await;
                        Err(error)
                    }
                }
            }
            StoreChoice::External(url) => {
                let known = StoreMembers::load(data_dir, &url);
                let external = ExternalStore::connect(&url, known.as_ref(), tasks).await?;
                let (store, cluster) = external.handles();
                tracing::info!(store = %url, "apps are kept elsewhere");
                member_tracker::start(data_dir, url, external, tasks).await;
                Ok(Self { store, cluster, node: node_name(data_dir)?, members: OwnedMembers::None })
            }
        }
    }

    fn open_member(data_dir: &DataDir, args: &DaemonOptions, tasks: &Tasks) -> Result<Self> {
        let mut options = synod_member::MemberOptions::new(data_dir.store());
        options.tasks = tasks.child();
        options.flight_recorder_bytes =
            args.flight_recorder.as_deref().map(flight_recorder::parse).transpose()?;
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
            members: OwnedMembers::Embedded(Box::new(member)),
        })
    }

    /// Completes when the store has stopped by itself, with the reason. One in other processes comes
    /// back, or is waited for.
    pub(crate) async fn stopped(&self) -> String {
        match &self.members {
            OwnedMembers::Embedded(member) => member.stopped().await,
            OwnedMembers::Cluster(..) | OwnedMembers::None => pending().await,
        }
    }

    /// Where members that are processes of their own on this machine can be asked how they stand.
    pub(crate) fn sockets(&self) -> Vec<PathBuf> {
        match &self.members {
            OwnedMembers::Cluster(local, _) => local.sockets(),
            OwnedMembers::Embedded(_) | OwnedMembers::None => Vec::new(),
        }
    }

    /// Ends what runs here for the store, once nobody uses it any more.
    pub async fn close(self) {
        self.members.stop().await;
    }
}

impl OwnedMembers {
    async fn stop(self) {
        match self {
            Self::Cluster(local, supervisors) => {
                // What is overdue is logged.
                let _ = supervisors.shutdown(SUPERVISOR_SHUTDOWN_TIMEOUT).await;
                if let Err(error) = local.stop().await {
                    tracing::error!("{error:#}");
                }
            }
            Self::Embedded(member) => member.shutdown().await,
            Self::None => {}
        }
    }
}

/// A name that no other daemon of the same store has: each runs what is placed on its node.
fn node_name(data_dir: &DataDir) -> Result<String> {
    const BYTES: usize = 4;
    let path = data_dir.node();
    if let Ok(name) = fs::read_to_string(&path) {
        return Ok(name.trim().to_owned());
    }
    let number = synod_sys::random::hex(BYTES).context("no randomness for the node's name")?;
    let name = format!("{NODE}-{number}");
    replace(&path, format!("{name}\n").as_bytes(), Durability::Durable)
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(name)
}

/// What else a daemon writes when it starts, at most.
const EXTRA_STARTUP_BYTES: u64 = 1 << 20;

/// Says why the directory's own store does not work, if it has stopped or has no room for what it goes on with: on a
/// full disk it waits for some.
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
