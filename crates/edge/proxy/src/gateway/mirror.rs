//! A copy of the objects that the gateway is compiled from, at one revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::{RangeUpdate, VersionedRecord};
use synod_jobs::AppRecord;
use synod_jobs::keys::{self, ObjectKey};
use synod_placement::{Instance, InstanceStatus, Job, Node};
use synod_registry::{AddressKey, Registration, RegistrationKey};
use synod_store::{Error, EventKind, KeyValue, Revision, Store};

use super::RejectedObject;
use super::address_book::GatewayAddressBook;

/// A copy of the objects, at one revision. Pairs are app and name.
pub(super) struct StoreMirror {
    /// The name of the gateway's own node.
    node: String,
    revision: Revision,
    nodes: BTreeMap<String, Node>,
    apps: BTreeMap<String, AppRecord>,
    jobs: BTreeMap<(String, String), Job>,
    instances: BTreeMap<(String, String), Instance>,
    statuses: BTreeMap<(String, String), InstanceStatus>,
    registrations: BTreeMap<RegistrationKey, Registration>,
    pub(super) addresses: GatewayAddressBook,
    /// What cannot be read, by key.
    unreadable: BTreeMap<String, String>,
}

impl StoreMirror {
    /// A copy of nothing, for the gateway of a node.
    pub(super) fn new(store: &Arc<dyn Store>, node: &str) -> Self {
        Self {
            node: node.to_owned(),
            revision: Revision::ZERO,
            nodes: BTreeMap::new(),
            apps: BTreeMap::new(),
            jobs: BTreeMap::new(),
            instances: BTreeMap::new(),
            statuses: BTreeMap::new(),
            registrations: BTreeMap::new(),
            addresses: GatewayAddressBook::new(store, node),
            unreadable: BTreeMap::new(),
        }
    }

    /// Takes in news; true when they matter here.
    pub(super) fn apply(&mut self, update: &RangeUpdate) -> bool {
        if update.is_snapshot() {
            self.clear();
        }
        let mut is_relevant = update.is_snapshot();
        for (kind, kv) in update.changes() {
            is_relevant |= self.apply_change(kv, kind);
        }
        self.revision = update.revision();
        is_relevant
    }

    fn clear(&mut self) {
        // All of them: one that is added does not compile until it has its place here.
        let Self {
            node: _,
            revision: _,
            nodes,
            apps,
            jobs,
            instances,
            statuses,
            registrations,
            addresses,
            unreadable,
        } = self;
        nodes.clear();
        apps.clear();
        jobs.clear();
        instances.clear();
        statuses.clear();
        registrations.clear();
        addresses.clear();
        unreadable.clear();
    }

    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    pub(super) fn apps(&self) -> &BTreeMap<String, AppRecord> {
        &self.apps
    }

    pub(super) fn job(&self, app: &str, service: &str) -> Option<&Job> {
        self.jobs.get(&(app.to_owned(), service.to_owned()))
    }

