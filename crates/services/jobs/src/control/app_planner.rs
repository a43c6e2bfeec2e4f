//! Plans one transaction for the jobs of an app.

use std::collections::BTreeMap;

use synod_placement::{
    Cluster, ClusterView, Desired, Job, JobState, JobSummary, JobView, ObservedInstance, Presence,
    ReconcileAction, ReconcilePlan, ServiceState, SlotBindings, reconcile,
};
use synod_spec::{Kind, Service};

use super::batch::ActionBatch;
use super::cluster_records::ClusterRecords;
use super::nodes::Nodes;
use super::ports;
use crate::mirror::MirroredApp;

pub(super) struct AppPlanner<'a> {
    pub(super) app: &'a str,
    pub(super) state: &'a MirroredApp,
    pub(super) records: &'a ClusterRecords,
    pub(super) bindings: SlotBindings<'a>,
    pub(super) nodes: Nodes,
    pub(super) batch: ActionBatch,
    /// The id suffix for new instances.
    pub(super) serial: u64,
    pub(super) now_ms: u64,
}

impl AppPlanner<'_> {
    /// Adds the actions for one service to the batch, and returns the rest of its plan. Returns
    /// `None` if the service must be planned again after this batch.
    pub(super) fn add_service(&mut self, service: &str) -> Option<ReconcilePlan> {
        self.batch.has_capacity().then_some(())?;
        let Some(stored) = self.state.jobs.get(service) else {
            return self.remove_orphans(service).map(|()| ReconcilePlan::default());
        };
        let job = &*stored.value;
        self.batch.guard(stored);
        if self.bind_existing_data(job) {
            self.batch.close();
            return None;
        }
        let (mut plan, has_unbound_group) = self.plan(job);
        for action in std::mem::take(&mut plan.actions) {
            self.batch.has_capacity().then_some(())?;
            if let Some((slot, node)) = placement(self.state, &action) {
                self.nodes.reserve(node, job);
                if self.records.is_cluster() && job.spec.has_local_data() {
                    let bound_at = self.records.bound_at(self.app, service, slot);
                    self.batch.bind(job, slot, node, bound_at);
                }
                if has_unbound_group {
                    self.batch.close();
                }
            }
            self.push(service, action);
        }
        Some(plan)
    }

    /// Returns the job's plan, and [`ClusterView::has_unbound_group`].
    fn plan(&self, job: &Job) -> (ReconcilePlan, bool) {
        let (state, service) = (self.state, &job.spec.name);
        let instances = state.instances_of(service);
        let needs = job.spec.needs.iter().filter_map(|need| {
            let needed = state.jobs.get(&need.service)?;
            Some((need.service.clone(), state.summary(&needed.value)))
        });
        let needs = needs.collect();
        let (nodes, cluster) = match &self.nodes {
            Nodes::Cluster(cluster) => (&[][..], Some(self.cluster_view(cluster, job, &instances))),
            Nodes::Standalone(loads) => (&loads[..], None),
        };
        let view = JobView {
            job,
            instances,
            awaits_rollout: predates_rollout_of_dependency(state, service),
            must_release_data: task_needs_data(state, &job.spec, &needs),
            port_holders: ports::port_holders(state, job),
            ports_to_release: ports::ports_to_release(state, service),
            needs,
            dependents: stopping_dependents(state, service),
            nodes,
            cluster: cluster.as_ref(),
            serial: self.serial,
        };
        (reconcile(&view, self.now_ms), view.cluster.is_some_and(ClusterView::has_unbound_group))
    }

    fn cluster_view<'v>(
        &'v self,
        cluster: &'v Cluster,
        job: &'v Job,
        instances: &[ObservedInstance<'v>],
    ) -> ClusterView<'v> {
        let jobs: Vec<_> = self.state.jobs.values().map(|job| &*job.value).collect();
        let mut view = ClusterView::new(cluster, job, instances, &jobs, &self.bindings);
        let needs = job.spec.needs.iter().map(|need| need.service.as_str());
        view.stranded_needs.extend(needs.filter(|service| {
            self.state.instances_of(service).iter().any(|i| i.instance.waits_for_node())
        }));
        view
    }

    /// Binds the slots whose data has a node but no record, as after `cluster init`. Returns
    /// whether there are any.
    fn bind_existing_data(&mut self, job: &Job) -> bool {
        let Nodes::Cluster(cluster) = &self.nodes else { return false };
        if !job.spec.has_local_data() {
            return false;
        }
        let slots = 0..job.spec.instances;
        let mut homes: BTreeMap<_, _> =
            slots.filter_map(|slot| Some((slot, job.pinned_node()?))).collect();
        for observed in self.state.instances_of(&job.spec.name) {
            if job.state == JobState::Run && observed.is_running() && observed.is_current(job) {
                let instance = observed.instance;
                homes.extend(instance.node.as_deref().map(|node| (instance.slot, node)));
            }
        }
        // A slot on an absent node is unbound because an operator has released it.
        homes.retain(|slot, node| {
            self.records.bound_at(self.app, &job.spec.name, *slot).is_none()
                && cluster.node(node).is_some_and(|node| node.presence == Presence::Up)
        });
        for (slot, node) in &homes {
            if self.batch.has_capacity() {
                self.batch.bind(job, *slot, node, None);
            }
        }
        !homes.is_empty()
    }

    /// Stops and removes instances that belong to no job. Returns `None` if the batch is full.
    fn remove_orphans(&mut self, service: &str) -> Option<()> {
        for orphan in self.state.instances_of(service) {
            self.batch.has_capacity().then_some(())?;
            let (instance, id) = (orphan.instance, orphan.instance.id.clone());
            let is_alive = !orphan.is_exited()
                && instance.node.as_ref().is_some_and(|node| self.nodes.is_alive(node));
            match instance.desired {
                Desired::Run if is_alive => self.push(service, ReconcileAction::Stop { id }),
                Desired::Stop if is_alive => {}
                _ => self.push(service, ReconcileAction::Remove { id }),
            }
        }
        Some(())
    }

    fn push(&mut self, service: &str, action: ReconcileAction) {
        tracing::debug!(app = self.app, service, ?action, "reconcile");
        if let Err(error) = self.batch.push(self.app, service, self.state, action) {
            tracing::error!(%error, "failed to encode an instance");
        }
    }
}

