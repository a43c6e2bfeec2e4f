//! The files that make a data directory a node of a cluster.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use synod_crypto::NodeCredentials;
use synod_nodes::{NodeAddress, NodeRole};
use synod_sys::file::{Durability, replace};

const SETTINGS_FILE: &str = "node.json";
const CREDENTIALS_FILE: &str = "node.pem";
const TUNNEL_FILE: &str = "tunnel.pem";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    pub name: String,
    pub id: String,
    pub role: NodeRole,
    pub address: NodeAddress,
    /// The IP address that the node's ports are bound to.
    pub listen: std::net::IpAddr,
    /// The last known API addresses of the servers.
    pub servers: Vec<String>,
}

impl NodeSettings {
    /// Returns the directory of a node's files.
    #[must_use]
    pub fn directory(data_dir: &Path) -> PathBuf {
        data_dir.join("cluster")
    }

    /// Returns `None` if the directory belongs to no cluster.
    pub fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        match read(data_dir, SETTINGS_FILE, |text| Ok(serde_json::from_str(&text)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            settings => settings.map(Some),
        }
    }

    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        write(data_dir, SETTINGS_FILE, &serde_json::to_string_pretty(self)?)
    }
}

#[derive(Clone, Debug)]
pub struct NodeIdentity {
    pub settings: NodeSettings,
    /// The daemon's credentials.
    pub credentials: NodeCredentials,
    /// The data plane's credentials.
    pub tunnel: NodeCredentials,
}

impl NodeIdentity {
    /// Returns `None` if the directory belongs to no cluster.
    pub fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        let Some(settings) = NodeSettings::load(data_dir)? else { return Ok(None) };
        let parse = |pem| NodeCredentials::from_pem(pem).map_err(io::Error::other);
        let credentials = read(data_dir, CREDENTIALS_FILE, parse)?;
        Ok(Some(Self { settings, credentials, tunnel: read(data_dir, TUNNEL_FILE, parse)? }))
    }

    /// Writes the settings last, because they mark the identity as complete.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        fs::create_dir_all(NodeSettings::directory(data_dir))?;
        write(data_dir, CREDENTIALS_FILE, self.credentials.pem())?;
        write(data_dir, TUNNEL_FILE, self.tunnel.pem())?;
        self.settings.save(data_dir)
    }
}

fn read<T>(data_dir: &Path, name: &str, parse: fn(String) -> io::Result<T>) -> io::Result<T> {
    let path = NodeSettings::directory(data_dir).join(name);
    fs::read_to_string(&path).and_then(parse).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
    })
}

fn write(data_dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = NodeSettings::directory(data_dir).join(name);
    replace(&path, text.as_bytes(), Durability::Durable).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
    })
}
