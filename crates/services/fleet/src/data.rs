//! Finds the slots that a data command must change together.

use std::collections::BTreeSet;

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
            running: BTreeSet::new(),
            conditions: Vec::new(),
        };
        group.add(state, BoundSlot::new(slot, node));
        let Some(job) = state.job(&slot.app, &slot.service) else { return Ok(group) };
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

    /// Fails unless the services could run on another node. Only their jobs tell that, and which
    /// slots share the data.
    pub fn check_movable(&self) -> Result<(), FleetError> {
        self.slots.iter().try_for_each(|(BoundSlot { app, service, .. }, job)| match job {
            None => Err(FleetError::NotDeployed(format!("{app}/{service}"))),
            Some(Job { environment: Some(_), .. }) => {
                Err(FleetError::Pinned(format!("{app}/{service}")))
            }
            Some(_) => Ok(()),
        })
    }
}
