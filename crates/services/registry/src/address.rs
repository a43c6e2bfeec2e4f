//! The stable addresses at which the gateway serves services and routes.
//!
//! The addresses in an app's environment must outlive instances and their ports. The gateway
//! therefore listens once per service port and route, and records the address here.
//!
//! Each node has its own records under `node-addresses/<node>/`, because the same port may not be
//! free on all nodes. Release 0.1.0 reads shared records under `addresses/`; see
//! [`AddressStore::legacy_shared`].

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_controller::{RecordWatcher, VersionedRecord, list};
use synod_store::{BoxFuture, DeleteRange, KeyRange, Op, Put, Revision, SYNOD, Store, Txn};

use crate::Error;
use crate::keys::{NODE_ADDRESSES_PREFIX, SHARED_ADDRESSES_PREFIX, check_name};
use crate::registry::{commit_revision, decode_all};

/// The gateway's address for a service port or a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StableAddress {
    pub host: IpAddr,
    pub port: u16,
    /// Whether the address has ever served the service's first port, so that programs may have it
    /// as the service's URL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_first: bool,
}

impl StableAddress {
    #[must_use]
    pub fn socket_addr(self) -> SocketAddr {
        SocketAddr::new(self.host, self.port)
    }

    /// Returns the node that owns the record at `key`, or `None` for a shared record.
    #[must_use]
    pub fn node_of(key: &str) -> Option<&str> {
        key.strip_prefix(NODE_ADDRESSES_PREFIX)?.split('/').next()
    }
}

impl From<SocketAddr> for StableAddress {
    fn from(addr: SocketAddr) -> Self {
        Self { host: addr.ip(), port: addr.port(), was_first: false }
    }
}

impl fmt::Display for StableAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.socket_addr().fmt(f)
    }
}

/// The service port or route that an address belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AddressKey {
    Route {
        app: String,
        route: String,
    },
    /// A port of a service, balanced over its instances.
    Service {
        app: String,
        service: String,
        port: String,
    },
}

impl AddressKey {
    pub fn route(app: impl Into<String>, route: impl Into<String>) -> Self {
        Self::Route { app: app.into(), route: route.into() }
    }

    pub fn service(
        app: impl Into<String>,
        service: impl Into<String>,
        port: impl Into<String>,
    ) -> Self {
        Self::Service { app: app.into(), service: service.into(), port: port.into() }
    }

    #[must_use]
    pub fn app(&self) -> &str {
        match self {
            Self::Route { app, .. } | Self::Service { app, .. } => app,
        }
    }

    /// Rejects names that would make the key ambiguous.
    fn validate(&self) -> Result<(), Error> {
        check_name("app", self.app())?;
        match self {
            Self::Route { route, .. } => check_name("route", route)?,
            Self::Service { service, port, .. } => {
                check_name("service", service)?;
                check_name("port", port)?;
            }
        }
        Ok(())
    }

    /// Parses the part of a store key after the prefix.
    fn parse(path: &str) -> Option<Self> {
        let names: Vec<_> = path.split('/').collect();
        match names[..] {
            [app, "route", route] => Some(Self::route(app, route)),
            [app, "service", service, port] => Some(Self::service(app, service, port)),
            _ => None,
        }
    }
}

impl fmt::Display for AddressKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Route { app, route } => write!(f, "{app}/route/{route}"),
            Self::Service { app, service, port } => write!(f, "{app}/service/{service}/{port}"),
        }
    }
}

impl VersionedRecord for StableAddress {
    type Key = AddressKey;

    /// Parses the key of any node. Use [`AddressStore::parse_key`] to distinguish nodes.
    fn parse_key(key: &str) -> Option<AddressKey> {
        let node_path =
            || key.strip_prefix(NODE_ADDRESSES_PREFIX)?.split_once('/').map(|(_, path)| path);
        AddressKey::parse(key.strip_prefix(SHARED_ADDRESSES_PREFIX).or_else(node_path)?)
    }
}

/// The stable addresses of a node in the store. Only its gateway writes them.
#[derive(Clone)]
pub struct AddressStore {
    store: Arc<dyn Store>,
    prefix: String,
}

