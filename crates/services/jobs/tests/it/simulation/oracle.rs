//! Mirrors the store, and checks the safety invariants after each transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use synod_controller::RangeUpdate;
use synod_jobs::keys::{self, ObjectKey};
use synod_placement::{Desired, Instance, InstanceStatus, Job, JobState, ObservedInstance};
use synod_spec::{Kind, Service};
use synod_store::{EventKind, KeyValue, Revision};

use super::machine::{CPU_MILLIS, MEMORY};

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) revision: Revision,
    pub(super) instances: BTreeMap<String, Instance>,
    pub(super) statuses: BTreeMap<String, InstanceStatus>,
    /// The node on which a process first used each data directory.
    pub(super) disks: BTreeMap<PathBuf, String>,
    /// The number of serving instances that were stopped in order to move them.
    pub(super) moves: u32,
    jobs: BTreeMap<String, Job>,
    /// The specification of every version so far.
    specs: BTreeMap<String, Service>,
    live_nodes: BTreeSet<String>,
}

impl Oracle {
    pub(super) fn apply(&mut self, update: &RangeUpdate) {
        let changes: Vec<_> = update.changes().collect();
        for txn in changes.chunk_by(|a, b| a.1.mod_revision == b.1.mod_revision) {
            let stopped: Vec<_> =
                txn.iter().filter_map(|(kind, kv)| self.change(*kind, kv)).collect();
            self.check_capacity();
            self.check_owners();
            stopped.iter().for_each(|instance| self.check_minimum_healthy(instance));
        }
        self.revision = update.revision();
    }

    /// Applies a change, and returns the instance if it was serving and is now told to stop.
    fn change(&mut self, kind: EventKind, kv: &KeyValue) -> Option<Instance> {
        match (ObjectKey::parse(&kv.key)?, kind) {
            (ObjectKey::Instance { id, .. }, EventKind::Put) => {
                let old = self.instances.insert(id.into(), keys::decode(kv).unwrap())?;
                let is_stopped = self.instances[id].desired == Desired::Stop;
                return (is_stopped && self.is_serving(&old)).then_some(old);
            }
            (ObjectKey::Instance { id, .. }, EventKind::Delete) => drop(self.instances.remove(id)),
            (ObjectKey::Status { id, .. }, EventKind::Put) => {
                self.statuses.insert(id.into(), keys::decode(kv).unwrap());
            }
            (ObjectKey::Job { service, .. }, EventKind::Put) => {
                let job: Job = keys::decode(kv).unwrap();
                self.specs.insert(job.version.clone(), job.spec.clone());
                self.jobs.insert(service.into(), job);
            }
            (ObjectKey::Node { node }, EventKind::Put) => drop(self.live_nodes.insert(node.into())),
            (ObjectKey::Node { node }, EventKind::Delete) => drop(self.live_nodes.remove(node)),
            _ => {}
        }
        None
    }

    pub(super) fn spec(&self, instance: &Instance) -> &Service {
        &self.specs[&instance.version]
    }

    pub(super) fn occupants<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Instance> {
        let own = self.instances.values().filter(move |i| i.node.as_deref() == Some(node));
        own.filter(|instance| !self.observed(instance).is_exited())
    }

    fn observed<'a>(&'a self, instance: &'a Instance) -> ObservedInstance<'a> {
        ObservedInstance { instance, status: self.statuses.get(&instance.id) }
    }

    fn is_serving(&self, instance: &Instance) -> bool {
        self.observed(instance).is_ready()
            && instance.node.as_ref().is_some_and(|node| self.live_nodes.contains(node))
    }

    /// Checks that a process starts on the node that has its data.
    pub(super) fn on_start(&mut self, instance: &Instance) {
        let Some(directory) = self.spec(instance).data_dir(instance.slot) else { return };
        let node = instance.node.as_ref().unwrap();
        let owner = self.disks.entry(directory).or_insert_with(|| node.clone());
        assert_eq!(owner, node, "{} starts away from its data", instance.id);
    }

    fn check_capacity(&self) {
        for node in &self.live_nodes {
            let (mut cpu_millis, mut memory, mut ports) = (0, 0, BTreeSet::new());
            for spec in self.occupants(node).map(|instance| self.spec(instance)) {
                cpu_millis += spec.resources.cpu_millis.map_or(0, u64::from);
                memory += spec.resources.memory.unwrap_or(0);
                assert!(
                    spec.fixed_host_ports().all(|port| ports.insert(port)),
                    "port conflict on {node}"
                );
            }
            assert!(cpu_millis <= CPU_MILLIS && memory <= MEMORY, "{node} exceeds its capacity");
        }
    }

    fn check_owners(&self) {
        let mut owned = BTreeSet::new();
        for instance in self.instances.values().filter(|instance| instance.node.is_some()) {
            let spec = self.spec(instance);
            if spec.data.is_some()
                && spec.kind == Kind::Service
                && !self.observed(instance).is_exited()
            {
                let slot = (&instance.service, instance.slot);
                assert!(owned.insert(slot), "{slot:?} has two owners");
            }
        }
    }

    /// A move that starts first leaves its slot serving. Any other leaves all other slots serving.
    fn check_minimum_healthy(&mut self, stopped: &Instance) {
        let job @ Job { spec, state, .. } = &self.jobs[&stopped.service];
        let is_wanted = *state == JobState::Run && stopped.slot < spec.instances;
        if !is_wanted || !job.is_movable() || !self.observed(stopped).is_current(job) {
            return;
        }
        let serving =
            self.instances.values().filter(|i| i.service == spec.name && self.is_serving(i));
        let serving: BTreeSet<_> = serving.map(|instance| instance.slot).collect();
        let mut required =
            (0..spec.instances).filter(|slot| (*slot != stopped.slot) == spec.stops_first());
        assert!(
            required.all(|slot| serving.contains(&slot)),
            "{} stops, leaving {serving:?}",
            stopped.id
        );
        self.moves += 1;
    }
}
