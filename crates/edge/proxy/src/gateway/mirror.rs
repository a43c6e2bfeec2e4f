//! An in-memory copy of the store's objects from which the gateway's configuration is compiled.

mod cluster;
mod external;
mod mesh;
mod rollout;
mod unreadable;
mod upstream_cache;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::{RangeUpdate, VersionedRecord};
use synod_jobs::keys::{self, ObjectKey};
use synod_jobs::{AppRecord, ExternalEndpoints};
use synod_nodes::NodeRecord;
use synod_placement::{Instance, InstanceStatus, Job, Node};
use synod_registry::{AddressKey, Registration, RegistrationKey};
use synod_routing::HttpRoute;
use synod_store::{Error, EventKind, KeyValue, Revision, Store};

use self::upstream_cache::UpstreamCache;
use super::RejectedObject;
use super::address_book::GatewayAddressBook;

/// The objects at one revision. Tuple keys are `(app, name)`.
pub(super) struct StoreMirror {
    /// The name of the gateway's own node.
    node: String,
    revision: Revision,
    pub(super) is_kubernetes: bool,
    nodes: BTreeMap<String, Node>,
    node_records: BTreeMap<String, NodeRecord>,
    pub(super) upstreams: UpstreamCache,
    apps: BTreeMap<String, AppRecord>,
    jobs: BTreeMap<(String, String), Job>,
    instances: BTreeMap<(String, String), Instance>,
    statuses: BTreeMap<(String, String), InstanceStatus>,
    registrations: BTreeMap<RegistrationKey, Registration>,
    external: BTreeMap<(String, String), ExternalEndpoints>,
    /// The jobs that are external, or were since the last snapshot.
    once_external: BTreeSet<(String, String)>,
    pub(super) addresses: GatewayAddressBook,
    /// Decoding errors, by store key.
    unreadable: BTreeMap<String, String>,
    /// The protected routes of apps that failed to decode, by app.
    pub(super) unreadable_routes: BTreeMap<String, Vec<HttpRoute>>,
}

impl StoreMirror {
    /// Creates an empty mirror for the gateway of `node`.
    pub(super) fn new(store: &Arc<dyn Store>, node: &str) -> Self {
        Self {
            node: node.to_owned(),
            revision: Revision::ZERO,
            is_kubernetes: false,
            nodes: BTreeMap::new(),
            node_records: BTreeMap::new(),
            upstreams: UpstreamCache::default(),
            apps: BTreeMap::new(),
            jobs: BTreeMap::new(),
            instances: BTreeMap::new(),
            statuses: BTreeMap::new(),
            registrations: BTreeMap::new(),
            external: BTreeMap::new(),
            once_external: BTreeSet::new(),
            addresses: GatewayAddressBook::new(store, node),
            unreadable: BTreeMap::new(),
            unreadable_routes: BTreeMap::new(),
        }
    }

    /// Applies an update. Returns whether it affects the gateway.
    pub(super) fn apply(&mut self, update: &RangeUpdate) -> bool {
        if update.is_snapshot() {
            self.clear();
        }
        let mut is_relevant = update.is_snapshot();
        for (kind, kv) in update.changes() {
            is_relevant |= self.apply_change(kv, kind);
        }
        if self.is_cluster() {
            self.addresses.keep_own_only();
        }
        self.revision = update.revision();
        is_relevant
    }

