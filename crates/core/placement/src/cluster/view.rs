//! The cluster as the reconciliation of one job sees it.

use std::collections::{BTreeMap, BTreeSet};

use synod_spec::Kind;

use super::daemon::daemon_homes;
use super::home::{Home, SlotBindings, slot_homes};
use super::placer::mismatch;
use super::{Cluster, ClusterNode, Demand, Placer, Presence, Rejection};
use crate::instance::NODE_WAIT_PREFIX;
use crate::{Desired, Instance, Job, ObservedInstance};

/// The nodes that each slot of a job may run on.
#[derive(Clone, Debug)]
pub struct ClusterView<'a> {
    /// The job's dependencies that have an instance waiting for a lost node.
    pub stranded_needs: BTreeSet<&'a str>,
    cluster: &'a Cluster,
    job: &'a Job,
    demand: Demand,
    /// Has an entry for each desired slot.
    homes: BTreeMap<u32, Option<Home<'a>>>,
}

impl<'a> ClusterView<'a> {
    /// `instances` belong to `job`. `jobs` and `bindings` cover its whole app.
    #[must_use]
    pub fn new(
        cluster: &'a Cluster,
        job: &'a Job,
        instances: &[ObservedInstance<'a>],
        jobs: &[&'a Job],
        bindings: &SlotBindings<'a>,
    ) -> Self {
        let homes = match job.spec.place.per_node && job.environment.is_none() {
            true => daemon_homes(cluster, job, instances, bindings),
            false => slot_homes(job, jobs, bindings),
        };
        Self { stranded_needs: BTreeSet::new(), cluster, job, demand: Demand::of(&job.spec), homes }
    }

    /// Returns the view for one of the two versions of a rollout.
    pub(crate) fn for_version(&self, job: &'a Job) -> Self {
        let mut view = Self { job, demand: Demand::of(&job.spec), ..self.clone() };
        view.homes.retain(|slot, _| job.spec.has_slot(*slot));
        view
    }

    /// Returns whether placing one of the job's slots decides the node of other slots. The caller
    /// must then record the first placement and plan again.
    #[must_use]
    pub fn has_unbound_group(&self) -> bool {
        self.homes.values().any(|home| matches!(home, Some(Home::Shared(_))))
    }

    /// Returns the desired slots in ascending order.
    pub(crate) fn slots(&self) -> Vec<u32> {
        self.homes.keys().copied().collect()
    }

    pub(crate) fn node_of(&self, instance: &Instance) -> Option<&'a ClusterNode> {
        self.cluster.node(instance.node.as_deref()?)
    }

    fn home(&self, slot: u32) -> Option<&Home<'a>> {
        self.homes.get(&slot)?.as_ref()
    }

    /// Returns whether the instance is given up because of its node.
    pub(crate) fn is_lost(&self, instance: &Instance) -> bool {
        self.node_of(instance).is_none_or(|node| {
            matches!(node.presence, Presence::Braked | Presence::Lost)
                && self.stranded_reason(instance).is_none()
        })
    }

    /// Explains why an instance on an unresponsive node is not replaced. Its record is kept, so it
    /// continues without a restart if the node was only cut off.
    pub(crate) fn stranded_reason(&self, instance: &Instance) -> Option<String> {
        let node = self.node_of(instance).filter(|_| instance.desired == Desired::Run)?;
        match (node.presence, self.home(instance.slot)) {
            (Presence::Up | Presence::Away, _) => None,
            (_, Some(home @ (Home::Data(name) | Home::Pinned(name)))) if *name == node.name => {
                Some(self.absence_reason(home, name))
            }
            (Presence::Braked, _) => Some(format!(
                "{NODE_WAIT_PREFIX}{0} is not responding, like many others, so only one node per \
                 minute is replaced; `synod node drain {0}` replaces it now",
                node.name
            )),
            (Presence::Lost, _) => None,
        }
    }

    fn absence_reason(&self, home: &Home<'_>, node: &str) -> String {
        let state = self.cluster.node(node).map_or("was removed", |_| "is not responding");
        let remedy = match home {
            Home::Data(_) => {
                ", and has its data; `synod data release` starts it elsewhere without that data"
            }
            Home::Pinned(_) => {
                ", and has its files; with `artifact` or `image` it could run on any node"
            }
            _ => "",
        };
        format!("{NODE_WAIT_PREFIX}{node} {state}{remedy}")
    }

    /// Returns whether the instance must move to another node. A task finishes where it is.
    pub(crate) fn is_misplaced(&self, instance: &Instance) -> bool {
        let spec = &self.job.spec;
        let Some(node) = self.node_of(instance).filter(|_| spec.kind == Kind::Service) else {
            return false;
        };
        match self.home(instance.slot).and_then(Home::node) {
            Some(home) => home != node.name,
            None if spec.has_local_data() => false,
            None => node.is_draining || mismatch(&spec.place, node).is_some(),
        }
    }

    /// Returns a node or a wait reason for each of `slots`. `existing` has the nodes of the other
    /// slots.
    pub(crate) fn place(&self, slots: &[u32], existing: &[&str]) -> Vec<Result<String, String>> {
        let mut placer = Placer::new(self.cluster, &self.demand, existing);
        slots.iter().map(|slot| self.place_slot(&mut placer, *slot)).collect()
    }

    /// Returns the reason why the successor of `old` would not fit even after `old` has exited.
    pub(crate) fn successor_blocker(&self, old: &Instance) -> Option<String> {
        let mut cluster = self.cluster.clone();
        let freed = old.reservation.clone().unwrap_or_else(|| self.demand.reservation.clone());
        cluster.release(old.node.as_deref()?, &freed);
        self.place_slot(&mut Placer::new(&cluster, &self.demand, &[]), old.slot).err()
    }

    fn place_slot<'p>(&'p self, placer: &mut Placer<'p>, slot: u32) -> Result<String, String> {
        let demand = match self.home(slot) {
            None => &self.demand,
            Some(Home::Shared(demand)) => demand,
            Some(Home::Split(first, second)) => {
                return Err(format!(
                    "needs files on both node {first} and node {second}; `synod data ls` lists the \
                     data, and `synod data move` moves it"
                ));
            }
            Some(home @ (Home::Daemon(node) | Home::Data(node) | Home::Pinned(node))) => {
                return match placer.place_on(node) {
                    Ok(()) => Ok((*node).to_owned()),
                    Err(Rejection::Absent) => Err(self.absence_reason(home, node)),
                    Err(reason) => Err(format!("must run on node {node}, which is {reason}")),
                };
            }
        };
        placer.place(demand).map(str::to_owned).map_err(|unplaced| unplaced.to_string())
    }
}
