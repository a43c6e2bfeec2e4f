//! Admits the Pods of an installation on Kubernetes, which share one reusable token per role.

use std::sync::Arc;

use synod_controller::{ControlKeyspace, list};
use synod_fleet::{Fleet, FleetError};
use synod_k8s::names;
use synod_nodes::NodeRole;
use synod_store::{Cluster, KeyRange, Op, Put, Store, Txn};

use crate::{AdmissionError, NodeJoinRequest, NodeToken, list_nodes};

fn key(role: NodeRole) -> String {
    format!("pod-tokens/{}", role.as_str())
}

impl NodeToken {
    /// Makes this the token of its role's Pods, and revokes the previous one.
    pub async fn register_for_pods(&self, control: &ControlKeyspace) -> Result<(), AdmissionError> {
        if !self.is_for_pods(control).await? {
            let put = Put::new(control.id().await?, key(self.role), self.digest());
            control.store().txn(Txn::new(vec![Op::Put(put)])).await?;
        }
        Ok(())
    }

    pub(crate) async fn is_for_pods(
        &self,
        control: &ControlKeyspace,
    ) -> Result<bool, AdmissionError> {
        let ranges = [KeyRange::key(key(self.role))];
        let listing = list(&**control.store(), control.id().await?, &ranges).await?;
        Ok(listing.kvs.iter().any(|kv| kv.value[..] == *self.digest().as_bytes()))
    }
}

/// Removes the nodes of the same role that had the Pod's name or address. Kubernetes gives each to
/// one Pod at a time.
pub(crate) async fn remove_predecessors(
    store: &Arc<dyn Store>,
    cluster: &dyn Cluster,
    role: NodeRole,
    request: &NodeJoinRequest,
) -> Result<(), AdmissionError> {
    let prefix = if role == NodeRole::Server { names::SERVERS } else { names::GATEWAYS };
    if !request.name.starts_with(prefix) {
        return Err(AdmissionError::Invalid(format!(
            "this token admits only the Pods of {prefix}"
        )));
    }
    for node in list_nodes(&**store).await? {
        if node.role == role && (node.name == request.name || node.address == request.address) {
            match Fleet::new(Arc::clone(store)).remove(&node.name, true, cluster).await {
                Ok(_) | Err(FleetError::NodeNotFound(_)) => {}
                Err(error) => return Err(AdmissionError::Conflict(error.to_string())),
            }
        }
    }
    Ok(())
}