impl AddressStore {
    #[must_use]
    pub fn for_node(store: Arc<dyn Store>, node: &str) -> Self {
        Self { store, prefix: format!("{NODE_ADDRESSES_PREFIX}{node}/") }
    }

    /// Opens the records that all 0.1.0 nodes share.
    #[must_use]
    pub fn legacy_shared(store: Arc<dyn Store>) -> Self {
        Self { store, prefix: SHARED_ADDRESSES_PREFIX.to_owned() }
    }

    /// Parses a store key. Returns `None` unless it is an address key with this store's prefix.
    #[must_use]
    pub fn parse_key(&self, key: &str) -> Option<AddressKey> {
        AddressKey::parse(key.strip_prefix(&self.prefix)?)
    }

    fn path(&self, key: &AddressKey) -> Result<String, Error> {
        key.validate()?;
        Ok(format!("{}{key}", self.prefix))
    }

    fn key_range(&self, app: Option<&str>) -> KeyRange {
        let app = app.map_or_else(String::new, |app| format!("{app}/"));
        KeyRange::prefix(format!("{}{app}", self.prefix))
    }

    /// Returns the address of a service port, or `None` if the gateway has not bound it.
    ///
    /// # Errors
    /// Fails like [`AddressStore::get`].
    pub async fn service(
        &self,
        app: &str,
        service: &str,
        port: &str,
    ) -> Result<Option<StableAddress>, Error> {
        self.get(&AddressKey::service(app, service, port)).await
    }

    /// Returns the address of a route, or `None` if the gateway has not bound it.
    ///
    /// # Errors
    /// Fails like [`AddressStore::get`].
    pub async fn route(&self, app: &str, route: &str) -> Result<Option<StableAddress>, Error> {
        self.get(&AddressKey::route(app, route)).await
    }

    /// Returns the address for `key`, or `None` if the gateway has not bound it.
    ///
    /// # Errors
    /// Fails if the value is corrupt, a name is invalid, or the store fails.
    pub async fn get(&self, key: &AddressKey) -> Result<Option<StableAddress>, Error> {
        let found = list(&*self.store, SYNOD, &[KeyRange::key(self.path(key)?)]).await?;
        let Some(kv) = found.kvs.first() else { return Ok(None) };
        let (_, address) = StableAddress::from_key_value(kv)?;
        Ok(Some(address))
    }

    /// Lists the addresses of one app or of all apps. Logs and skips corrupt values.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn list(
        &self,
        app: Option<&str>,
    ) -> Result<BTreeMap<AddressKey, StableAddress>, Error> {
        let found = list(&*self.store, SYNOD, &[self.key_range(app)]).await?;
        Ok(decode_all::<StableAddress>(&found.kvs, &mut Vec::new()).collect())
    }

    /// Stores an address.
    ///
    /// # Errors
    /// Fails if a name is invalid or the store fails.
    pub async fn put(&self, key: &AddressKey, address: StableAddress) -> Result<Revision, Error> {
        let put = Put::new(SYNOD, self.path(key)?, address.encode());
        let response = self.store.txn(Txn::new(vec![Op::Put(put)])).await?;
        Ok(commit_revision(&response).expect("a put changes its keyspace"))
    }

    /// Deletes an address. Returns `None` if there was none.
    ///
    /// # Errors
    /// Fails if a name is invalid or the store fails.
    pub async fn remove(&self, key: &AddressKey) -> Result<Option<Revision>, Error> {
        let delete = DeleteRange::new(SYNOD, KeyRange::key(self.path(key)?));
        let response = self.store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
        Ok(commit_revision(&response))
    }

    /// Watches the addresses of one app or of all apps.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn watch<'a>(
        &'a self,
        app: Option<&'a str>,
    ) -> BoxFuture<'a, Result<RecordWatcher<StableAddress>, Error>> {
        Box::pin(async move {
            let app_only = app.map(str::to_owned);
            let filter =
                move |key: &AddressKey| app_only.as_ref().is_none_or(|app| app == key.app());
            Ok(RecordWatcher::start(Arc::clone(&self.store), self.key_range(app), filter).await?)
        })
    }
}