/// Returns the slot and the node of the instance that `action` starts.
fn placement<'a>(state: &MirroredApp, action: &'a ReconcileAction) -> Option<(u32, &'a str)> {
    match action {
        ReconcileAction::Create(instance) => Some((instance.slot, instance.node.as_deref()?)),
        ReconcileAction::Run { id, node } => Some((state.instances.get(id)?.value.slot, node)),
        _ => None,
    }
}

/// A rollout's id is the revision before its start.
fn predates_rollout_of_dependency(state: &MirroredApp, service: &str) -> bool {
    let rollout =
        state.rollout_dependency(service).and_then(|name| state.jobs[name].value.open_rollout());
    rollout.is_some_and(|rollout| state.jobs[service].created.get() <= rollout.id)
}

/// Returns the services that must exit before `service` may stop.
fn stopping_dependents(state: &MirroredApp, service: &str) -> Vec<String> {
    let dependents = state.dependents(service).into_iter();
    let waits_for = dependents.filter(|name| {
        let stops = state.jobs.get(*name).is_some_and(|job| job.value.state != JobState::Run);
        stops && !state.instances_of(name).is_empty()
    });
    waits_for.map(str::to_owned).collect()
}

/// Whether a task that `spec` needs waits for a directory or volume that the instances of `spec` own.
fn task_needs_data(
    state: &MirroredApp,
    spec: &Service,
    needs: &BTreeMap<String, JobSummary>,
) -> bool {
    needs.iter().any(|(name, summary)| {
        let task = state.jobs.get(name).map(|job| &job.value.spec);
        summary.kind == Kind::Task
            && summary.state == ServiceState::Starting
            && task.is_some_and(|task| {
                task.directories().any(|task_dir| spec.directories().any(|dir| dir == task_dir))
                    || task
                        .exclusive_volumes()
                        .any(|volume| spec.exclusive_volumes().any(|own| own == volume))
            })
    })
}
