//! The control loop's view of the nodes, in a cluster and outside one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use synod_nodes::{NodeRecord, Scheduling};
use synod_placement::{
    AbsentNode, Capacity, Cluster, ClusterNode, Demand, Instance, Job, JobState, LossTracker, Node,
    NodeLoad, ObservedInstance, Presence, Reservation,
};
use tokio::time::Instant;

use super::cluster_records::ClusterRecords;
use crate::mirror::{JobsMirror, MirroredApp};

/// The nodes and their load.
pub(super) enum Nodes {
    Cluster(Cluster),
    /// One daemon, or several that share a store. Lost nodes are not listed.
    Standalone(Vec<NodeLoad>),
}

impl Nodes {
    /// Counts a new instance of `job`.
    pub(super) fn reserve(&mut self, node: &str, job: &Job) {
        match self {
            Self::Cluster(cluster) => {
                cluster.reserve(node, &Reservation::of(&job.spec), job.is_movable());
            }
            Self::Standalone(loads) => {
                let matching = loads.iter_mut().filter(|load| load.node.name == node);
                matching.for_each(|load| load.add(&job.app, &job.spec.name));
            }
        }
    }

    /// Returns whether the node may still report on its instances.
    pub(super) fn is_alive(&self, name: &str) -> bool {
        match self {
            Self::Cluster(cluster) => {
                cluster.node(name).is_some_and(|node| node.presence != Presence::Lost)
            }
            Self::Standalone(loads) => loads.iter().any(|load| load.node.name == name),
        }
    }
}

/// Times the absence of nodes with the loop's monotonic clock. It outlives the loop's rounds, so
/// that a conflicting write neither delays a replacement nor releases the brake.
pub(super) struct NodeMonitor {
    started: Instant,
    tracker: Mutex<LossTracker>,
    lost_after: Duration,
}

impl NodeMonitor {
    pub(super) fn new(lost_after: Duration) -> Self {
        let tracker = Mutex::new(LossTracker::new(lost_after));
        Self { started: Instant::now(), tracker, lost_after }
    }

    /// Forgets all absences. Nodes may have come and gone while another loop was the leader.
    pub(super) fn reset(&self) {
        *self.tracker() = LossTracker::new(self.lost_after);
    }

    pub(super) fn restart_grace(&self) {
        self.tracker().restart_grace();
    }

    /// Returns the time at which [`Self::update`] is due.
    pub(super) fn next_change(&self) -> Option<Instant> {
        self.tracker().next_change().map(|at| self.started + at)
    }

    /// Updates the presence of each node, and returns whether any changed.
    pub(super) fn update(&self, mirror: &JobsMirror, records: &ClusterRecords) -> bool {
        let mut absent = BTreeMap::new();
        let known: BTreeSet<&str> = match records.is_cluster() {
            true => records.nodes.keys().map(String::as_str).collect(),
            false => occupants(mirror).map(|(node, ..)| node).collect(),
        };
        for name in known.iter().copied().filter(|name| !mirror.nodes.contains_key(*name)) {
            let is_draining = scheduling(records, name) == Some(Scheduling::Draining);
            absent.insert(name, AbsentNode { name, is_draining, has_movable_instances: false });
        }
        // Only movable instances engage the brake, and only a cluster has them.
        if records.is_cluster() && !absent.is_empty() {
            for (node, state, instance) in occupants(mirror) {
                if let Some(node) = absent.get_mut(node) {
                    node.has_movable_instances |=
                        job_of(state, instance).is_some_and(Job::is_movable);
                }
            }
        }
        let absent: Vec<_> = absent.into_values().collect();
        self.tracker().update(&absent, known.len(), self.started.elapsed())
    }

    pub(super) fn nodes(&self, mirror: &JobsMirror, records: &ClusterRecords) -> Nodes {
        let tracker = self.tracker();
        if !records.is_cluster() {
            return Nodes::Standalone(standalone_loads(mirror, &tracker));
        }
        let nodes = records.nodes.iter().map(|(name, record)| {
            cluster_node(name, record.as_ref(), mirror.nodes.get(name), tracker.presence(name))
        });
        let mut cluster = Cluster::new(nodes.collect());
        for (node, state, instance) in occupants(mirror) {
            let job = job_of(state, instance);
            let of_job = || job.map(|job| Reservation::of(&job.spec));
            let reservation = instance.reservation.clone().or_else(of_job).unwrap_or_default();
            cluster.reserve(node, &reservation, job.is_some_and(Job::is_movable));
        }
        for (app, state) in &mirror.apps {
            earmark_vacant_slots(&mut cluster, records, app, state);
        }
        Nodes::Cluster(cluster)
    }

