//! The meshed apps of the store, as one node sees them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;

use synod_mesh::{AppPolicy, MeshIdentity};
use synod_routing::{EndpointPriority, UpstreamProtocol};

pub(crate) struct MeshTable {
    /// The identity of this node's processes outside the mesh.
    pub(crate) node: MeshIdentity,
    pub(crate) apps: BTreeMap<String, MeshedApp>,
    /// An app in neither set is unknown or unreadable, and its instances may call nothing.
    pub(crate) unmeshed_apps: BTreeSet<String>,
    /// The names and addresses that the cluster's nodes advertise.
    pub(crate) node_hosts: BTreeSet<String>,
}

pub(crate) struct MeshedApp {
    pub(crate) policy: AppPolicy,
    /// The running instances, ready or not.
    pub(crate) instances: HashMap<Ipv4Addr, MeshInstance>,
    /// The name of a service and the id of a node, for each assigned instance.
    pub(crate) placements: BTreeSet<(String, String)>,
    /// The services that Synod does not run, which have no certificates.
    pub(crate) external: BTreeSet<String>,
}

#[derive(Clone)]
pub(crate) struct MeshInstance {
    pub(crate) identity: MeshIdentity,
    /// The id of its node, unless that is this one.
    pub(crate) remote_node: Option<String>,
    pub(crate) priority: EndpointPriority,
    /// The name and protocol of each declared port, by number.
    pub(crate) ports: BTreeMap<u16, (String, UpstreamProtocol)>,
}

impl Default for MeshTable {
    fn default() -> Self {
        Self::new("local")
    }
}

impl MeshTable {
    pub(crate) fn new(node: &str) -> Self {
        Self {
            node: MeshIdentity::node(node),
            apps: BTreeMap::new(),
            unmeshed_apps: BTreeSet::new(),
            node_hosts: BTreeSet::new(),
        }
    }

    pub(crate) fn policy(&self, app: &str) -> Option<&AppPolicy> {
        Some(&self.apps.get(app)?.policy)
    }

    pub(crate) fn instance(&self, app: &str, address: Ipv4Addr) -> Option<&MeshInstance> {
        self.apps.get(app)?.instances.get(&address)
    }

    pub(super) fn has_same_rules(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|table| table.apps.values().map(|app| &app.policy));
        own.eq(other)
    }
}

impl MeshInstance {
    /// Returns the name by which rules refer to a port, and its protocol.
    pub(crate) fn port(&self, number: u16) -> (String, UpstreamProtocol) {
        let undeclared = || (number.to_string(), UpstreamProtocol::Tcp);
        self.ports.get(&number).cloned().unwrap_or_else(undeclared)
    }
}
