//! Where this gateway answers for services and routes, as the store has it.
//!
//! Each node's gateway keeps records of its own and never writes another's, so that several can share
//! a store. Only when an app is gone does it delete theirs: a node that is away can't, and may never return.
//! The record that all gateways of the first release share is still looked at: it says which
//! ports an app was told before the upgrade. For the sake of a node that still runs that release, or
//! returns to it, it is written when there is none, and when it says what this node has given up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::VersionedRecord;
use synod_jobs::keys;
use synod_registry::{AddressKey, AddressStore, StableAddress};
use synod_store::{
    Compare, DeleteRange, Error as StoreError, KeyCheck, KeyRange, Op, SYNOD, Store, Txn,
};

/// The records of stable addresses, at one revision.
pub(super) struct GatewayAddressBook {
    store: Arc<dyn Store>,
    own: AddressRecords,
    shared: AddressRecords,
    /// Of other nodes, by key of the store. Some may be on this machine, and down for a moment.
    others: BTreeMap<String, StableAddress>,
}

struct AddressRecords {
    store: AddressStore,
    cached: BTreeMap<AddressKey, StableAddress>,
}

impl GatewayAddressBook {
    /// Nothing known yet, for the gateway of a node.
    pub(super) fn new(store: &Arc<dyn Store>, node: &str) -> Self {
        let records = |store| AddressRecords { store, cached: BTreeMap::new() };
        Self {
            store: store.clone(),
            own: records(AddressStore::for_node(store.clone(), node)),
            shared: records(AddressStore::shared(store.clone())),
            others: BTreeMap::new(),
        }
    }

    /// Forgets all of them, to be told anew.
    pub(super) fn clear(&mut self) {
        self.own.cached.clear();
        self.shared.cached.clear();
        self.others.clear();
    }

    /// Takes in a version of a key, without a value when it was deleted: whether something is to be
    /// done about it. `None` when the key is no address.
    pub(super) fn apply(
        &mut self,
        store_key: &str,
        value: Option<&[u8]>,
    ) -> Option<Result<bool, String>> {
        let key = StableAddress::parse_key(store_key)?;
        let decoded = value.map(|value| StableAddress::decode(&key, value)).transpose();
        let address = *decoded.as_ref().unwrap_or(&None);
        let is_changed = if self.own.store.parse_key(store_key).is_some() {
            // Else it is only the echo of our own write.
            self.own.set(key, address) != address
        } else if self.shared.store.parse_key(store_key).is_some() {
            self.shared.set(key, address).is_some() && address.is_none()
        } else {
            match address {
                Some(address) => drop(self.others.insert(store_key.to_owned(), address)),
                None => drop(self.others.remove(store_key)),
            }
            false
        };
        Some(decoded.map(|_| is_changed))
    }

    /// Where this gateway answered, if it did.
    pub(super) fn own(&self, key: &AddressKey) -> Option<StableAddress> {
        self.own.cached.get(key).copied()
    }

    /// Where a gateway of the first release answered, if one did.
    pub(super) fn shared(&self, key: &AddressKey) -> Option<StableAddress> {
        self.shared.cached.get(key).copied()
    }