    fn tracker(&self) -> MutexGuard<'_, LossTracker> {
        self.tracker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps room for the app's daemons, data slots and pinned services while they have no instance.
fn earmark_vacant_slots(
    cluster: &mut Cluster,
    records: &ClusterRecords,
    app: &str,
    state: &MirroredApp,
) {
    let bindings = records.bindings(app);
    let jobs = state.jobs.values().map(|job| &*job.value);
    for job in jobs.filter(|job| job.state == JobState::Run && !job.is_movable()) {
        let demand = Demand::of(&job.spec);
        if demand.reservation == Reservation::default() || job.spec.schedule.is_some() {
            continue;
        }
        let mut placed = state.instances_of(&job.spec.name);
        placed.retain(|i| i.instance.node.is_some() && (!i.is_exited() || i.has_finished(job)));
        if job.spec.place.per_node && job.environment.is_none() {
            let taken: BTreeSet<_> = placed.iter().flat_map(|i| &i.instance.node).collect();
            let vacant = records.nodes.keys().filter(|node| !taken.contains(node));
            vacant.for_each(|node| cluster.earmark(node, &demand));
        } else {
            let taken: BTreeSet<_> = placed.iter().map(|i| i.instance.slot).collect();
            let vacant = (0..job.spec.instances).filter(|slot| !taken.contains(slot));
            let home = |slot| bindings.get(&(&*job.spec.name, slot)).copied().or(job.pinned_node());
            vacant.filter_map(home).for_each(|node| cluster.earmark(node, &demand));
        }
    }
}

fn scheduling(records: &ClusterRecords, node: &str) -> Option<Scheduling> {
    Some(records.nodes.get(node)?.as_ref()?.scheduling)
}

/// Returns the placed instances that have not exited, each with its node and app.
fn occupants(mirror: &JobsMirror) -> impl Iterator<Item = (&str, &MirroredApp, &Instance)> {
    mirror.apps.values().flat_map(|state| {
        state.instances.values().filter_map(move |stored| {
            let instance = &*stored.value;
            let observed = ObservedInstance { instance, status: state.statuses.get(&instance.id) };
            (!observed.is_exited()).then_some((instance.node.as_deref()?, state, instance))
        })
    })
}

fn job_of<'a>(state: &'a MirroredApp, instance: &Instance) -> Option<&'a Job> {
    state.jobs.get(&instance.service).map(|job| &*job.value)
}

/// Combines a node's record with its own report. A node with an unreadable record is cordoned, and
/// a size that it does not report is no limit.
fn cluster_node(
    name: &str,
    record: Option<&NodeRecord>,
    report: Option<&Node>,
    presence: Presence,
) -> ClusterNode {
    let scheduling = record.map_or(Scheduling::Cordoned, |record| record.scheduling);
    let capacity = report.map(|node| Capacity {
        instances: node.capacity.into(),
        cpu_millis: node.number(Node::CPU_MILLIS).unwrap_or(u64::MAX),
        memory: node.number(Node::MEMORY_BYTES).unwrap_or(u64::MAX),
    });
    ClusterNode {
        name: name.to_owned(),
        presence,
        is_cordoned: scheduling == Scheduling::Cordoned || report.is_some_and(|n| !n.eligible),
        is_draining: scheduling == Scheduling::Draining,
        labels: record.map(|record| record.labels.clone()).unwrap_or_default(),
        architecture: report.and_then(|node| node.attributes.get(Node::ARCHITECTURE).cloned()),
        capacity: capacity.unwrap_or_default(),
        lacks_mesh_support: report
            .is_some_and(|it| it.attributes.contains_key(Node::MESH_UNSUPPORTED)),
    }
}

/// Lists a node that disappeared recently as ineligible, because its instances may still be running
/// and it may return.
fn standalone_loads(mirror: &JobsMirror, tracker: &LossTracker) -> Vec<NodeLoad> {
    let listed = mirror.nodes.values().map(|node| (&*node.name, NodeLoad::new(node.clone())));
    let mut loads: BTreeMap<_, _> = listed.collect();
    for (name, _, instance) in occupants(mirror) {
        if tracker.presence(name) != Presence::Lost {
            let load = loads.entry(name).or_insert_with(|| {
                let (name, attributes) = (name.to_owned(), BTreeMap::new());
                NodeLoad::new(Node { name, eligible: false, capacity: 0, attributes })
            });
            load.add(&instance.app, &instance.service);
        }
    }
    loads.into_values().collect()
}