    fn clear(&mut self) {
        // Destructure exhaustively, so that a new field cannot be missed.
        let Self {
            node: _,
            revision: _,
            is_kubernetes,
            nodes,
            node_records,
            upstreams,
            apps,
            jobs,
            instances,
            statuses,
            registrations,
            external,
            once_external,
            addresses,
            unreadable,
            unreadable_routes,
        } = self;
        *is_kubernetes = false;
        nodes.clear();
        node_records.clear();
        upstreams.clear();
        apps.clear();
        jobs.clear();
        instances.clear();
        statuses.clear();
        registrations.clear();
        external.clear();
        once_external.clear();
        addresses.clear();
        unreadable.clear();
        unreadable_routes.clear();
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
        // An id starts with the service's name and a hyphen, which a dot follows in ASCII.
        let bound = |separator| (app.to_owned(), format!("{service}{separator}"));
        let candidates = self.instances.range(bound('-')..bound('.')).map(|(_, instance)| instance);
        candidates.filter(move |instance| instance.service == service)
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

    /// Returns whether this node can reach the instance's address. Another machine's loopback
    /// address would reach an unrelated local process.
    pub(super) fn can_reach(&self, instance: &Registration) -> bool {
        if self.is_cluster() {
            return true;
        }
        if synod_netns::is_virtual(instance.address) {
            return instance.node == self.node;
        }
        let network = |node: &str| self.nodes.get(node)?.attributes.get(Node::NETWORK);
        instance.node == self.node
            || !instance.address.is_loopback()
            || network(&self.node).is_some_and(|own| network(&instance.node) == Some(own))
    }

    /// Deletes the addresses of removed apps on all nodes, and of routes that are not `desired`. A
    /// removed service keeps its address, because it may return and clients remember the address.
    pub(super) async fn prune_addresses(
        &mut self,
        desired: &BTreeSet<AddressKey>,
    ) -> Result<(), Error> {
        let Self { apps, unreadable, .. } = self;
        // An app whose record fails to decode still exists.
        let is_gone =
            |app: &str| !apps.contains_key(app) && !unreadable.contains_key(&keys::app(app));
        for key in self.addresses.keys().difference(desired) {
            if matches!(key, AddressKey::Route { .. }) || is_gone(key.app()) {
                self.addresses.remove(key).await?;
            }
        }
        self.addresses.prune_other_nodes(is_gone).await
    }

    /// Returns whether `key` is or was its service's first port, whose address clients receive as
    /// the service's.
    pub(super) fn is_or_was_first_port(&self, key: &AddressKey) -> bool {
        let AddressKey::Service { app, service, port } = key else { return false };
        let service = self.apps.get(app).and_then(|record| record.app.services.get(service));
        let first = service.and_then(|service| service.ports.first());
        first.is_some_and(|first| first.name == *port)
            || self.addresses.own_address(key).is_some_and(|known| known.was_first)
    }

    pub(super) fn unreadable(&self) -> impl Iterator<Item = RejectedObject> {
        self.unreadable
            .iter()
            .map(|(key, reason)| RejectedObject { object: key.clone(), reason: reason.clone() })
    }

    /// Applies a change to one key. Returns whether it affects the gateway.
    fn apply_change(&mut self, kv: &KeyValue, kind: EventKind) -> bool {
        let store_key = kv.key.to_text_lossy();
        let is_put = kind == EventKind::Put;
        let result = if let Some(key) = Registration::parse_key(&store_key) {
            let value = is_put.then(|| Registration::decode(&key, &kv.value));
            self.upstreams.remove_service(&key.app, &key.service);
            set(&mut self.registrations, key, value)
        } else if let Some(name) = NodeRecord::parse_key(&store_key) {
            let value = is_put.then(|| NodeRecord::decode(&name, &kv.value));
            self.upstreams.clear();
            set(&mut self.node_records, name, value)
        } else if store_key == synod_k8s::INSTALLATION_KEY {
            self.upstreams.clear();
            self.is_kubernetes = is_put;
            Ok(())
        } else if let Some(applied) = self.addresses.apply(&store_key, is_put.then_some(&*kv.value))
        {
            if applied == Ok(false) && !self.unreadable.contains_key(&store_key) {
                return false;
            }
            applied.map(drop)
        } else {
            match ObjectKey::parse(&kv.key) {
                Some(ObjectKey::App { app }) => {
                    self.upstreams.clear();
                    let value = is_put.then(|| decode_app(app, kv));
                    self.unreadable_routes.remove(app);
                    if matches!(value, Some(Err(_))) {
                        let routes = unreadable::protected_routes(app, &kv.value);
                        self.unreadable_routes.insert(app.to_owned(), routes);
                    }
                    set(&mut self.apps, app.to_owned(), value)
                }
                Some(ObjectKey::Rollout { .. }) => return false,
                Some(ObjectKey::External { app, service }) => {
                    self.upstreams.remove_service(app, service);
                    let key = pair(app, service);
                    let value = is_put.then(|| ExternalEndpoints::decode(&key, &kv.value));
                    set(&mut self.external, key, value)
                }
                Some(ObjectKey::Instance { app, id }) => {
                    self.upstreams.remove_instance(app, id);
                    set(&mut self.instances, pair(app, id), is_put.then(|| decode(kv)))
                }
                Some(ObjectKey::Job { app, service }) => {
                    self.upstreams.remove_service(app, service);
                    let result =
                        set(&mut self.jobs, pair(app, service), is_put.then(|| decode(kv)));
                    self.track_external(app, service);
                    result
                }
                Some(ObjectKey::Status { app, id }) => {
                    self.upstreams.remove_instance(app, id);
                    set(&mut self.statuses, pair(app, id), is_put.then(|| decode(kv)))
                }
                Some(ObjectKey::Node { node }) => {
                    self.upstreams.clear();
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

/// Inserts the value, or removes the entry if the value was deleted or failed to decode.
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
    Err(format!("the record belongs to app {}", record.app.name))
}
