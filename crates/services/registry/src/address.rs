//! Stable addresses: where the gateway answers for a whole service or route.
//!
//! Instances come and go with their ports. What an app is told in its environment must outlive
//! them, so the gateway listens once per service port and once per route, and records it here.
//!
//! Each node's gateway has records of its own, below `node-addresses/<node>/`: two nodes can't always
//! have the same port. The first release had one record for all, below `addresses/`, and still looks
//! there; [`AddressStore::shared`] is for it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_controller::{RecordWatcher, VersionedRecord, list};
use synod_store::{BoxFuture, DeleteRange, KeyRange, Op, Put, Revision, SYNOD, Store, Txn};

use crate::Error;
use crate::keys::{ADDRESSES, NODE_ADDRESSES, check_name};
use crate::registry::{commit_revision, decode_all};

/// Where the gateway answers for a service's port or a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StableAddress {
    pub host: IpAddr,
    pub port: u16,
    /// Whether the service's first port was reached there at some time, which is what programs are told as its URL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_first: bool,
}

impl StableAddress {
    /// Host and port in one.
    #[must_use]
    pub fn socket_addr(self) -> SocketAddr {
        SocketAddr::new(self.host, self.port)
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

/// What an address stands for.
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

    /// Refuses names that would make a key mean something else.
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

    /// Takes apart what stands behind the records' prefix.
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

    /// Of any node: whoever reads several nodes' records tells them apart by
    /// [`AddressStore::parse_key`].
    fn parse_key(key: &str) -> Option<AddressKey> {
        let node_path = || key.strip_prefix(NODE_ADDRESSES)?.split_once('/').map(|(_, path)| path);
        AddressKey::parse(key.strip_prefix(ADDRESSES).or_else(node_path)?)
    }
}

/// The stable addresses of a node in the store. Only its gateway writes them.
#[derive(Clone)]
pub struct AddressStore {
    store: Arc<dyn Store>,
    /// Above all of them.
    prefix: String,
}

impl AddressStore {
    #[must_use]
    pub fn for_node(store: Arc<dyn Store>, node: &str) -> Self {
        Self { store, prefix: format!("{NODE_ADDRESSES}{node}/") }
    }

    /// The addresses that all nodes of the first release share.
    #[must_use]
    pub fn shared(store: Arc<dyn Store>) -> Self {
        Self { store, prefix: ADDRESSES.to_owned() }
    }

    /// Takes the text of a key apart; `None` when it is not one of these.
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

    /// Where a port of a service is reached; `None` while the gateway has not bound it.
    ///
    /// # Errors
    /// As [`AddressStore::get`].
    pub async fn service(
        &self,
        app: &str,
        service: &str,
        port: &str,
    ) -> Result<Option<StableAddress>, Error> {
        self.get(&AddressKey::service(app, service, port)).await
    }

    /// Where a route is reached; `None` while the gateway has not bound it.
    ///
    /// # Errors
    /// As [`AddressStore::get`].
    pub async fn route(&self, app: &str, route: &str) -> Result<Option<StableAddress>, Error> {
        self.get(&AddressKey::route(app, route)).await
    }

    /// Where something is reached; `None` while the gateway has not bound it.
    ///
    /// # Errors
    /// When the recorded value is [`Error::Corrupt`], a name is bad, or the store fails.
    pub async fn get(&self, key: &AddressKey) -> Result<Option<StableAddress>, Error> {
        let found = list(&*self.store, SYNOD, &[KeyRange::key(self.path(key)?)]).await?;
        let Some(kv) = found.kvs.first() else { return Ok(None) };
        let (_, address) = StableAddress::result(kv)?;
        Ok(Some(address))
    }

    /// Every readable address, or every one of an app; unreadable ones are logged.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn list(
        &self,
        app: Option<&str>,
    ) -> Result<BTreeMap<AddressKey, StableAddress>, Error> {
        let found = list(&*self.store, SYNOD, &[self.key_range(app)]).await?;
        Ok(decode_all::<StableAddress>(&found.kvs, &mut Vec::new()).collect())
    }

    /// Records where something is reached.
    ///
    /// # Errors
    /// When a name is bad or the store fails.
    pub async fn put(&self, key: &AddressKey, address: StableAddress) -> Result<Revision, Error> {
        let put = Put::new(SYNOD, self.path(key)?, address.encode());
        let response = self.store.txn(Txn::new(vec![Op::Put(put)])).await?;
        Ok(commit_revision(&response).expect("a put changes its keyspace"))
    }

    /// Forgets where something was reached; `None` when that was not known.
    ///
    /// # Errors
    /// When a name is bad or the store fails.
    pub async fn remove(&self, key: &AddressKey) -> Result<Option<Revision>, Error> {
        let delete = DeleteRange::new(SYNOD, KeyRange::key(self.path(key)?));
        let response = self.store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
        Ok(commit_revision(&response))
    }

    /// A copy of all addresses, or of those of an app, that stays current.
    ///
    /// # Errors
    /// When the store fails.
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
