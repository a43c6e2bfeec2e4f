//! The planner's steps that concern nodes: placing, moving, and waiting for a lost node.

use std::collections::BTreeSet;

use synod_spec::{Need, NeedCondition};

use super::slot::{RunState, SlotInstances, run_state};
use super::{PendingStart, Planner, ReconcileAction};
use crate::place::{PlacementRequest, place};
use crate::{Desired, Instance, ObservedInstance, Presence};

impl Planner<'_> {
    /// Places all pending starts as one batch.
    pub(super) fn place_pending(&mut self) {
        let starts = std::mem::take(&mut self.starts);
        if starts.is_empty() {
            return;
        }
        let slots = starts.iter().map(|start| match start {
            PendingStart::Held(held) => held.slot,
            PendingStart::New(new) => new.slot,
        });
        let placed = self.choose_nodes(&slots.collect::<Vec<_>>());
        for (start, node) in starts.into_iter().zip(placed) {
            self.plan.needs_capacity |= node.is_err();
            match (start, node) {
                (PendingStart::Held(held), Ok(node)) => {
                    self.plan.actions.push(ReconcileAction::Run { id: held.id.clone(), node });
                }
                (PendingStart::Held(held), Err(reason)) => self.hold(held, vec![reason]),
                (PendingStart::New(mut new), Ok(node)) => {
                    new.desired = Desired::Run;
                    new.node = Some(node);
                    self.plan.actions.push(ReconcileAction::Create(*new));
                }
                (PendingStart::New(mut new), Err(reason)) => {
                    new.wait_reasons = vec![reason];
                    self.plan.actions.push(ReconcileAction::Create(*new));
                }
            }
        }
    }

    /// Returns a node or a wait reason for each of `slots`, which are in ascending order.
    fn choose_nodes(&self, slots: &[u32]) -> Vec<Result<String, String>> {
        let (view, job) = (self.view, self.view.job);
        let Some(cluster) = view.cluster else {
            let request = PlacementRequest {
                app: job.app.clone(),
                service: job.spec.name.clone(),
                node: job.pinned_node().map(str::to_owned),
            };
            let placed = place(&vec![request; slots.len()], view.nodes).into_iter();
            return placed.map(|node| node.map_err(|error| error.to_string())).collect();
        };
        let staying = view.instances.iter().filter(|observed| {
            run_state(view, **observed) == RunState::Live
                && slots.binary_search(&observed.instance.slot).is_err()
                && !cluster.is_misplaced(observed.instance)
        });
        let existing: Vec<_> = staying.filter_map(|i| i.instance.node.as_deref()).collect();
        cluster.place(slots, &existing)
    }

    /// Returns whether the slot's old instance is replaced only because of its node.
    pub(super) fn is_moving(&self, slot: &SlotInstances<'_>) -> bool {
        self.view.cluster.is_some() && slot.old.is_some_and(|old| old.is_current(self.view.job))
    }

    /// Returns whether the instance is ready and its node is up, so that the status is recent.
    pub(super) fn is_available(&self, observed: ObservedInstance<'_>) -> bool {
        observed.is_ready()
            && self.view.cluster.is_none_or(|cluster| {
                cluster.node_of(observed.instance).is_some_and(|node| node.presence == Presence::Up)
            })
    }

    /// Returns the reason to keep an old instance that must stop before its successor starts.
    pub(super) fn reason_to_keep(&mut self, slot: &SlotInstances<'_>) -> Option<String> {
        let (view, cluster, old) = (self.view, self.view.cluster?, slot.old?);
        if let Some(reason) = cluster.successor_blocker(old.instance) {
            self.plan.needs_capacity = true;
            return Some(reason);
        }
        if !self.is_moving(slot) || !self.is_available(old) {
            return None;
        }
        let stopped = self.changed_instances();
        let healthy = view.instances.iter().filter(|observed| {
            (self.is_available(**observed) || observed.has_finished(view.job))
                && !stopped.contains(&observed.instance.id)
        });
        let healthy: BTreeSet<_> = healthy.map(|observed| observed.instance.slot).collect();
        let is_degraded = cluster.slots().iter().any(|slot| !healthy.contains(slot));
        is_degraded.then(|| "moves once the other instances are ready".to_owned())
    }

    /// Returns whether a replacement may start although `need` is not fully met. The instance that
    /// it replaces would have kept running too.
    pub(super) fn tolerates(&self, need: &Need) -> bool {
        let is_serving = self.view.needs.get(&need.service).is_some_and(|needed| needed.ready > 0);
        need.condition != NeedCondition::Done
            && self.view.cluster.is_some_and(|cluster| {
                is_serving || cluster.stranded_needs.contains(need.service.as_str())
            })
    }

    /// Marks the instances that wait for a lost node, and clears the mark when the node returns.
    pub(super) fn follow_nodes(&mut self) {
        let Some(cluster) = self.view.cluster else { return };
        let changed = self.changed_instances();
        for observed in self.view.instances.iter().filter(|observed| !observed.is_exited()) {
            let instance @ Instance { id, desired, .. } = observed.instance;
            let Some(node) = cluster.node_of(instance) else { continue };
            // A daemon stops once the instances of other jobs have left.
            self.plan.needs_capacity |= node.is_draining && self.view.job.spec.place.per_node;
            // A new leader sees each absent node as away at first.
            if *desired == Desired::Run && node.presence != Presence::Away && !changed.contains(id)
            {
                self.hold(instance, cluster.stranded_reason(instance).into_iter().collect());
            }
        }
    }

    /// Returns the ids of the placed instances that the plan changes so far.
    fn changed_instances(&self) -> BTreeSet<String> {
        let ids = self.plan.actions.iter().filter_map(|action| match action {
            ReconcileAction::Remove { id }
            | ReconcileAction::SetStandby { id, .. }
            | ReconcileAction::Stop { id } => Some(id.clone()),
            _ => None,
        });
        ids.collect()
    }
}
