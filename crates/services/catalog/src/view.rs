//! The in-memory copy of the catalog.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use synod_controller::FIRST_FORMAT;
use synod_store::KeyValue;

use crate::index::{Topic, TopicIndexes, TopicKind};
use crate::keys::{self, lowercase};
use crate::{CatalogCheck, CatalogNode, CatalogQuery, CatalogService, CheckStatus, Stored};

type Shared<T> = Arc<Stored<T>>;

/// The catalog at one revision. Node and service names ignore case, and ids do not. Results are
/// ordered by node and then by id.
#[derive(Debug, Default)]
pub struct CatalogView {
    nodes: BTreeMap<String, NodeEntry>,
    /// Each service's instances with their nodes' names, sorted.
    services: BTreeMap<String, Vec<(String, Shared<CatalogService>)>>,
    indexes: TopicIndexes,
    pub(crate) tombstones: BTreeSet<Topic>,
    pub(crate) revision: u64,
}

#[derive(Debug, Default)]
struct NodeEntry {
    node: Option<Stored<CatalogNode>>,
    services: BTreeMap<Box<str>, Shared<CatalogService>>,
    checks: BTreeMap<Box<str>, Shared<CatalogCheck>>,
    /// Sorted checks by service id. The node's own are under the empty id.
    checks_by_service: HashMap<Box<str>, Vec<Shared<CatalogCheck>>>,
}

impl NodeEntry {
    fn checks_of(&self, service_id: &str) -> impl Iterator<Item = &Stored<CatalogCheck>> + use<'_> {
        self.checks_by_service.get(service_id).into_iter().flatten().map(Arc::as_ref)
    }

    fn instance<'a>(&'a self, service: &'a Stored<CatalogService>) -> Option<CatalogInstance<'a>> {
        Some(CatalogInstance { node: self.node.as_ref()?, service, entry: self })
    }
}

/// An instance with its node and checks.
#[derive(Clone, Copy)]
pub struct CatalogInstance<'a> {
    pub node: &'a Stored<CatalogNode>,
    pub service: &'a Stored<CatalogService>,
    entry: &'a NodeEntry,
}

impl<'a> CatalogInstance<'a> {
    /// Returns the node's own checks, followed by the instance's.
    pub fn checks(self) -> impl Iterator<Item = &'a Stored<CatalogCheck>> {
        self.entry.checks_of("").chain(self.service_checks())
    }

    pub fn service_checks(self) -> impl Iterator<Item = &'a Stored<CatalogCheck>> {
        self.entry.checks_of(&self.service.id)
    }

    /// Returns the worst status among [`checks`](Self::checks).
    #[must_use]
    pub fn status(self) -> CheckStatus {
        self.checks().map(|check| check.status).max().unwrap_or(CheckStatus::Passing)
    }

    /// Returns the registered address, which defaults to the node's.
    #[must_use]
    pub fn host(self) -> &'a str {
        if self.service.address.is_empty() { &self.node.address } else { &self.service.address }
    }
}

impl CatalogView {
    /// Builds a view from the keys under [`keys::PREFIX`], read at `revision`.
    #[must_use]
    pub fn from_listing(kvs: &[Arc<KeyValue>], revision: u64) -> Self {
        let mut view = Self { revision, ..Self::default() };
        for kv in kvs {
            view.apply(kv);
        }
        view
    }

