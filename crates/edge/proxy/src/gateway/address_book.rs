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
pub(super) struct AddressBook {
    store: Arc<dyn Store>,
    own: Page,
    shared: Page,
    /// Of other nodes, by key of the store. Some may be on this machine, and down for a moment.
    others: BTreeMap<String, StableAddress>,
}

struct Page {
    store: AddressStore,
    known: BTreeMap<AddressKey, StableAddress>,
}

impl AddressBook {
    /// Nothing known yet, for the gateway of a node.
    pub(super) fn new(store: &Arc<dyn Store>, node: &str) -> Self {
        let page = |store| Page { store, known: BTreeMap::new() };
        Self {
            store: store.clone(),
            own: page(AddressStore::for_node(store.clone(), node)),
            shared: page(AddressStore::shared(store.clone())),
            others: BTreeMap::new(),
        }
    }

    /// Forgets all of them, to be told anew.
    pub(super) fn clear(&mut self) {
        self.own.known.clear();
        self.shared.known.clear();
        self.others.clear();
    }

    /// Takes in a version of a key, without a value when it was deleted: whether something is to be
    /// done about it. `None` when the key is no address.
    pub(super) fn take(
        &mut self,
        text: &str,
        value: Option<&[u8]>,
    ) -> Option<Result<bool, String>> {
        let key = StableAddress::parse_key(text)?;
        let read = value.map(|value| StableAddress::decode(&key, value)).transpose();
        let address = *read.as_ref().unwrap_or(&None);
        let is_news = if self.own.store.parse_key(text).is_some() {
            // Else it is only the echo of our own write.
            self.own.set(key, address) != address
        } else if self.shared.store.parse_key(text).is_some() {
            self.shared.set(key, address).is_some() && address.is_none()
        } else {
            match address {
                Some(address) => drop(self.others.insert(text.to_owned(), address)),
                None => drop(self.others.remove(text)),
            }
            false
        };
        Some(read.map(|_| is_news))
    }

    /// Where this gateway answered, if it did.
    pub(super) fn own(&self, key: &AddressKey) -> Option<StableAddress> {
        self.own.known.get(key).copied()
    }

    /// Where a gateway of the first release answered, if one did.
    pub(super) fn shared(&self, key: &AddressKey) -> Option<StableAddress> {
        self.shared.known.get(key).copied()
    }

    /// The ports of a service that this gateway has answered for, and where.
    pub(super) fn ports_of<'a>(
        &'a self,
        app: &'a str,
        service: &'a str,
    ) -> impl Iterator<Item = (&'a str, StableAddress)> {
        self.own.known.iter().filter_map(move |(key, address)| match key {
            AddressKey::Service { app: its, service: name, port } => {
                (its == app && name == service).then_some((&**port, *address))
            }
            AddressKey::Route { .. } => None,
        })
    }

    /// The ports that are promised to somebody.
    pub(super) fn ports(&self) -> BTreeSet<u16> {
        let pages = self.own.known.values().chain(self.shared.known.values());
        pages.chain(self.others.values()).map(|address| address.port).collect()
    }

    /// What there are records for that this gateway may delete.
    pub(super) fn keys(&self) -> BTreeSet<AddressKey> {
        self.own.known.keys().chain(self.shared.known.keys()).cloned().collect()
    }

    /// Records where this gateway answers.
    pub(super) async fn record(
        &mut self,
        key: &AddressKey,
        address: StableAddress,
    ) -> Result<(), StoreError> {
        let before = self.own(key);
        if writes_shared(self.shared(key), before, address) {
            self.shared.put(key, address).await?;
        }
        if before != Some(address) {
            self.own.put(key, address).await?;
        }
        Ok(())
    }

    /// Forgets what nobody wants any more.
    pub(super) async fn forget(&mut self, key: &AddressKey) -> Result<(), StoreError> {
        self.shared.remove(key).await?;
        self.own.remove(key).await
    }

    /// Deletes what other nodes have recorded for apps that are gone.
    pub(super) async fn forget_others(
        &mut self,
        is_gone: impl Fn(&str) -> bool,
    ) -> Result<(), StoreError> {
        let app_of = |text: &str| StableAddress::parse_key(text).map(|key| key.app().to_owned());
        let gone = self.others.keys().filter_map(|text| Some((text.clone(), app_of(text)?)));
        let gone: Vec<_> = gone.filter(|(_, app)| is_gone(app)).collect();
        for (text, app) in gone {
            // It may have been started again, and the node may have recorded a new address.
            let app = KeyRange::key(keys::app(&app));
            let is_gone = Compare { keyspace: SYNOD, range: app, check: KeyCheck::Absent };
            let delete = Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(&*text)));
            self.store.txn(Txn::new(vec![delete]).when(is_gone)).await?;
            self.others.remove(&text);
        }
        Ok(())
    }
}

impl Page {
    fn set(&mut self, key: AddressKey, address: Option<StableAddress>) -> Option<StableAddress> {
        match address {
            Some(address) => self.known.insert(key, address),
            None => self.known.remove(&key),
        }
    }

    async fn put(&mut self, key: &AddressKey, address: StableAddress) -> Result<(), StoreError> {
        done(self.store.put(key, address).await)?;
        self.known.insert(key.clone(), address);
        Ok(())
    }

    async fn remove(&mut self, key: &AddressKey) -> Result<(), StoreError> {
        if self.known.contains_key(key) {
            done(self.store.remove(key).await)?;
            self.known.remove(key);
        }
        Ok(())
    }
}

/// Whether the shared record is ours to write: nobody has, or it says where we were `before`.
fn writes_shared(
    shared: Option<StableAddress>,
    before: Option<StableAddress>,
    now: StableAddress,
) -> bool {
    shared.is_none() || shared == before && shared != Some(now)
}

/// Only the store may stop the loop; names come from keys that were read, so they are good.
fn done<T>(written: Result<T, synod_registry::Error>) -> Result<(), StoreError> {
    match written {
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
    fn the_shared_record_follows_the_node_that_it_names() {
        let [a, b, c] =
            [1, 2, 3].map(|port| StableAddress::from(SocketAddr::from(([127, 0, 0, 1], port))));
        for (shared, before, now, want) in [
            (None, None, a, true),
            (None, Some(a), a, true),
            (Some(a), None, a, false),
            (Some(a), None, b, false),
            (Some(a), Some(a), a, false),
            (Some(a), Some(a), b, true),
            (Some(a), Some(b), b, false),
            (Some(a), Some(b), c, false),
        ] {
            let got = writes_shared(shared, before, now);
            assert_eq!(got, want, "shared {shared:?}, {before:?} becomes {now}");
        }
    }
}
