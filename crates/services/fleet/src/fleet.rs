//! Reads and writes the records of nodes and data slots.

use std::sync::Arc;

use synod_controller::VersionedRecord;
use synod_jobs::{DataBinding, DataSlot, keys};
use synod_nodes::NodeRecord;
use synod_store::{
    BoxFuture, Cluster, Compare, Consistency, DeleteRange, KeyRange, Op, Put, SYNOD, Store, Txn,
};

use crate::change::check_removal;
use crate::state::FleetState;
use crate::{BoundSlot, DataGroup, FleetError, NodeChange, NodeSummary};

type Result<T> = std::result::Result<T, FleetError>;

#[derive(Clone)]
pub struct Fleet {
    store: Arc<dyn Store>,
}

impl Fleet {
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
    }

    /// Returns the nodes by name. Outside a cluster there are none.
    pub async fn nodes(&self) -> Result<Vec<NodeSummary>> {
        Ok(self.state().await?.summaries().into_values().collect())
    }

    pub async fn node(&self, name: &str) -> Result<NodeSummary> {
        Ok(self.read_node(name).await?.0)
    }

    pub async fn change(&self, name: &str, change: &NodeChange) -> Result<NodeSummary> {
        let (mut node, unchanged) = self.read_node(name).await?;
        node.record = change.apply(&node)?;
        let put = Put::new(SYNOD, NodeRecord::key(name), node.record.encode());
        self.commit(vec![unchanged], vec![Op::Put(put)]).await?;
        Ok(node)
    }

    /// Removes a node, and a server's member of `cluster`. Data slots stay bound to its name.
    pub async fn remove(
        &self,
        name: &str,
        force: bool,
        cluster: &dyn Cluster,
    ) -> Result<NodeSummary> {
        let (node, unchanged) = self.read_node(name).await?;
        if !force {
            check_removal(&node, &self.state().await?)?;
        }
        // The member goes first, because the store may refuse, and a retry needs the record.
        remove_member(&node.record, cluster).await?;
        let ranges = [
            KeyRange::key(NodeRecord::key(name)),
            KeyRange::key(keys::node(name)),
            KeyRange::prefix(format!("node-addresses/{name}/")),
        ];
        self.commit(vec![unchanged], ranges.map(delete).into()).await?;
        Ok(node)
    }

    pub async fn bound_slots(&self) -> Result<Vec<BoundSlot>> {
        Ok(self.state().await?.bound_slots().collect())
    }

    pub async fn data_group(&self, slot: &DataSlot) -> Result<DataGroup> {
        DataGroup::find(&self.state().await?, slot)
    }

    /// Binds the slots to `node`, or releases them. Fails if their jobs or bindings have changed.
    pub async fn bind(&self, group: &DataGroup, node: Option<&str>) -> Result<()> {
        let ops = group.slots.iter().map(|(BoundSlot { app, service, slot, .. }, _)| {
            let key = DataBinding::key(app, service, *slot);
            match node {
                Some(node) => {
                    Op::Put(Put::new(SYNOD, key, DataBinding { node: node.into() }.encode()))
                }
                None => delete(KeyRange::key(key)),
            }
        });
        self.commit(group.conditions.clone(), ops.collect()).await
    }

    fn state(&self) -> BoxFuture<'_, Result<FleetState>> {
        Box::pin(FleetState::load(&*self.store))
    }

    /// Returns a node, and the condition that its record is unchanged.
    async fn read_node(&self, name: &str) -> Result<(NodeSummary, Compare)> {
        let state = self.state().await?;
        state.record(name)?;
        let node = state.summaries().remove(name).expect("each record has a summary");
        Ok((node, state.unchanged(&NodeRecord::key(name))))
    }

    async fn commit(&self, compares: Vec<Compare>, then: Vec<Op>) -> Result<()> {
        let response = self.store.txn(Txn { compares, then, otherwise: Vec::new() }).await?;
        if response.succeeded { Ok(()) } else { Err(FleetError::Concurrent) }
    }
}

fn delete(range: KeyRange) -> Op {
    Op::Delete(DeleteRange::new(SYNOD, range))
}

async fn remove_member(node: &NodeRecord, cluster: &dyn Cluster) -> Result<()> {
    let Some(port) = node.address.peer_port.filter(|_| node.is_server()) else { return Ok(()) };
    // A member has no name until it first starts.
    let url = format!("https://{}", node.address.with_port(port));
    let mut members = cluster.members(Consistency::Linearizable).await?.into_iter();
    let member = members.find(|member| member.name == node.name || member.peer_urls.contains(&url));
    let Some(member) = member else { return Ok(()) };
    let status = cluster.status().await?;
    if member.id == status.id {
        return Err(FleetError::IsSelf(node.name.clone()));
    }
    Ok(cluster.remove_member(member.id).await?)
}
