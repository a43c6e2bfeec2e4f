//! Finds the slots that a data command must change together.

use std::collections::{BTreeMap, BTreeSet};

use synod_jobs::{DataBinding, DataSlot, keys};
use synod_nodes::NodeRecord;
use synod_placement::{Desired, Job, JobState, data_group};
use synod_store::Compare;

use crate::state::FleetState;
use crate::{BoundSlot, FleetError};

/// Slots that share a directory or a volume, and therefore a node.
pub struct DataGroup {
    /// The requested slot comes first. A slot has no job while its app is down.
    pub slots: Vec<(BoundSlot, Option<Job>)>,
    /// The node with the data, unless it was removed.
    pub node: Option<NodeRecord>,
    pub node_is_live: bool,
    /// Whether the service is not deployed. Another service may use the directories now.
    pub is_orphaned: bool,
    /// For a daemon, the slot of each node.
    daemon_slots: BTreeMap<String, u32>,
    /// The services that use the data, or may start to.
    running: BTreeSet<String>,
    /// These fail once a service has been started or a binding has changed.
    pub(crate) conditions: Vec<Compare>,
}

impl DataGroup {
    pub(crate) fn find(state: &FleetState, slot: &DataSlot) -> Result<Self, FleetError> {
        let not_found = || FleetError::SlotNotFound(BoundSlot::new(slot, "").to_string());
        let node = &state.bindings.get(slot).ok_or_else(not_found)?.node;
        let mut group = Self {
            slots: Vec::new(),
            node: state.records.get(node).cloned(),
            node_is_live: state.live.contains_key(node),
            is_orphaned: state.job(&slot.app, &slot.service).is_none(),
            daemon_slots: BTreeMap::new(),
            running: BTreeSet::new(),
            conditions: Vec::new(),
        };
        group.add(state, BoundSlot::new(slot, node));
        let Some(job) = state.job(&slot.app, &slot.service) else { return Ok(group) };
        if job.spec.place.per_node {
            let own =
                state.bound_slots().filter(|it| it.app == slot.app && it.service == slot.service);
            group.daemon_slots = own.map(|it| (it.node, it.slot)).collect();
        }
        let services: Vec<_> = state.jobs[&slot.app].values().map(|job| &job.spec).collect();
        for (service, number) in data_group(&services, &job.spec, slot.slot) {
            let other = DataSlot { app: slot.app.clone(), service: service.into(), slot: number };
            if other != *slot {
                group.add(state, BoundSlot::new(&other, node));
            }
        }
        Ok(group)
    }

    fn add(&mut self, state: &FleetState, bound: BoundSlot) {
        let BoundSlot { app, service, slot, .. } = &bound;
        let job = state.job(app, service);
        let is_wanted =
            job.is_some_and(|job| job.state == JobState::Run && job.spec.has_slot(*slot));
        let mut instances = state.instances().map(|observed| observed.instance);
        let has_instance = instances.any(|it| {
            (&it.app, &it.service, &it.slot) == (app, service, slot) && it.desired != Desired::Hold
        });
        if is_wanted || has_instance {
            self.running.insert(format!("{app}/{service}"));
        }
        let keys = [keys::job(app, service), DataBinding::key(app, service, *slot)];
        self.conditions.extend(keys.map(|key| state.unchanged(&key)));
        self.slots.push((bound, job.cloned()));
    }

    #[must_use]
    pub fn requested(&self) -> &BoundSlot {
        &self.slots[0].0
    }

    pub fn check_stopped(&self) -> Result<(), FleetError> {
        if self.running.is_empty() {
            return Ok(());
        }
        Err(FleetError::Running(self.running.iter().cloned().collect()))
    }

    /// Fails unless the services could run on `node`. Only their jobs tell that, and which
    /// slots share the data.
    pub fn check_movable(&self, node: &str) -> Result<(), FleetError> {
        if let Some(&slot) = self.daemon_slots.get(node) {
            let service = self.requested().service.clone();
            return Err(FleetError::DaemonHasData { service, node: node.to_owned(), slot });
        }
        self.slots.iter().try_for_each(|(BoundSlot { app, service, .. }, job)| match job {
            None => Err(FleetError::NotDeployed(format!("{app}/{service}"))),
            Some(Job { environment: Some(_), .. }) => {
                Err(FleetError::Pinned(format!("{app}/{service}")))
            }
            Some(_) => Ok(()),
        })
    }
}
