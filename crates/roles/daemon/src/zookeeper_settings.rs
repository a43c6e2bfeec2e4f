//! The settings of ZooKeeper's protocol. An unset one keeps the previous daemon's value, and an empty
//! one returns to the default.

use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use synod_crypto::{ClientAuth, server_config};
use synod_datadir::{DataDir, StoreChoice};
use synod_nodes::NodeRole;
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;
use synod_server::budgets::parse_quota;
use synod_zookeeper_front::{DEFAULT_MAX_CONNECTIONS, ZooKeeperOptions, parse_super_digest};
use tokio_rustls::rustls::ServerConfig;

use crate::listener_settings::{self, absolute, bind_failure, items, parse_address, usage};

pub(crate) const LISTEN_ZOOKEEPER: &str = "SYNOD_LISTEN_ZOOKEEPER";
const CERT_AND_KEY: &str = "SYNOD_ZOOKEEPER_CERT and SYNOD_ZOOKEEPER_KEY";
const CLIENT_CA: &str = "SYNOD_ZOOKEEPER_CLIENT_CA";
const FILE: &str = "zookeeper.json";

/// The settings as text. `synod daemon run --help` documents them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZooKeeperListenerOptions {
    pub listen: Option<String>,
    pub super_digest: Option<String>,
    pub quota: Option<String>,
    pub max_connections: Option<String>,
    pub cert: Option<String>,
    pub key: Option<String>,
    pub client_ca: Option<String>,
}

pub(crate) struct ZooKeeperSettings {
    pub(crate) listeners: Vec<ZooKeeperListener>,
    pub(crate) options: ZooKeeperOptions,
    /// `None` leaves the tree's quota unchanged, and zero removes it.
    pub(crate) quota_bytes: Option<u64>,
}

pub(crate) struct ZooKeeperListener {
    pub(crate) address: SocketAddr,
    pub(crate) tls: Option<Arc<ServerConfig>>,
}

impl ZooKeeperListenerOptions {
    /// Returns `None` if no listener is configured.
    pub(crate) fn resolve(&self, data_dir: &DataDir) -> Result<Option<ZooKeeperSettings>> {
        Ok(self.or(&Self::load(data_dir)?).parse()?)
    }

    /// Saves the configured values for the next daemon.
    pub(crate) fn save(&self, data_dir: &DataDir) -> Result<()> {
        let saved = Self::load(data_dir)?;
        listener_settings::save(data_dir, FILE, &self.or(&saved), &saved)
    }

    fn load(data_dir: &DataDir) -> Result<Self> {
        listener_settings::load(data_dir, FILE)
    }

    fn or(&self, saved: &Self) -> Self {
        let choose = |field: fn(&Self) -> &Option<String>| {
            listener_settings::choose(field(self).as_deref(), field(saved).as_deref())
        };
        Self {
            listen: choose(|it| &it.listen),
            super_digest: choose(|it| &it.super_digest),
            quota: choose(|it| &it.quota),
            max_connections: choose(|it| &it.max_connections),
            cert: choose(|it| &it.cert),
            key: choose(|it| &it.key),
            client_ca: choose(|it| &it.client_ca),
        }
    }

    fn parse(&self) -> Result<Option<ZooKeeperSettings>, Failure> {
        if self.listen.is_none() {
            return Ok(None);
        }
        let tls = self.read_tls()?;
        let listeners = items(self.listen.as_deref())
            .map(|text| ZooKeeperListener::parse(text, tls.clone(), self.client_ca.is_some()));
        let super_digest = self.super_digest.as_deref().map(parse_super_digest).transpose();
        let super_digest =
            super_digest.map_err(|form| usage("SYNOD_ZOOKEEPER_SUPER_DIGEST", form))?;
        let quota_bytes = self.quota.as_deref().map(parse_quota).transpose();
        let max_connections =
            self.max_connections.as_deref().map_or(Ok(DEFAULT_MAX_CONNECTIONS), str::parse);
        let max_connections = max_connections.map_err(|_| {
            usage("SYNOD_ZOOKEEPER_MAX_CONNECTIONS", "write a number, or 0 for no limit")
        })?;
        Ok(Some(ZooKeeperSettings {
            listeners: listeners.collect::<Result<_, _>>()?,
            options: ZooKeeperOptions { super_digest, max_connections },
            quota_bytes: quota_bytes.map_err(|form| usage("SYNOD_ZOOKEEPER_QUOTA", form))?,
        }))
    }

