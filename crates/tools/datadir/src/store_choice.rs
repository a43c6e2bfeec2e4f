//! Selects a data directory's store: embedded, a local cluster or an external cluster.
//!
//! The choice is saved in the directory, so that later daemons find the same apps.

use std::str::FromStr;
use std::time::Duration;
use std::{fmt, fs, io};

use anyhow::{Context, Result};
use synod_agent::offline;
use synod_jobs::AssignmentWatch;
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;
use synod_sys::file::{Durability, replace};
use synod_sys::lock::LockFile;
use synod_task::Tasks;

use crate::data_dir::DataDir;
use crate::external_store::ExternalStore;
use crate::local_cluster::LocalCluster;
use crate::store_members::StoreMembers;
use crate::store_url::StoreUrl;

/// The store that holds a daemon's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StoreChoice {
    /// An externally managed cluster.
    External(StoreUrl),
    /// A local cluster with this many members.
    Members(u8),
    /// One member in the daemon's process.
    #[default]
    Embedded,
}

/// Indicates whether a new choice is already in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChoiceEffect {
    /// The running daemon cannot switch: it has other credentials, is bound to the cluster from
    /// before a restore, or is an earlier release.
    ForNextDaemon,
    InUse,
}

/// The relation of a new URL's cluster to the one that holds the directory's apps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClusterRelation {
    /// The cluster has a different id but holds this directory's instances, as after a restore.
    Restored,
    Unrelated,
    Same,
}

/// The wait for a running daemon to pick up a new member list.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The prefix of `members:N`.
const MEMBERS_PREFIX: &str = "members:";

impl FromStr for StoreChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "own" {
            return Ok(Self::Embedded);
        }
        match text.strip_prefix(MEMBERS_PREFIX).map(str::parse) {
            Some(Ok(size)) => Ok(Self::Members(size)),
            _ => text.parse().map(Self::External),
        }
    }
}

impl fmt::Display for StoreChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::External(url) => url.fmt(f),
            Self::Members(size) => write!(f, "{MEMBERS_PREFIX}{size}"),
            Self::Embedded => f.write_str("own"),
        }
    }
}

impl StoreChoice {
    /// Reads the directory's saved choice.
    pub fn load(data_dir: &DataDir) -> Result<Self> {
        let path = data_dir.store_choice();
        let Some(text) = DataDir::read_trusted(&path)? else { return Ok(Self::Embedded) };
        text.trim().parse().map_err(anyhow::Error::msg).with_context(|| {
            format!("{} can't be read; delete it to use the daemon's own store", path.display())
        })
    }

    /// Returns whether the directory's store may hold state. Always true unless the store is
    /// embedded.
    pub fn may_have_state(data_dir: &DataDir) -> Result<bool> {
        Ok(Self::load(data_dir)? != Self::Embedded
            || data_dir.store().exists()
            || NodeSettings::load(data_dir.path())?.is_some())
    }

    /// Makes this the directory's store, if it is usable. While a daemon or instance runs, only
    /// another URL of the same store is accepted, so that nothing running is left behind in the old
    /// one.
    pub async fn choose(&self, data_dir: &DataDir) -> Result<ChoiceEffect> {
        let current = Self::load(data_dir)?;
        if current == *self {
            return Ok(ChoiceEffect::InUse);
        }
        if let Some(NodeSettings { name, .. }) = NodeSettings::load(data_dir.path())? {
            let message = format!(
                "this machine is node {name}, and uses its cluster's store; leave out --store and \
                 --members, or specify another directory with --data-dir [SYN-0015]"
            );
            return Err(Failure::new(FailureKind::Conflict, message).into());
        }
        let has_daemon = LockFile::holder(&data_dir.lock())?.is_some();
        if has_daemon || offline::is_any_running(data_dir.path())? {
            return match (&current, self) {
                (Self::External(old), Self::External(new)) if new.has_same_protocol(old) => {
                    let relation = cluster_relation(data_dir, old, new).await?;
                    if relation == ClusterRelation::Unrelated {
                        return Err(self.conflict(&current, data_dir).into());
                    }
                    self.save(data_dir)?;
                    let can_switch =
                        relation == ClusterRelation::Same && new.differs_only_in_members(old);
                    let is_in_use =
                        !has_daemon || can_switch && wait_for_switch(data_dir, new).await;
                    Ok(if is_in_use { ChoiceEffect::InUse } else { ChoiceEffect::ForNextDaemon })
                }
                _ => Err(self.conflict(&current, data_dir).into()),
            };
        }
        if let Self::Members(size) = current {
            // Stop any members left by a killed daemon.
            LocalCluster::new(data_dir, size)?.stop().await?;
        }
        if let Self::External(url) = self {
            let tasks = Tasks::new();
            ExternalStore::connect(url, None, &tasks).await?;
            tasks.cancel();
        }
        data_dir.create()?;
        self.save(data_dir)?;
        Ok(ChoiceEffect::InUse)
    }

    fn conflict(&self, current: &Self, data_dir: &DataDir) -> Failure {
        let message = format!(
            "{} keeps its apps in {}, and not in {}; stop them with `synod down --all` and any \
             remaining daemon with `synod daemon stop`, or specify another directory with \
             --data-dir [SYN-0015]",
            data_dir.path().display(),
            current.description(),
            self.description()
        );
        Failure::new(FailureKind::Conflict, message)
    }

    fn description(&self) -> String {
        match self {
            Self::External(url) => format!("the store {url}"),
            Self::Members(size) => format!("a cluster of {size} members on this machine"),
            Self::Embedded => "a store of its own".into(),
        }
    }

    fn save(&self, data_dir: &DataDir) -> Result<()> {
        let path = data_dir.store_choice();
        let written = match self {
            Self::Embedded => match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
            other => replace(&path, format!("{other}\n").as_bytes(), Durability::Durable),
        };
        written.with_context(|| format!("cannot write {}", path.display()))
    }
}

async fn cluster_relation(
    data_dir: &DataDir,
    old: &StoreUrl,
    new: &StoreUrl,
) -> Result<ClusterRelation> {
    let tasks = Tasks::new();
    let store = ExternalStore::connect(new, None, &tasks).await?;
    let unusable = |error: synod_store::Error| {
        let message = format!("the store {new} cannot be used, and nothing was changed: {error}");
        Failure::new(FailureKind::Unreachable, message)
    };
    let new_cluster = store.list_members().await.map_err(unusable)?.cluster;
    let cached = StoreMembers::load(data_dir, old).and_then(|cached| cached.cluster());
    let relation = match DataDir::read_trusted(&data_dir.node())? {
        _ if cached == Some(new_cluster) => ClusterRelation::Same,
        Some(node) => {
            let (assigned, _) =
                AssignmentWatch::open(store.handles().0, node.trim()).await.map_err(unusable)?;
            if assigned.is_empty() { ClusterRelation::Unrelated } else { ClusterRelation::Restored }
        }
        None => ClusterRelation::Unrelated,
    };
    tasks.cancel();
    Ok(relation)
}

/// Waits for the daemon to record that it uses `url`. Returns `false` on timeout.
async fn wait_for_switch(data_dir: &DataDir, url: &StoreUrl) -> bool {
    let switched = async {
        while StoreMembers::load(data_dir, url).is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(SWITCH_TIMEOUT, switched).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choice_round_trips() {
        for text in ["own", "members:3", "synod://a:1,b:2"] {
            assert_eq!(text.parse::<StoreChoice>().expect("a choice").to_string(), text);
        }
        assert!("members:many".parse::<StoreChoice>().is_err());
    }
}
