//! The names and addresses of one app. The agent writes them to a file, and shims read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_sys::file::{self, Durability};

use crate::address::{create_directory, directory};

/// Shims of older versions read this too, so fields may only be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkTable {
    pub services: Vec<ServiceEntry>,
    /// The host's loopback ports that containers reach under the same address.
    pub loopback_ports: BTreeSet<u16>,
    /// The addresses of the instances that run on other nodes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub remote: BTreeSet<Ipv4Addr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery: Option<DiscoveryAddresses>,
    /// The port of `$SYNOD_URL`, which is one of `loopback_ports`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_port: Option<u16>,
    /// The address of the meshed process that has each fixed port. Without the mesh, the app's other
    /// processes reach it on loopback.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub process_ports: BTreeMap<u16, Ipv4Addr>,
}

/// The addresses on the host at which the daemon serves Consul's API, DNS and ZooKeeper's protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveryAddresses {
    pub consul: Option<SocketAddrV4>,
    pub dns: Option<SocketAddrV4>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<SocketAddrV4>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEntry {
    /// The service's name and aliases.
    pub names: Vec<String>,
    /// Must not change while the app runs, because programs cache it.
    pub address: Ipv4Addr,
    /// Maps the ports that go through the gateway to their stable loopback ports.
    pub stable_ports: BTreeMap<u16, u16>,
    /// Whether an instance is being replaced. The gateway then holds connections to
    /// `stable_ports`, which otherwise require a ready instance.
    pub is_updating: bool,
    pub instances: Vec<InstanceEntry>,
}

/// An instance that is starting, running or stopping.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceEntry {
    pub slot: u32,
    /// `None` without a private network.
    pub address: Option<Ipv4Addr>,
    pub hostname: Option<String>,
    /// False again once the instance drains.
    pub is_ready: bool,
}

impl NetworkTable {
    /// Replaces the table of `app`. Every later connection and query uses it.
    pub fn write(&self, data_dir: &Path, app: &str) -> io::Result<()> {
        create_directory(data_dir)?;
        file::replace(&path(data_dir, app), &serde_json::to_vec(self)?, Durability::Volatile)
    }

    pub fn read(data_dir: &Path, app: &str) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(path(data_dir, app))?)?)
    }

    pub fn remove(data_dir: &Path, app: &str) -> io::Result<()> {
        fs::remove_file(path(data_dir, app))
    }
}

fn path(data_dir: &Path, app: &str) -> PathBuf {
    directory(data_dir).join(format!("{app}.json"))
}

/// Caches a table until its file is replaced.
pub(crate) struct TableReader {
    path: PathBuf,
    /// The file that `table` came from, and its inode. Keeping it open prevents the inode's reuse.
    source: Option<(File, u64)>,
    table: NetworkTable,
}

impl TableReader {
    pub(crate) fn new(data_dir: &Path, app: &str) -> Self {
        Self { path: path(data_dir, app), source: None, table: NetworkTable::default() }
    }

    /// Returns the last table that could be read.
    pub(crate) fn current(&mut self) -> &NetworkTable {
        let _ = self.refresh();
        &self.table
    }

    fn refresh(&mut self) -> io::Result<()> {
        if self.source.as_ref().map(|(_, inode)| *inode) != Some(fs::metadata(&self.path)?.ino()) {
            let file = File::open(&self.path)?;
            let inode = file.metadata()?.ino();
            self.table = serde_json::from_str(&io::read_to_string(&file)?)?;
            self.source = Some((file, inode));
        }
        Ok(())
    }
}
