//! The nodes, and everything that is placed on them, at one revision.

use std::collections::BTreeMap;

use synod_controller::{VersionedRecord, list};
use synod_jobs::keys::{self, ObjectKey};
use synod_jobs::{DataBinding, DataSlot};
use synod_nodes::NodeRecord;
use synod_placement::{Instance, InstanceStatus, Job, Node, ObservedInstance};
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, Revision, SYNOD, Store};

use crate::FleetError;

#[derive(Default)]
pub(crate) struct FleetState {
    pub(crate) records: BTreeMap<String, NodeRecord>,
    /// The nodes whose lease has not expired.
    pub(crate) live: BTreeMap<String, Node>,
    pub(crate) bindings: BTreeMap<DataSlot, DataBinding>,
    /// The jobs by app and service.
    pub(crate) jobs: BTreeMap<String, BTreeMap<String, Job>>,
    instances: Vec<Instance>,
    statuses: BTreeMap<String, InstanceStatus>,
    revisions: BTreeMap<String, Revision>,
}

impl FleetState {
    /// Skips unreadable jobs and instances, so that one app does not hide all nodes.
    pub(crate) async fn load(store: &dyn Store) -> Result<Self, FleetError> {
        let prefixes = [
            NodeRecord::PREFIX,
            DataBinding::PREFIX,
            keys::INSTANCES,
            keys::JOBS,
            keys::NODES,
            keys::STATUS,
        ];
        let mut state = Self::default();
        for kv in list(store, SYNOD, &prefixes.map(KeyRange::prefix)).await?.kvs {
            let key = kv.key.to_text_lossy();
            match ObjectKey::parse(&kv.key) {
                Some(ObjectKey::Instance { .. }) => {
                    state.instances.extend(keys::decode::<Instance>(&kv));
                }
                Some(ObjectKey::Job { app, service }) => {
                    let job = keys::decode(&kv).map(|job| (service.to_owned(), job));
                    state.jobs.entry(app.to_owned()).or_default().extend(job);
                }
                Some(ObjectKey::Node { node }) => {
                    state.live.extend(keys::decode(&kv).map(|live| (node.to_owned(), live)));
                }
                Some(ObjectKey::Status { id, .. }) => {
                    state.statuses.extend(keys::decode(&kv).map(|status| (id.to_owned(), status)));
                }
                _ if key.starts_with(NodeRecord::PREFIX) => {
                    state.records.extend([NodeRecord::from_key_value(&kv)?]);
                }
                _ if key.starts_with(DataBinding::PREFIX) => {
                    state.bindings.extend([DataBinding::from_key_value(&kv)?]);
                }
                _ => {}
            }
            state.revisions.insert(key, kv.mod_revision);
        }
        Ok(state)
    }

    pub(crate) fn record(&self, name: &str) -> Result<&NodeRecord, FleetError> {
        self.records.get(name).ok_or_else(|| match self.records.is_empty() {
            true => FleetError::NotCluster,
            false => FleetError::NodeNotFound(name.to_owned()),
        })
    }

    pub(crate) fn job(&self, app: &str, service: &str) -> Option<&Job> {
        self.jobs.get(app)?.get(service)
    }

    /// Returns the instances that have not exited.
    pub(crate) fn instances(&self) -> impl Iterator<Item = ObservedInstance<'_>> {
        let all = self.instances.iter();
        all.map(|instance| ObservedInstance { instance, status: self.statuses.get(&instance.id) })
            .filter(|observed| !observed.is_exited())
    }

    /// Returns the condition that `key` is as it was read, or is still absent.
    pub(crate) fn unchanged(&self, key: &str) -> Compare {
        let revision = self.revisions.get(key).copied().unwrap_or(Revision::ZERO);
        let check = KeyCheck::ModRevision(CompareOp::Equal, revision);
        Compare { keyspace: SYNOD, range: KeyRange::key(key), check }
    }
}