    fn read_tls(&self) -> Result<Option<Arc<ServerConfig>>, Failure> {
        let cert = absolute(CERT_AND_KEY, self.cert.as_deref())?;
        let key = absolute(CERT_AND_KEY, self.key.as_deref())?;
        let client_ca = absolute(CLIENT_CA, self.client_ca.as_deref())?;
        match (cert, key, client_ca) {
            (Some(cert), Some(key), _) => tls_config(cert, key, client_ca).map(Some),
            (None, None, None) => Ok(None),
            (None, None, Some(_)) => {
                Err(usage(CLIENT_CA, format!("set {CERT_AND_KEY} too, or use an empty value")))
            }
            _ => Err(usage(CERT_AND_KEY, "set both or neither")),
        }
    }
}

impl ZooKeeperSettings {
    /// Fails unless each port is free or belongs to the running daemon. Returns the free ones, bound.
    pub(crate) fn probe(&self, data_dir: &DataDir) -> Result<Vec<TcpListener>> {
        let saved = ZooKeeperListenerOptions::load(data_dir)?;
        let is_current = |port: u16| {
            items(saved.listen.as_deref()).any(|text| text.ends_with(&format!(":{port}")))
        };
        let mut bound = Vec::new();
        for address in self.listeners.iter().map(|listener| listener.address) {
            match TcpListener::bind(address) {
                Ok(socket) => bound.push(socket),
                // Under systemd, only the daemon may have the right to bind a low port.
                Err(error)
                    if error.kind() != ErrorKind::AddrNotAvailable
                        && is_current(address.port()) => {}
                Err(error) => return Err(bind_failure(LISTEN_ZOOKEEPER, address, &error).into()),
            }
        }
        Ok(bound)
    }
}

impl ZooKeeperListener {
    fn parse(
        text: &str,
        tls: Option<Arc<ServerConfig>>,
        has_client_ca: bool,
    ) -> Result<Self, Failure> {
        let (address, tls) = text.strip_prefix("tcp://").map_or((text, tls), |plain| (plain, None));
        let address = parse_address(LISTEN_ZOOKEEPER, address)?;
        let verifies_clients = tls.is_some() && has_client_ca;
        if address.ip().is_loopback() || verifies_clients {
            return Ok(Self { address, tls });
        }
        let message = format!(
            "ZooKeeper's protocol at {address} would let clients without a certificate read and \
             change the tree; set SYNOD_ZOOKEEPER_CERT, SYNOD_ZOOKEEPER_KEY and {CLIENT_CA} and omit \
             tcp://, or listen on 127.0.0.1"
        );
        Err(Failure::new(FailureKind::Denied, message))
    }
}

/// Returns why this daemon cannot serve ZooKeeper's protocol, if it cannot.
pub(crate) fn unsupported_reason(
    data_dir: &DataDir,
    is_on_kubernetes: bool,
) -> Result<Option<String>> {
    let node = NodeSettings::load(data_dir.path())?;
    let (place, alternative) = if is_on_kubernetes {
        ("on Kubernetes", "")
    } else if node.as_ref().is_some_and(|node| node.role == NodeRole::Worker) {
        ("on a worker", ", and point its clients at the servers")
    } else if node.is_none()
        && matches!(StoreChoice::load(data_dir)?, StoreChoice::External(url) if url.is_etcd())
    {
        ("with an etcd:// store", ", or use another store")
    } else {
        return Ok(None);
    };
    Ok(Some(format!(
        "ZooKeeper's protocol is not available {place}; set {LISTEN_ZOOKEEPER} to an empty \
         value{alternative}"
    )))
}

fn tls_config(
    cert: &Path,
    key: &Path,
    client_ca: Option<&Path>,
) -> Result<Arc<ServerConfig>, Failure> {
    let read = |path: &Path| {
        fs::read(path)
            .map_err(|error| usage(CLIENT_CA, format!("cannot read {}: {error}", path.display())))
    };
    let authorities = client_ca.map(read).transpose()?;
    let client_auth = authorities.as_deref().map_or(ClientAuth::Disabled, ClientAuth::Required);
    let variables = match client_ca {
        Some(_) => "SYNOD_ZOOKEEPER_CERT, SYNOD_ZOOKEEPER_KEY or SYNOD_ZOOKEEPER_CLIENT_CA",
        None => CERT_AND_KEY,
    };
    server_config(cert, key, client_auth, &[])
        .map_err(|error| usage(variables, anyhow::Error::new(error)))
}
