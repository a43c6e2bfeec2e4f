//! What each plan for a job of an app has to respect, told without the planner's own terms.

use synod_placement::{Action, Desired, Instance, Job, JobState, Observed, Plan, ServiceState};
use synod_spec::Kind;

use super::{App, fixed_ports, listens};
use crate::world::World;

/// Checks a plan against the app and the job's world as they were before it.
pub(super) fn check_plan(app: &App, world: &World, plan: &Plan) {
    for action in &plan.actions {
        match action {
            Action::Create(new) if new.desired == Desired::Run => check_start(app, world, new),
            Action::Run { id, .. } => check_start(app, world, &world.instances[id]),
            Action::Stop { id } => check_stop(app, world, plan, id),
            _ => {}
        }
    }
}

fn check_start(app: &App, world: &World, instance: &Instance) {
    let Instance { id, slot, .. } = instance;
    let is_new = is_new(app, &world.job, *slot);
    let mut job = world.job.clone();
    if job.spec.kind == Kind::Service && instance.restarts > 0 {
        // What has crashed does not wait for a task that fails.
        job.spec.needs.retain(|need| {
            let needed = app.worlds.get(need.service.as_str()).map(World::summary);
            !needed
                .is_some_and(|task| (task.kind, task.state) == (Kind::Task, ServiceState::Failed))
        });
    }
    assert!(needs_hold(app, &job, is_new), "{id} starts without what it needs");
    let is_taken = fixed_ports(&world.job).into_iter().any(|number| app.is_taken(number));
    assert!(!is_taken, "{id} starts while its port is taken");
}

fn check_stop(app: &App, world: &World, plan: &Plan, id: &str) {
    let (job, all) = (&world.job, world.observed());
    let stopped = all.iter().find(|observed| observed.instance.id == id).expect("it is there");
    let Instance { slot, restart_nonce, .. } = *stopped.instance;
    if job.state != JobState::Run || slot >= job.spec.instances || !stopped.is_running() {
        return;
    }
    if job.spec.kind == Kind::Task {
        return assert_ne!(restart_nonce, job.restart_nonce, "{id} is cut off by a change");
    }
    let stays = |other: &&Observed<'_>| {
        let stop = Action::Stop { id: other.instance.id.clone() };
        other.instance.slot == slot && other.is_running() && !plan.actions.contains(&stop)
    };
    let is_last = stopped.has_served() && !all.iter().filter(stays).any(Observed::has_served);
    let must_go = makes_way_for_its_successor(app, world, slot) || gives_up_a_port(app, *stopped);
    assert!(!is_last || must_go, "{id} is the last that served, and ends without need");
}

/// Whether the slot's next instance lacks nothing but the end of the one before it.
fn makes_way_for_its_successor(app: &App, world: &World, slot: u32) -> bool {
    let job = &world.job;
    let mut others = app.worlds.values().filter(|other| other.job.spec.name != job.spec.name);
    let lacks_a_port =
        others.any(|other| fixed_ports(job).iter().any(|port| listens(other, *port)));
    world.stops_first() && needs_hold(app, job, is_new(app, job, slot)) && !lacks_a_port
}

/// Whether another service lacks nothing but ports, and the instance has one of those.
fn gives_up_a_port(app: &App, holder: Observed<'_>) -> bool {
    let ports = &app.listens[&holder.instance.version];
    let others = app.unhindered.iter().filter(|name| **name != holder.instance.service);
    let mut wanted = others.filter_map(|name| app.worlds.get(name));
    wanted.any(|other| fixed_ports(&other.job).iter().any(|number| ports.contains(number)))
}

fn is_new(app: &App, job: &Job, slot: u32) -> bool {
    !app.has_run.contains(&(job.version.clone(), job.restart_nonce, slot))
}

/// Whether each slot of all that the job needs is ready or done. For what is new, only the wanted
/// version of a service counts.
pub(super) fn needs_hold(app: &App, job: &Job, is_new: bool) -> bool {
    job.spec.needs.iter().all(|need| {
        let Some(needed) = app.worlds.get(need.service.as_str()) else { return false };
        let counts = |one: &Observed<'_>| match needed.job.spec.kind {
            Kind::Service => one.is_ready() && (!is_new || one.is_current(&needed.job)),
            Kind::Task => one.is_done() && one.is_current(&needed.job),
        };
        let all = needed.observed();
        (0..needed.job.spec.instances)
            .all(|slot| all.iter().any(|one| one.instance.slot == slot && counts(one)))
    })
}

/// A service is called ready only for its wanted version, however well an earlier one serves.
pub(super) fn check_summary(world: &World) {
    let all = world.observed();
    let serving = all.iter().filter(|one| one.is_ready() && one.is_current(&world.job));
    let summary = world.summary();
    let is_there = serving.count() >= summary.wanted as usize;
    assert!(is_there || summary.state != ServiceState::Ready, "an earlier version is judged");
}