    /// Returns the keyspace's revision up to which the view has every change.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Stored<CatalogNode>> {
        self.nodes.values().filter_map(|entry| entry.node.as_ref())
    }

    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Stored<CatalogNode>> {
        self.entry(name)?.node.as_ref()
    }

    #[must_use]
    pub fn instance(&self, node: &str, id: &str) -> Option<CatalogInstance<'_>> {
        let entry = self.entry(node)?;
        entry.instance(entry.services.get(id)?)
    }

    /// Returns the instances of the service `name`.
    pub fn instances(&self, name: &str) -> impl Iterator<Item = CatalogInstance<'_>> + use<'_> {
        let instances = self.services.get(&*lowercase(name)).into_iter().flatten();
        instances.filter_map(|(node, service)| self.nodes.get(node)?.instance(service))
    }

    /// Returns every instance, grouped by service.
    pub fn all_instances(&self) -> impl Iterator<Item = CatalogInstance<'_>> {
        self.services.keys().flat_map(|name| self.instances(name))
    }

    pub fn node_instances(
        &self,
        node: &str,
    ) -> impl Iterator<Item = CatalogInstance<'_>> + use<'_> {
        let entry = self.entry(node).into_iter();
        entry
            .flat_map(|entry| entry.services.values().filter_map(|service| entry.instance(service)))
    }

    #[must_use]
    pub fn check(&self, node: &str, id: &str) -> Option<&Stored<CatalogCheck>> {
        self.entry(node)?.checks.get(id).map(Arc::as_ref)
    }

    /// Returns the checks of a node and of its instances.
    pub fn node_checks(&self, node: &str) -> impl Iterator<Item = &Stored<CatalogCheck>> + use<'_> {
        self.entry(node).into_iter().flat_map(|entry| entry.checks.values().map(Arc::as_ref))
    }

    /// Returns the checks of an instance, or the node's own if `service_id` is empty.
    pub fn service_checks(
        &self,
        node: &str,
        service_id: &str,
    ) -> impl Iterator<Item = &Stored<CatalogCheck>> + use<'_> {
        self.entry(node).map(|entry| entry.checks_of(service_id)).into_iter().flatten()
    }

    /// Returns the index of a result. It is at least 1, and rises whenever the result changes.
    #[must_use]
    pub fn index(&self, query: &CatalogQuery) -> u64 {
        use TopicKind::{Node, NodeChecks, NodeHealth, NodeServices, Service, ServiceChecks};
        let all = |kind| self.indexes.of_kind(kind);
        let named = |kinds: &[TopicKind], name: &str| {
            kinds.iter().map(|kind| self.indexes.of_topic(*kind, name)).fold(1, u64::max)
        };
        let nodes_of = |kinds: &[TopicKind], name: &str| {
            self.instances(name).map(|instance| named(kinds, &instance.node.name)).fold(1, u64::max)
        };
        match query {
            CatalogQuery::All => all(Node).max(all(NodeServices)).max(all(NodeChecks)),
            CatalogQuery::Nodes => all(Node),
            CatalogQuery::Services => all(NodeServices),
            CatalogQuery::Checks => all(NodeChecks),
            CatalogQuery::Node(name) => named(&[Node, NodeServices, NodeChecks], name),
            CatalogQuery::NodeServices(name) => named(&[Node, NodeServices], name),
            CatalogQuery::NodeChecks(name) => named(&[NodeChecks], name),
            CatalogQuery::Service(name) => named(&[Service], name).max(nodes_of(&[Node], name)),
            CatalogQuery::ServiceChecks(name) => named(&[ServiceChecks], name),
            CatalogQuery::ServiceHealth(name) => {
                named(&[Service, ServiceChecks], name).max(nodes_of(&[Node, NodeHealth], name))
            }
        }
    }

    /// Returns the queries whose [`index`](Self::index) depends on `topic`.
    pub(crate) fn queries_of(&self, topic: &Topic) -> Vec<CatalogQuery> {
        use CatalogQuery as Q;
        let name = || topic.name.clone();
        let services =
            || self.node_instances(&topic.name).map(|i| i.service.name.to_ascii_lowercase());
        match topic.kind {
            TopicKind::Node => services()
                .flat_map(|service| [Q::Service(service.clone()), Q::ServiceHealth(service)])
                .chain([Q::All, Q::Nodes, Q::Node(name()), Q::NodeServices(name())])
                .collect(),
            TopicKind::NodeServices => {
                vec![Q::All, Q::Services, Q::Node(name()), Q::NodeServices(name())]
            }
            TopicKind::NodeChecks => {
                vec![Q::All, Q::Checks, Q::Node(name()), Q::NodeChecks(name())]
            }
            TopicKind::NodeHealth => services().map(Q::ServiceHealth).collect(),
            TopicKind::Service => vec![Q::Service(name()), Q::ServiceHealth(name())],
            TopicKind::ServiceChecks => vec![Q::ServiceChecks(name()), Q::ServiceHealth(name())],
        }
    }

    /// Applies a put or deletion, and returns the topics whose records changed.
    pub(crate) fn apply(&mut self, kv: &KeyValue) -> Vec<Topic> {
        let (key, revision) = (String::from_utf8_lossy(&kv.key), kv.mod_revision.get());
        let split = |prefix| key.strip_prefix(prefix)?.split_once('\0');
        let (node, topics) = if let Some((node, id)) = split(keys::SERVICES) {
            (node, self.set_service(node, id, decode(kv)))
        } else if let Some((node, id)) = split(keys::CHECKS) {
            (node, self.set_check(node, id, decode(kv)))
        } else if let Some(node) = key.strip_prefix(keys::NODES) {
            self.nodes.entry(node.into()).or_default().node = decode(kv);
            (node, vec![Topic::new(TopicKind::Node, node)])
        } else {
            match Topic::from_tombstone_key(&key) {
                Some(topic) if kv.is_tombstone() => _ = self.tombstones.remove(&topic),
                Some(topic) => {
                    self.tombstones.insert(topic.clone());
                    self.indexes.raise(topic, revision);
                }
                None if key == keys::FLOOR => self.indexes.set_floor(revision),
                None => {}
            }
            return Vec::new();
        };
        let is_empty =
            |e: &NodeEntry| e.node.is_none() && e.services.is_empty() && e.checks.is_empty();
        if self.nodes.get(node).is_some_and(is_empty) {
            self.nodes.remove(node);
        }
        for topic in &topics {
            self.indexes.raise(topic.clone(), revision);
        }
        topics
    }

    fn set_service(
        &mut self,
        node: &str,
        id: &str,
        new: Option<Stored<CatalogService>>,
    ) -> Vec<Topic> {
        let entry = self.nodes.entry(node.into()).or_default();
        let mut topics = Vec::new();
        if let Some(old) = entry.services.remove(id) {
            topics.extend(Topic::of_service(node, &old));
            let name = lowercase(&old.name);
            if let Some(instances) = self.services.get_mut(&*name) {
                instances.retain(|(_, other)| !Arc::ptr_eq(other, &old));
                if instances.is_empty() {
                    self.services.remove(&*name);
                }
            }
        }
        if let Some(new) = new.map(Arc::new) {
            topics.extend(Topic::of_service(node, &new));
            let instances = self.services.entry(new.name.to_ascii_lowercase()).or_default();
            let position =
                instances.partition_point(|other| (&*other.0, &*other.1.id) < (node, id));
            instances.insert(position, (node.into(), new.clone()));
            entry.services.insert(id.into(), new);
        }
        topics
    }

    fn set_check(&mut self, node: &str, id: &str, new: Option<Stored<CatalogCheck>>) -> Vec<Topic> {
        let entry = self.nodes.entry(node.into()).or_default();
        let mut topics = Vec::new();
        if let Some(old) = entry.checks.remove(id) {
            topics.extend(Topic::of_check(node, &old));
            if let Some(checks) = entry.checks_by_service.get_mut(&*old.service_id) {
                checks.retain(|other| !Arc::ptr_eq(other, &old));
                if checks.is_empty() {
                    entry.checks_by_service.remove(&*old.service_id);
                }
            }
        }
        if let Some(new) = new.map(Arc::new) {
            topics.extend(Topic::of_check(node, &new));
            let checks = entry.checks_by_service.entry(new.service_id.as_str().into()).or_default();
            checks.insert(checks.partition_point(|other| *other.id < *id), new.clone());
            entry.checks.insert(id.into(), new);
        }
        topics
    }

    fn entry(&self, node: &str) -> Option<&NodeEntry> {
        self.nodes.get(&*lowercase(node))
    }
}

/// Decodes a record. Returns `None` if it was deleted or is unreadable.
fn decode<T: DeserializeOwned>(kv: &KeyValue) -> Option<Stored<T>> {
    if kv.is_tombstone() {
        return None;
    }
    let value = synod_controller::decode(FIRST_FORMAT, &kv.value).inspect_err(|error| {
        tracing::warn!(key = ?kv.key.to_text_lossy(), %error, "ignoring an unreadable catalog record");
    });
    Some(Stored {
        value: value.ok()?,
        create_index: kv.create_revision.get(),
        modify_index: kv.mod_revision.get(),
    })
}
