//! Address lookups that do not read the store.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;

use crate::{AddressKey, StableAddress};

/// The latest addresses that a [watch](crate::AddressStore::watch) has published.
#[derive(Clone, Debug)]
pub struct AddressCache(watch::Receiver<Arc<BTreeMap<AddressKey, StableAddress>>>);

impl AddressCache {
    #[must_use]
    pub fn new(published: watch::Receiver<Arc<BTreeMap<AddressKey, StableAddress>>>) -> Self {
        Self(published)
    }

    /// Returns the stable address of a service's port, if it has one yet.
    #[must_use]
    pub fn service(&self, app: &str, service: &str, port: &str) -> Option<SocketAddr> {
        let key = AddressKey::service(app, service, port);
        self.0.borrow().get(&key).copied().map(StableAddress::socket_addr)
    }
}
