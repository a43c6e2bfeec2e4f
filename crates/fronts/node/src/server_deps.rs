//! The components that only the port of a server needs.

use std::sync::Arc;

use synod_deploy::Deployer;
use synod_peers::NodeGrants;
use synod_store::{Cluster, KeyspaceId, Store};

#[derive(Clone)]
pub struct ServerDeps {
    pub store: Arc<dyn Store>,
    pub cluster: Arc<dyn Cluster>,
    pub grants: NodeGrants,
    pub deployer: Deployer,
    /// The keyspace `consul`, if this server uses it.
    pub consul: Option<KeyspaceId>,
}
