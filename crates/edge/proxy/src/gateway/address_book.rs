//! The stored addresses at which this gateway listens for services and routes.
//!
//! Each node's gateway writes only its own records, so that several can share a store. It deletes
//! other nodes' records only when their app is gone, because an offline node cannot do so and may
//! never return.
//!
//! In a cluster, a gateway reads and writes only its own records.
//!
//! In the first release, all gateways shared one record per address. That record is still read,
//! since it holds the port that an app was given before the upgrade. For nodes that run or roll
//! back to that release, it is written if it is missing or holds this node's previous address.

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
    own_records: AddressRecords,
    shared_records: AddressRecords,
    /// Other nodes' records, by store key. Those nodes may be on this machine and temporarily down.
    other_nodes: BTreeMap<String, StableAddress>,
    is_own_only: bool,
}

/// One set of address records, with a cached copy.
struct AddressRecords {
    store: AddressStore,
    cached: BTreeMap<AddressKey, StableAddress>,
}

impl GatewayAddressBook {
    /// Creates an empty address book for `node`.
    pub(super) fn new(store: &Arc<dyn Store>, node: &str) -> Self {
        let records = |store| AddressRecords { store, cached: BTreeMap::new() };
        Self {
            store: store.clone(),
            own_records: records(AddressStore::for_node(store.clone(), node)),
            shared_records: records(AddressStore::legacy_shared(store.clone())),
            other_nodes: BTreeMap::new(),
            is_own_only: false,
        }
    }

    /// Clears the cache before a full reload.
    pub(super) fn clear(&mut self) {
        self.own_records.cached.clear();
        self.shared_records.cached.clear();
        self.other_nodes.clear();
    }

    /// Forgets the shared records and those of other nodes, and stops writing the former.
    pub(super) fn keep_own_only(&mut self) {
        self.is_own_only = true;
        self.shared_records.cached.clear();
        self.other_nodes.clear();
    }

    /// Applies a change to a key, where no `value` means deletion. Returns whether the gateway must
    /// react, or `None` if the key is not an address.
    pub(super) fn apply(
        &mut self,
        store_key: &str,
        value: Option<&[u8]>,
    ) -> Option<Result<bool, String>> {
        let key = StableAddress::parse_key(store_key)?;
        let decoded = value.map(|value| StableAddress::decode(&key, value)).transpose();
        let address = *decoded.as_ref().unwrap_or(&None);
        let is_changed = if self.own_records.store.parse_key(store_key).is_some() {
            // An unchanged value is the watch event for this gateway's own write.
            self.own_records.set(key, address) != address
        } else if self.shared_records.store.parse_key(store_key).is_some() {
            self.shared_records.set(key, address).is_some() && address.is_none()
        } else {
            match address {
                Some(address) => drop(self.other_nodes.insert(store_key.to_owned(), address)),
                None => drop(self.other_nodes.remove(store_key)),
            }
            false
        };
        Some(decoded.map(|_| is_changed))
    }

    /// Returns this gateway's recorded address for `key`.
    pub(super) fn own_address(&self, key: &AddressKey) -> Option<StableAddress> {
        self.own_records.cached.get(key).copied()
    }

    /// Returns the address in the first release's shared record.
    pub(super) fn shared_address(&self, key: &AddressKey) -> Option<StableAddress> {
        self.shared_records.cached.get(key).copied()
    }

    /// Returns this gateway's recorded port names and addresses for a service.
    pub(super) fn service_ports<'a>(
        &'a self,
        app: &'a str,
        service: &'a str,
    ) -> impl Iterator<Item = (&'a str, StableAddress)> {
        self.own_records.cached.iter().filter_map(move |(key, address)| match key {
            AddressKey::Service { app: key_app, service: name, port } => {
                (key_app == app && name == service).then_some((&**port, *address))
            }
            AddressKey::Route { .. } => None,
        })
    }

    /// Returns the port numbers that any node has recorded.
    pub(super) fn reserved_ports(&self) -> BTreeSet<u16> {
        let addresses = self.own_records.cached.values().chain(self.shared_records.cached.values());
        addresses.chain(self.other_nodes.values()).map(|address| address.port).collect()
    }

    /// Returns the keys of the records that this gateway may delete.
    pub(super) fn keys(&self) -> BTreeSet<AddressKey> {
        self.own_records.cached.keys().chain(self.shared_records.cached.keys()).cloned().collect()
    }

    /// Stores the address at which this gateway listens for `key`.
    pub(super) async fn record(
        &mut self,
        key: &AddressKey,
        address: StableAddress,
    ) -> Result<(), StoreError> {
        let previous = self.own_address(key);
        if !self.is_own_only && should_write_shared(self.shared_address(key), previous, address) {
            self.shared_records.put(key, address).await?;
        }
        if previous != Some(address) {
            self.own_records.put(key, address).await?;
        }
        Ok(())
    }

    /// Deletes this gateway's record and the shared record for `key`.
    pub(super) async fn remove(&mut self, key: &AddressKey) -> Result<(), StoreError> {
        self.shared_records.remove(key).await?;
        self.own_records.remove(key).await
    }

    /// Deletes other nodes' records of removed apps.
    pub(super) async fn prune_other_nodes(
        &mut self,
        is_gone: impl Fn(&str) -> bool,
    ) -> Result<(), StoreError> {
        let app_of =
            |store_key: &str| StableAddress::parse_key(store_key).map(|key| key.app().to_owned());
        let gone = self
            .other_nodes
            .keys()
            .filter_map(|store_key| Some((store_key.clone(), app_of(store_key)?)));
        let gone: Vec<_> = gone.filter(|(_, app)| is_gone(app)).collect();
        for (store_key, app) in gone {
            // Delete only if the app is still absent: it may have been started again, and the node
            // may have recorded a new address.
            let app = KeyRange::key(keys::app(&app));
            let is_gone = Compare { keyspace: SYNOD, range: app, check: KeyCheck::Absent };
            let delete = Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(&*store_key)));
            self.store.txn(Txn::new(vec![delete]).when(is_gone)).await?;
            self.other_nodes.remove(&store_key);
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

/// Returns whether the shared record is missing, or holds this node's outdated `previous` address.
fn should_write_shared(
    shared: Option<StableAddress>,
    previous: Option<StableAddress>,
    current: StableAddress,
) -> bool {
    shared.is_none() || shared == previous && shared != Some(current)
}

/// Propagates store errors, which alone may interrupt the sync loop, and logs the others. Those are
/// not expected, since names come from existing keys.
fn check_write<T>(result: Result<T, synod_registry::Error>) -> Result<(), StoreError> {
    match result {
        Ok(_) => Ok(()),
        Err(synod_registry::Error::Store(error)) => Err(error),
        Err(error) => {
            tracing::warn!(%error, "failed to record an address");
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