    pub(super) fn instances<'a>(
        &'a self,
        app: &'a str,
        service: &'a str,
    ) -> impl Iterator<Item = &'a Instance> {
        let all = self.instances.values();
        all.filter(move |instance| instance.app == app && instance.service == service)
    }

    pub(super) fn status(&self, app: &str, instance: &str) -> Option<&InstanceStatus> {
        self.statuses.get(&(app.to_owned(), instance.to_owned()))
    }

    pub(super) fn registrations<'a>(
        &'a self,
        app: &'a str,
        service: &'a str,
    ) -> impl Iterator<Item = &'a Registration> {
        let first = RegistrationKey::new(app, service, "");
        let from_first = self.registrations.range(first..);
        from_first
            .take_while(move |(key, _)| key.app == app && key.service == service)
            .map(|(_, registration)| registration)
    }

    /// Whether the instance's address leads to it from this node. The loopback address of another machine would lead
    /// to whatever listens on that port here.
    pub(super) fn can_reach(&self, instance: &Registration) -> bool {
        let network = |node: &str| self.nodes.get(node)?.attributes.get(Node::NETWORK);
        instance.node == self.node
            || !instance.address.is_loopback()
            || network(&self.node).is_some_and(|own| network(&instance.node) == Some(own))
    }

    /// Deletes the addresses that nobody asks for any more: those of apps that are gone, also on other nodes, and
    /// of routes that are not `wanted`. A service may come back, and others remember where it was.
    pub(super) async fn prune_addresses(
        &mut self,
        desired: &BTreeSet<AddressKey>,
    ) -> Result<(), Error> {
        let Self { apps, unreadable, .. } = self;
        // One that can't be read is there.
        let is_gone =
            |app: &str| !apps.contains_key(app) && !unreadable.contains_key(&keys::app(app));
        for key in self.addresses.keys().difference(desired) {
            if matches!(key, AddressKey::Route { .. }) || is_gone(key.app()) {
                self.addresses.remove(key).await?;
            }
        }
        self.addresses.prune_other_nodes(is_gone).await
    }

    /// Whether programs are told this address as that of its service, or were.
    pub(super) fn was_first(&self, key: &AddressKey) -> bool {
        let AddressKey::Service { app, service, port } = key else { return false };
        let service = self.apps.get(app).and_then(|record| record.app.services.get(service));
        let first = service.and_then(|service| service.ports.first());
        first.is_some_and(|first| first.name == *port)
            || self.addresses.own(key).is_some_and(|known| known.was_first)
    }

    pub(super) fn unreadable(&self) -> impl Iterator<Item = RejectedObject> {
        self.unreadable
            .iter()
            .map(|(key, reason)| RejectedObject { object: key.clone(), reason: reason.clone() })
    }

    /// Takes in one version of a key; true when it matters here.
    fn apply_change(&mut self, kv: &KeyValue, kind: EventKind) -> bool {
        let store_key = kv.key.to_text_lossy();
        let is_put = kind == EventKind::Put;
        let result = if let Some(key) = Registration::parse_key(&store_key) {
            let value = is_put.then(|| Registration::decode(&key, &kv.value));
            set(&mut self.registrations, key, value)
        } else if let Some(applied) = self.addresses.apply(&store_key, is_put.then_some(&*kv.value))
        {
            if applied == Ok(false) && !self.unreadable.contains_key(&store_key) {
                return false;
            }
            applied.map(drop)
        } else {
            match ObjectKey::parse(&kv.key) {
                Some(ObjectKey::App { app }) => {
                    let value = is_put.then(|| decode_app(app, kv));
                    set(&mut self.apps, app.to_owned(), value)
                }
                Some(ObjectKey::Instance { app, id }) => {
                    set(&mut self.instances, pair(app, id), is_put.then(|| decode(kv)))
                }
                Some(ObjectKey::Job { app, service }) => {
                    set(&mut self.jobs, pair(app, service), is_put.then(|| decode(kv)))
                }
                Some(ObjectKey::Status { app, id }) => {
                    set(&mut self.statuses, pair(app, id), is_put.then(|| decode(kv)))
                }
                Some(ObjectKey::Node { node }) => {
                    set(&mut self.nodes, node.to_owned(), is_put.then(|| decode(kv)))
                }
                None => return false,
            }
        };
        match result {
            Ok(()) => drop(self.unreadable.remove(&store_key)),
            Err(reason) => drop(self.unreadable.insert(store_key, reason)),
        }
        true
    }
}

fn pair(app: &str, name: &str) -> (String, String) {
    (app.to_owned(), name.to_owned())
}

/// Puts, or removes when the value is gone or cannot be read.
fn set<K: Ord, V>(
    map: &mut BTreeMap<K, V>,
    key: K,
    value: Option<Result<V, String>>,
) -> Result<(), String> {
    match value {
        Some(Ok(value)) => {
            map.insert(key, value);
            Ok(())
        }
        None => {
            map.remove(&key);
            Ok(())
        }
        Some(Err(reason)) => {
            map.remove(&key);
            Err(reason)
        }
    }
}

fn decode<T: synod_jobs::format::StoredValue>(kv: &KeyValue) -> Result<T, String> {
    keys::decode(kv).map_err(|corrupt| corrupt.reason)
}

fn decode_app(name: &str, kv: &KeyValue) -> Result<AppRecord, String> {
    let record: AppRecord = decode(kv)?;
    if record.app.name == name {
        return Ok(record);
    }
    Err(format!("it is the record of {}", record.app.name))
}
