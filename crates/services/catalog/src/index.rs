//! The indexes of query results.
//!
//! Each record belongs to a few *topics*. A topic's index is the newest revision among its records,
//! its tombstone and the floor. A transaction that removes a record from a topic writes the topic's
//! tombstone or the floor, so an index never falls and depends only on stored state.

use std::collections::HashMap;

use crate::keys::{TOMBSTONES, lowercase};
use crate::{CatalogCheck, CatalogService};

/// A result that has an index and can be watched. Names ignore case.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CatalogQuery {
    /// Every record.
    All,
    Nodes,
    /// All instances, without nodes and checks.
    Services,
    Checks,
    /// A node, its instances and their checks.
    Node(String),
    /// A node and its instances.
    NodeServices(String),
    /// The checks of a node and of its instances.
    NodeChecks(String),
    /// The instances of a service, and their nodes.
    Service(String),
    /// The checks of a service's instances.
    ServiceChecks(String),
    /// The instances of a service, their nodes, and the checks of both.
    ServiceHealth(String),
}

impl CatalogQuery {
    pub(crate) fn normalized(mut self) -> Self {
        match &mut self {
            Self::All | Self::Nodes | Self::Services | Self::Checks => {}
            Self::Node(name)
            | Self::NodeServices(name)
            | Self::NodeChecks(name)
            | Self::Service(name)
            | Self::ServiceChecks(name)
            | Self::ServiceHealth(name) => name.make_ascii_lowercase(),
        }
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicKind {
    Node,
    NodeServices,
    NodeChecks,
    /// The checks of a node that belong to no instance.
    NodeHealth,
    Service,
    ServiceChecks,
}

/// The kinds in declaration order, with their names in tombstone keys.
const KINDS: [(TopicKind, &str); 6] = [
    (TopicKind::Node, "node"),
    (TopicKind::NodeServices, "node-services"),
    (TopicKind::NodeChecks, "node-checks"),
    (TopicKind::NodeHealth, "node-health"),
    (TopicKind::Service, "service"),
    (TopicKind::ServiceChecks, "service-checks"),
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Topic {
    pub(crate) kind: TopicKind,
    /// A node's or service's name in lowercase.
    pub(crate) name: String,
}

impl Topic {
    pub(crate) fn new(kind: TopicKind, name: &str) -> Self {
        Self { kind, name: name.to_ascii_lowercase() }
    }

    pub(crate) fn of_service(node: &str, service: &CatalogService) -> [Self; 2] {
        [Self::new(TopicKind::NodeServices, node), Self::new(TopicKind::Service, &service.name)]
    }

    pub(crate) fn of_check(node: &str, check: &CatalogCheck) -> [Self; 2] {
        let owner = if check.service_id.is_empty() {
            Self::new(TopicKind::NodeHealth, node)
        } else {
            Self::new(TopicKind::ServiceChecks, &check.service_name)
        };
        [Self::new(TopicKind::NodeChecks, node), owner]
    }

    pub(crate) fn tombstone_key(&self) -> String {
        format!("{TOMBSTONES}{}/{}", KINDS[self.kind as usize].1, self.name)
    }

    pub(crate) fn from_tombstone_key(key: &str) -> Option<Self> {
        let (label, name) = key.strip_prefix(TOMBSTONES)?.split_once('/')?;
        KINDS.iter().find(|(_, known)| *known == label).map(|(kind, _)| Self::new(*kind, name))
    }
}

#[derive(Debug, Default)]
pub(crate) struct TopicIndexes {
    by_name: [HashMap<String, u64>; KINDS.len()],
    by_kind: [u64; KINDS.len()],
    floor: u64,
}

impl TopicIndexes {
    pub(crate) fn raise(&mut self, topic: Topic, revision: u64) {
        let kind = topic.kind as usize;
        for index in [self.by_name[kind].entry(topic.name).or_default(), &mut self.by_kind[kind]] {
            *index = revision.max(*index);
        }
    }

    pub(crate) fn set_floor(&mut self, floor: u64) {
        self.floor = floor;
        for indexes in &mut self.by_name {
            indexes.retain(|_, index| *index > floor);
        }
    }

    pub(crate) fn of_topic(&self, kind: TopicKind, name: &str) -> u64 {
        let index = self.by_name[kind as usize].get(&*lowercase(name));
        index.copied().unwrap_or(1).max(self.floor)
    }

    pub(crate) fn of_kind(&self, kind: TopicKind) -> u64 {
        self.by_kind[kind as usize].max(self.floor).max(1)
    }
}
