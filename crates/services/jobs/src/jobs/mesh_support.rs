//! Refuses a meshed app that a node could not confine.

use std::collections::BTreeMap;

use synod_controller::{VersionedRecord, list};
use synod_nodes::{NodeRecord, Scheduling};
use synod_placement::{Job, JobState, Node};
use synod_store::{KeyRange, SYNOD};

use super::Jobs;
use crate::mirror::MirroredApp;
use crate::{ApplyError, keys};

impl Jobs {
    /// Checks the live nodes that could get an instance once the `changed` jobs are written.
    /// Kubernetes has no such nodes.
    pub(super) async fn check_mesh_support(
        &self,
        state: &MirroredApp,
        changed: &[Job],
    ) -> Result<(), ApplyError> {
        let all = state.jobs.values().map(|job| &*job.value).chain(changed);
        let mut jobs = BTreeMap::from_iter(all.map(|job| (&job.spec.name, job)));
        jobs.retain(|_, job| {
            job.state == JobState::Run && job.spec.is_meshed() && job.spec.external.is_none()
        });
        let Some(app) = jobs.values().next().map(|job| job.app.clone()) else { return Ok(()) };
        let nodes = list(&*self.store, SYNOD, &[KeyRange::prefix(keys::NODES)]).await?.kvs;
        let records = list(&*self.store, SYNOD, &[KeyRange::prefix(NodeRecord::PREFIX)]).await?.kvs;
        let records = records.iter().filter_map(|kv| NodeRecord::from_key_value(kv).ok());
        let records = BTreeMap::from_iter(records);
        let mut reasons = BTreeMap::new();
        for node in nodes.iter().filter_map(|kv| keys::decode::<Node>(kv).ok()) {
            if let Some(reason) = node.attributes.get(Node::MESH_UNSUPPORTED)
                && jobs.values().any(|job| could_run(job, &node, records.get(&node.name)))
            {
                reasons.insert(node.name.clone(), reason.clone());
            }
        }
        // A daemon that has just started has no record yet, and a record may be outdated.
        if let Some(caller) = &self.caller
            && let own = &caller.reference().node
            && jobs.values().any(|job| job.pinned_node() == Some(own))
        {
            reasons.remove(own);
            reasons.extend(caller.missing_mesh_support().await.map(|it| (own.clone(), it)));
        }
        if reasons.is_empty() {
            return Ok(());
        }
        Err(ApplyError::MeshUnsupported { app, reasons, is_cluster: !records.is_empty() })
    }
}

/// `record` is `None` outside a cluster.
fn could_run(job: &Job, node: &Node, record: Option<&NodeRecord>) -> bool {
    let place = &job.spec.place;
    let own_architecture = node.attributes.get(Node::ARCHITECTURE);
    match (job.pinned_node(), record) {
        (Some(pinned), _) => pinned == node.name,
        (None, None) => true,
        (None, Some(record)) => {
            (record.scheduling == Scheduling::Active || place.per_node)
                && place.unmet_condition(&record.labels).is_none()
                && place.architecture.iter().all(|wanted| Some(wanted) == own_architecture)
        }
    }
}