    /// The ports of a service that this gateway has answered for, and where.
    pub(super) fn service_ports<'a>(
        &'a self,
        app: &'a str,
        service: &'a str,
    ) -> impl Iterator<Item = (&'a str, StableAddress)> {
        self.own.cached.iter().filter_map(move |(key, address)| match key {
            AddressKey::Service { app: key_app, service: name, port } => {
                (key_app == app && name == service).then_some((&**port, *address))
            }
            AddressKey::Route { .. } => None,
        })
    }

    /// The ports that are promised to somebody.
    pub(super) fn reserved_ports(&self) -> BTreeSet<u16> {
        let addresses = self.own.cached.values().chain(self.shared.cached.values());
        addresses.chain(self.others.values()).map(|address| address.port).collect()
    }

    /// What there are records for that this gateway may delete.
    pub(super) fn keys(&self) -> BTreeSet<AddressKey> {
        self.own.cached.keys().chain(self.shared.cached.keys()).cloned().collect()
    }

    /// Records where this gateway answers.
    pub(super) async fn record(
        &mut self,
        key: &AddressKey,
        address: StableAddress,
    ) -> Result<(), StoreError> {
        let previous = self.own(key);
        if should_write_shared(self.shared(key), previous, address) {
            self.shared.put(key, address).await?;
        }
        if previous != Some(address) {
            self.own.put(key, address).await?;
        }
        Ok(())
    }

    /// Forgets what nobody wants any more.
    pub(super) async fn remove(&mut self, key: &AddressKey) -> Result<(), StoreError> {
        self.shared.remove(key).await?;
        self.own.remove(key).await
    }

    /// Deletes what other nodes have recorded for apps that are gone.
    pub(super) async fn prune_other_nodes(
        &mut self,
        is_gone: impl Fn(&str) -> bool,
    ) -> Result<(), StoreError> {
        let app_of =
            |store_key: &str| StableAddress::parse_key(store_key).map(|key| key.app().to_owned());
        let gone = self
            .others
            .keys()
            .filter_map(|store_key| Some((store_key.clone(), app_of(store_key)?)));
        let gone: Vec<_> = gone.filter(|(_, app)| is_gone(app)).collect();
        for (store_key, app) in gone {
            // It may have been started again, and the node may have recorded a new address.
            let app = KeyRange::key(keys::app(&app));
            let is_gone = Compare { keyspace: SYNOD, range: app, check: KeyCheck::Absent };
            let delete = Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(&*store_key)));
            self.store.txn(Txn::new(vec![delete]).when(is_gone)).await?;
            self.others.remove(&store_key);
        }
        Ok(())
    }
}

impl AddressRecords {
    fn set(&mut self, key: AddressKey, address: Option<StableAddress>) -> Option<StableAddress> {
        match address {
            Some(address) => self.cached.insert(key, address),
            None => self.cached.remove(&key),
        }
    }

    async fn put(&mut self, key: &AddressKey, address: StableAddress) -> Result<(), StoreError> {
        check_write(self.store.put(key, address).await)?;
        self.cached.insert(key.clone(), address);
        Ok(())
    }

    async fn remove(&mut self, key: &AddressKey) -> Result<(), StoreError> {
        if self.cached.contains_key(key) {
            check_write(self.store.remove(key).await)?;
            self.cached.remove(key);
        }
        Ok(())
    }
}

/// Whether the shared record is ours to write: nobody has, or it says where we were `before`.
fn should_write_shared(
    shared: Option<StableAddress>,
    previous: Option<StableAddress>,
    current: StableAddress,
) -> bool {
    shared.is_none() || shared == previous && shared != Some(current)
}

/// Only the store may stop the loop; names come from keys that were read, so they are good.
fn check_write<T>(result: Result<T, synod_registry::Error>) -> Result<(), StoreError> {
    match result {
        Ok(_) => Ok(()),
        Err(synod_registry::Error::Store(error)) => Err(error),
        Err(error) => {
            tracing::warn!(%error, "an address could not be recorded");
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn writes_shared_record_only_if_missing_or_own() {
        let [a, b, c] =
            [1, 2, 3].map(|port| StableAddress::from(SocketAddr::from(([127, 0, 0, 1], port))));
        for (shared, previous, current, expected) in [
            (None, None, a, true),
            (None, Some(a), a, true),
            (Some(a), None, a, false),
            (Some(a), None, b, false),
            (Some(a), Some(a), a, false),
            (Some(a), Some(a), b, true),
            (Some(a), Some(b), b, false),
            (Some(a), Some(b), c, false),
        ] {
            let actual = should_write_shared(shared, previous, current);
            assert_eq!(actual, expected, "shared {shared:?}, {previous:?} becomes {current}");
        }
    }
}
