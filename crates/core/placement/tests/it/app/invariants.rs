//! Invariants of every plan, stated independently of the planner.

use synod_placement::{
    Desired, Instance, Job, JobState, ObservedInstance, ReconcileAction, ReconcilePlan,
    ServiceState,
};
use synod_spec::Kind;

use super::{AppModel, fixed_ports, listens};
use crate::model::JobModel;

/// Checks a plan against the state before it was applied.
pub(super) fn check_plan(app: &AppModel, model: &JobModel, plan: &ReconcilePlan) {
    for action in &plan.actions {
        match action {
            ReconcileAction::Create(new) if new.desired == Desired::Run => {
                check_start(app, model, new);
            }
            ReconcileAction::Run { id, .. } => check_start(app, model, &model.instances[id]),
            ReconcileAction::Stop { id } => check_stop(app, model, plan, id),
            _ => {}
        }
    }
}

fn check_start(app: &AppModel, model: &JobModel, instance: &Instance) {
    let Instance { id, slot, .. } = instance;
    let first_run = is_first_run(app, &model.job, *slot);
    let mut job = model.job.clone();
    if job.spec.kind == Kind::Service && instance.restarts > 0 {
        // A crashed service does not wait for a failed task.
        job.spec.needs.retain(|need| {
            let needed = app.jobs.get(need.service.as_str()).map(JobModel::summary);
            !needed
                .is_some_and(|task| (task.kind, task.state) == (Kind::Task, ServiceState::Failed))
        });
    }
    assert!(needs_met(app, &job, first_run), "{id} starts with unmet needs");
    let is_taken = fixed_ports(&model.job).into_iter().any(|number| app.is_port_taken(number));
    assert!(!is_taken, "{id} starts while its port is taken");
}

fn check_stop(app: &AppModel, model: &JobModel, plan: &ReconcilePlan, id: &str) {
    let (job, all) = (&model.job, model.observed());
    let stopped = all.iter().find(|observed| observed.instance.id == id).expect("instance exists");
    let Instance { slot, restart_nonce, .. } = *stopped.instance;
    if job.state != JobState::Run || slot >= job.spec.instances || !stopped.is_running() {
        return;
    }
    if job.spec.kind == Kind::Task {
        return assert_ne!(restart_nonce, job.restart_nonce, "{id} was interrupted by an update");
    }
    let stays = |other: &&ObservedInstance<'_>| {
        let stop = ReconcileAction::Stop { id: other.instance.id.clone() };
        other.instance.slot == slot && other.is_running() && !plan.actions.contains(&stop)
    };
    let is_last =
        stopped.has_served() && !all.iter().filter(stays).any(ObservedInstance::has_served);
    let must_stop = blocks_successor(app, model, slot) || must_release_port(app, *stopped);
    assert!(!is_last || must_stop, "{id} is the last serving instance and was stopped needlessly");
}

/// Returns whether the slot's next instance is blocked only by its predecessor.
fn blocks_successor(app: &AppModel, model: &JobModel, slot: u32) -> bool {
    let job = &model.job;
    let mut others = app.jobs.values().filter(|other| other.job.spec.name != job.spec.name);
    let lacks_a_port =
        others.any(|other| fixed_ports(job).iter().any(|port| listens(other, *port)));
    model.stops_first() && needs_met(app, job, is_first_run(app, job, slot)) && !lacks_a_port
}

/// Returns whether `holder` has a port of another service that is blocked only by ports.
fn must_release_port(app: &AppModel, holder: ObservedInstance<'_>) -> bool {
    let ports = &app.ports_by_version[&holder.instance.version];
    let others = app.unblocked.iter().filter(|name| **name != holder.instance.service);
    let mut jobs = others.filter_map(|name| app.jobs.get(name));
    jobs.any(|other| fixed_ports(&other.job).iter().any(|number| ports.contains(number)))
}

fn is_first_run(app: &AppModel, job: &Job, slot: u32) -> bool {
    !app.has_run.contains(&(job.version.clone(), job.restart_nonce, slot))
}

/// Returns whether every slot of every dependency is ready or done. For the first run of a version,
/// only the dependency's current version counts.
pub(super) fn needs_met(app: &AppModel, job: &Job, first_run: bool) -> bool {
    job.spec.needs.iter().all(|need| {
        let Some(needed) = app.jobs.get(need.service.as_str()) else { return false };
        let counts = |instance: &ObservedInstance<'_>| match needed.job.spec.kind {
            Kind::Service => {
                instance.is_ready() && (!first_run || instance.is_current(&needed.job))
            }
            Kind::Task => instance.is_done() && instance.is_current(&needed.job),
        };
        let all = needed.observed();
        (0..needed.job.spec.instances).all(|slot| {
            all.iter().any(|instance| instance.instance.slot == slot && counts(instance))
        })
    })
}

/// Checks that a service is reported ready only if its current version is.
pub(super) fn check_summary(model: &JobModel) {
    let all = model.observed();
    let serving =
        all.iter().filter(|instance| instance.is_ready() && instance.is_current(&model.job));
    let summary = model.summary();
    let enough_ready = serving.count() >= summary.desired as usize;
    assert!(
        enough_ready || summary.state != ServiceState::Ready,
        "an outdated instance was counted as ready"
    );
}
