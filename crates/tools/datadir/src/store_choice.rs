//! Which store a data directory uses: one of its own, several members beside it, or a cluster elsewhere.
//!
//! The choice stays with the directory, so that every later daemon finds its apps again.

use std::str::FromStr;
use std::time::Duration;
use std::{fmt, fs, io};

use anyhow::{Context, Result};
use synod_agent::offline;
use synod_jobs::AssignmentWatch;
use synod_operation::{Failure, FailureKind};
use synod_sys::file::{Durability, replace};
use synod_sys::lock::LockFile;
use synod_task::Tasks;

use crate::data_dir::DataDir;
use crate::local_cluster::LocalCluster;
use crate::outside_store::OutsideStore;
use crate::store_members::StoreMembers;
use crate::store_url::StoreUrl;

/// Where a daemon keeps what it knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StoreChoice {
    /// In a cluster that others look after.
    Elsewhere(StoreUrl),
    /// In a cluster of so many members on this machine.
    Members(u8),
    /// In its own process.
    #[default]
    Own,
}

/// From when a choice counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chosen {
    /// The daemon that runs cannot take it: it has other credentials, is bound to the cluster from before a restore,
    /// or is of an earlier release.
    ForNextDaemon,
    InUse,
}

/// What the cluster behind a new list is to the one that keeps the directory's apps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kinship {
    /// Its id is not the known one, but it holds this directory's instances, as after a restore.
    Heir,
    None,
    Same,
}

/// How long a daemon may take to notice a new list, and how often to look whether it has.
const TAKEN_MAX: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(50);

/// How many members are named.
const MEMBERS: &str = "members:";

impl FromStr for StoreChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "own" {
            return Ok(Self::Own);
        }
        match text.strip_prefix(MEMBERS).map(str::parse) {
            Some(Ok(size)) => Ok(Self::Members(size)),
            _ => text.parse().map(Self::Elsewhere),
        }
    }
}

impl fmt::Display for StoreChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Elsewhere(url) => url.fmt(f),
            Self::Members(size) => write!(f, "{MEMBERS}{size}"),
            Self::Own => f.write_str("own"),
        }
    }
}

impl StoreChoice {
    /// What the directory's daemons use.
    pub fn of(data_dir: &DataDir) -> Result<Self> {
        let path = data_dir.store_choice();
        let Some(text) = DataDir::read(&path)? else { return Ok(Self::Own) };
        text.trim().parse().map_err(anyhow::Error::msg).with_context(|| {
            format!("{} can't be read; delete it to use the daemon's own store", path.display())
        })
    }

    /// Whether a daemon of this directory may have kept something: always, where others keep it, too.
    pub fn is_begun(data_dir: &DataDir) -> Result<bool> {
        Ok(Self::of(data_dir)? != Self::Own || data_dir.store().exists())
    }

    /// Has the directory's daemons use this store, if it can be used. Nothing that runs may be left behind in the
    /// one before, so while something runs only another way to the same store is taken.
    pub async fn choose(&self, data_dir: &DataDir) -> Result<Chosen> {
        let used = Self::of(data_dir)?;
        if used == *self {
            return Ok(Chosen::InUse);
        }
        let has_daemon = LockFile::holder(&data_dir.lock())?.is_some();
        if has_daemon || offline::is_any_running(data_dir.path())? {
            return match (&used, self) {
                (Self::Elsewhere(old), Self::Elsewhere(new)) if new.speaks_like(old) => {
                    let kinship = kinship(data_dir, old, new).await?;
                    if kinship == Kinship::None {
                        return Err(self.conflict(&used, data_dir).into());
                    }
                    self.remember(data_dir)?;
                    let may_take = kinship == Kinship::Same && new.is_reached_like(old);
                    let is_in_use = !has_daemon || may_take && is_taken(data_dir, new).await;
                    Ok(if is_in_use { Chosen::InUse } else { Chosen::ForNextDaemon })
                }
                _ => Err(self.conflict(&used, data_dir).into()),
            };
        }
        if let Self::Members(size) = used {
            // Those of a daemon that was killed.
            LocalCluster::new(data_dir, size)?.stop().await?;
        }
        if let Self::Elsewhere(url) = self {
            let tasks = Tasks::new();
            OutsideStore::connect(url, None, &tasks).await?;
            tasks.cancel();
        }
        data_dir.create()?;
        self.remember(data_dir)?;
        Ok(Chosen::InUse)
    }

    fn conflict(&self, used: &Self, data_dir: &DataDir) -> Failure {
        let message = format!(
            "{} keeps its apps in {}, and not in {}; end them with `synod down --all`, and a daemon \
             that stays with `synod daemon stop`, or name another directory with --data-dir \
             [SYN-0015]",
            data_dir.path().display(),
            used.description(),
            self.description()
        );
        Failure::new(FailureKind::Conflict, message)
    }

    fn description(&self) -> String {
        match self {
            Self::Elsewhere(url) => format!("the store {url}"),
            Self::Members(size) => format!("a cluster of {size} members on this machine"),
            Self::Own => "a store of its own".into(),
        }
    }

    fn remember(&self, data_dir: &DataDir) -> Result<()> {
        let path = data_dir.store_choice();
        let written = match self {
            Self::Own => match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
            other => replace(&path, format!("{other}\n").as_bytes(), Durability::Durable),
        };
        written.with_context(|| format!("cannot write {}", path.display()))
    }
}

async fn kinship(data_dir: &DataDir, old: &StoreUrl, new: &StoreUrl) -> Result<Kinship> {
    let tasks = Tasks::new();
    let store = OutsideStore::connect(new, None, &tasks).await?;
    let unusable = |error: synod_store::Error| {
        let message = format!("the store {new} cannot be used, and nothing was changed: {error}");
        Failure::new(FailureKind::Unreachable, message)
    };
    let found = store.listing().await.map_err(unusable)?.cluster;
    let known = StoreMembers::of(data_dir, old).and_then(|known| known.cluster());
    let kinship = match DataDir::read(&data_dir.node())? {
        _ if known == Some(found) => Kinship::Same,
        Some(node) => {
            let (assigned, _) =
                AssignmentWatch::open(store.ports().0, node.trim()).await.map_err(unusable)?;
            if assigned.is_empty() { Kinship::None } else { Kinship::Heir }
        }
        None => Kinship::None,
    };
    tasks.cancel();
    Ok(kinship)
}

/// Whether the daemon writes down in time that it uses this list.
async fn is_taken(data_dir: &DataDir, url: &StoreUrl) -> bool {
    let noted = async {
        while StoreMembers::of(data_dir, url).is_none() {
            tokio::time::sleep(LOOK).await;
        }
    };
    tokio::time::timeout(TAKEN_MAX, noted).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_is_read_as_it_was_written() {
        for text in ["own", "members:3", "synod://a:1,b:2"] {
            assert_eq!(text.parse::<StoreChoice>().expect("a choice").to_string(), text);
        }
        assert!("members:many".parse::<StoreChoice>().is_err());
    }
}
