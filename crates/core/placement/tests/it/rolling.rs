//! Rolling updates replace one slot at a time and keep the service available.

use proptest::prelude::*;
use synod_placement::{Desired, JobSummary, Phase, ServiceState};
use synod_spec::{Kind, Need, NeedCondition};

use crate::model::{JobModel, SimulatedExit, job};

/// Generates agent steps: an instance index, and whether the instance fails.
fn agent_steps() -> impl Strategy<Value = Vec<(usize, Option<SimulatedExit>)>> {
    let exit = prop_oneof![3 => Just(None), 1 => Just(Some(SimulatedExit::Failed))];
    proptest::collection::vec((0_usize..8, exit), 0..150)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn start_first_keeps_all_slots_ready(
        desired in 1_u32..5,
        steps in agent_steps(),
    ) {
        let mut model = JobModel::new(job(Kind::Service, desired, None));
        model.settle();
        model.job.version = "v2".into();
        for (index, exit) in steps {
            model.step();
            prop_assert!(model.ready_count() >= desired as usize, "{model:#?}");
            model.now_ms += 300;
            let id = model.instances.keys().nth(index % model.instances.len()).cloned().unwrap();
            // Only an instance that is not serving yet may fail.
            let serves = model.statuses.get(&id).is_some_and(|status| status.ready);
            model.step_agent(&id, exit.filter(|_| !serves));
        }
        model.settle();
        model.assert_converged();
    }

    #[test]
    fn stop_first_replaces_one_slot_at_a_time(
        desired in 1_u32..5,
        steps in agent_steps(),
    ) {
        let mut model = JobModel::new(job(Kind::Service, desired, Some(8080)));
        model.settle();
        model.job.version = "v2".into();
        for (index, exit) in steps {
            model.step();
            prop_assert!(model.ready_count() + 1 >= desired as usize, "{model:#?}");
            model.now_ms += 300;
            let id = model.instances.keys().nth(index % model.instances.len()).cloned();
            if let Some(id) = id {
                let serves = model.statuses.get(&id).is_some_and(|status| status.ready);
                model.step_agent(&id, exit.filter(|_| !serves));
            }
        }
        model.settle();
        model.assert_converged();
    }
}

#[test]
fn replaces_stuck_version_while_old_one_serves() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.settle();
    model.job.version = "stuck".into();
    model.step();
    let stuck = model.instances.values().find(|i| i.version == "stuck").unwrap().id.clone();
    model.step_agent(&stuck, None);
    assert_eq!(model.summary().state, ServiceState::Updating);
    model.job.version = "good".into();
    model.step();
    assert_eq!(model.instances[&stuck].desired, Desired::Stop);
    assert!(model.instances.values().any(|i| i.version == "v1" && i.desired == Desired::Run));
    model.settle();
    model.assert_converged();
}

#[test]
fn update_finishes_when_old_version_is_drained() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.settle();
    let old = model.instances.keys().next().unwrap().clone();
    model.job.version = "v2".into();
    model.step();
    let new = model.instances.keys().find(|id| **id != old).unwrap().clone();
    let reason = format!("{old} serves until the new one is ready");
    assert_eq!(model.summary().reason, Some(reason));
    while !model.statuses.get(&new).is_some_and(|status| status.ready) {
        model.step_agent(&new, None);
    }
    assert_eq!(model.summary().state, ServiceState::Updating, "both serve");
    model.step();
    assert_eq!(
        model.summary().state,
        ServiceState::Updating,
        "the gateway may still use the old instance"
    );
    model.step_agent(&old, None);
    assert_eq!(
        model.summary().state,
        ServiceState::Ready,
        "a standby instance does not delay the update"
    );
    model.now_ms = model.wake_at_ms.unwrap();
    model.step();
    model.step_agent(&old, None);
    assert_eq!(model.statuses[&old].phase, Phase::Draining);
    assert_eq!(
        model.summary().state,
        ServiceState::Updating,
        "the gateway may still use the old instance"
    );
    assert_eq!(model.summary().reason, Some(format!("{old} is stopping")));
    model.step_agent(&old, None);
    assert_eq!(model.statuses[&old].phase, Phase::Stopping);
    assert_eq!(model.summary().state, ServiceState::Ready);
}

/// Runs an update until the old instance is on standby. Returns the model and the ids of the old
/// and new instances.
fn update_until_standby() -> (JobModel, String, String) {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.settle();
    let old = model.instances.keys().next().unwrap().clone();
    model.job.version = "v2".into();
    model.step();
    let new = model.instances.keys().find(|id| **id != old).unwrap().clone();
    while !model.statuses.get(&new).is_some_and(|status| status.ready) {
        model.step_agent(&new, None);
    }
    model.step();
    model.step_agent(&old, None);
    assert!(!model.statuses[&old].ready && model.instances[&old].desired == Desired::Run);
    (model, old, new)
}

#[test]
fn standby_serves_again_after_early_failure() {
    let (mut model, old, new) = update_until_standby();
    model.step_agent(&new, Some(SimulatedExit::Failed));
    model.step();
    model.step_agent(&old, None);
    assert!(model.statuses[&old].ready);
    model.settle();
    model.assert_converged();
}

#[test]
fn standby_serves_again_after_revert() {
    let (mut model, old, _) = update_until_standby();
    model.job.version = model.instances[&old].version.clone();
    model.settle();
    model.assert_converged();
    assert!(model.statuses[&old].ready && model.instances.keys().eq([&old]));
}

#[test]
fn manual_restart_skips_standby() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.settle();
    let old = model.instances.keys().next().unwrap().clone();
    model.job.restart_nonce += 1;
    model.job.manual_restart_nonce = model.job.restart_nonce;
    while model.ready_count() < 2 {
        model.step();
        model
            .instances
            .keys()
            .cloned()
            .collect::<Vec<_>>()
            .iter()
            .for_each(|id| model.step_agent(id, None));
    }
    model.step();
    assert_eq!(model.instances[&old].desired, Desired::Stop);
}

#[test]
fn failed_version_must_stabilize_before_old_one_stops() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.settle();
    let old = model.instances.keys().next().unwrap().clone();
    model.job.version = "v2".into();
    model.step();
    let newest = |model: &JobModel| model.instances.keys().find(|id| **id != old).unwrap().clone();
    let new = newest(&model);
    model.step_agent(&new, None);
    model.step_agent(&new, Some(SimulatedExit::Failed));
    model.step();
    model.now_ms = model.wake_at_ms.unwrap();
    model.step();
    let next = newest(&model);
    while !model.statuses.get(&next).is_some_and(|status| status.ready) {
        model.step_agent(&next, None);
    }
    model.step();
    assert_eq!(model.instances[&old].desired, Desired::Run, "the new version may fail again");
    model.now_ms = model.wake_at_ms.unwrap();
    model.step();
    assert_eq!(model.instances[&old].desired, Desired::Stop);
}

#[test]
fn replaces_unready_instances_at_once() {
    let mut model = JobModel::new(job(Kind::Service, 3, None));
    model.step();
    model.job.version = "v2".into();
    model.step();
    let old = model.instances.values().filter(|i| i.version == "v1");
    assert!(old.clone().count() == 3 && { old }.all(|i| i.desired == Desired::Stop));
    assert_eq!(model.instances.values().filter(|i| i.version == "v2").count(), 3);
}

#[test]
fn stop_first_serves_until_successor_is_unblocked() {
    let mut shop = job(Kind::Service, 2, Some(8080));
    let condition = NeedCondition::Done;
    shop.spec.needs = vec![Need { service: "migrate".into(), condition }];
    let mut model = JobModel::new(shop);
    let task = job(Kind::Task, 1, None);
    let done = JobSummary { service: "migrate".into(), ..JobModel::new(task).summary() };
    let done = JobSummary { state: ServiceState::Done, ready: 1, ..done };
    model.needs.insert("migrate".into(), done.clone());
    model.settle();

    let running = JobSummary { state: ServiceState::Running, ready: 0, ..done.clone() };
    model.needs.insert("migrate".into(), running);
    model.job.version = "v2".into();
    model.settle();
    assert_eq!(model.ready_count(), 2, "no instance was stopped");
    assert_eq!(model.summary().state, ServiceState::Updating);
    assert_eq!(model.summary().reason.unwrap(), "task migrate is not done");
    model.needs.insert("migrate".into(), done);
    model.settle();
    model.assert_converged();
}

#[test]
fn service_stops_for_task_that_needs_its_directory() {
    let mut database = job(Kind::Service, 1, None);
    let condition = NeedCondition::Done;
    database.spec.needs = vec![Need { service: "init".into(), condition }];
    let mut model = JobModel::new(database);
    let task = job(Kind::Task, 1, None);
    let init = JobSummary { service: "init".into(), ..JobModel::new(task).summary() };
    let done = JobSummary { state: ServiceState::Done, ready: 1, ..init.clone() };
    model.needs.insert("init".into(), done.clone());
    model.settle();
    assert_eq!(model.ready_count(), 1);

    model.needs.insert("init".into(), JobSummary { state: ServiceState::Starting, ..init });
    model.must_release_data = true;
    model.settle();
    assert!(!model.instances.values().any(|instance| model.uses_capacity(instance)));
    assert_eq!(model.summary().reason.unwrap(), "task init is not done");

    model.needs.insert("init".into(), done);
    model.must_release_data = false;
    model.settle();
    model.assert_converged();
}

#[test]
fn fixed_port_is_released_before_reuse() {
    let mut model = JobModel::new(job(Kind::Service, 1, Some(8080)));
    model.settle();
    let old = model.instances.keys().next().unwrap().clone();
    model.job.version = "v2".into();
    model.step();
    for phase in [Phase::Draining, Phase::Stopping] {
        model.step_agent(&old, None);
        assert_eq!(model.statuses[&old].phase, phase);
        assert!(model.step().actions.is_empty(), "the port is still taken");
    }
    model.step_agent(&old, None);
    model.step();
    assert_eq!(model.instances.values().next().unwrap().version, "v2");
}

#[test]
fn running_task_finishes_before_update() {
    let mut model = JobModel::new(job(Kind::Task, 1, None));
    model.step();
    let old = model.instances.keys().next().unwrap().clone();
    model.step_agent(&old, None);
    model.job.version = "v2".into();
    model.step();
    assert_eq!(model.instances[&old].desired, Desired::Run);
    let reason = model.summary().reason.unwrap();
    assert!(
        reason.contains("has not finished") && reason.contains("synod restart order"),
        "{reason}"
    );

    // A manual restart does interrupt the task.
    let mut restarted = model.clone();
    restarted.job.restart_nonce += 1;
    restarted.job.manual_restart_nonce = restarted.job.restart_nonce;
    restarted.step();
    assert_eq!(restarted.instances[&old].desired, Desired::Stop);
    restarted.settle();
    restarted.assert_converged();

    model.step_agent(&old, Some(SimulatedExit::Success));
    model.settle();
    model.assert_converged();
}

#[test]
fn only_new_version_waits_for_dependency_update() {
    let mut shop = job(Kind::Service, 1, None);
    let condition = NeedCondition::Ready;
    shop.spec.needs = vec![Need { service: "stock".into(), condition }];
    let mut model = JobModel::new(shop);
    let mut stock = JobSummary { service: "stock".into(), ..model.summary() };
    (stock.state, stock.ready) = (ServiceState::Ready, 1);
    model.needs.insert("stock".into(), stock.clone());
    model.settle();

    stock.state = ServiceState::Updating;
    model.needs.insert("stock".into(), stock.clone());
    let first = model.instances.keys().next().unwrap().clone();
    model.step_agent(&first, Some(SimulatedExit::Failed));
    model.settle();
    assert_eq!(model.ready_count(), 1, "a crashed instance restarts while its dependency updates");

    model.job.version = "v2".into();
    model.settle();
    assert_eq!(model.summary().reason.unwrap(), "stock is being updated");
    stock.state = ServiceState::Ready;
    model.needs.insert("stock".into(), stock);
    model.settle();
    model.assert_converged();
}

#[test]
fn unready_old_instance_stays_until_replaced() {
    let mut model = JobModel::new(job(Kind::Service, 2, None));
    model.settle();
    let old: Vec<_> = model.instances.keys().cloned().collect();
    model.job.version = "v2".into();
    // The unready instance is replaced first.
    model.statuses.get_mut(&old[1]).unwrap().ready = false;
    model.step();
    let new = model.instances.values().find(|instance| instance.version == "v2").unwrap();
    let (new, slot) = (new.id.clone(), new.slot);
    assert_eq!(slot, model.instances[&old[1]].slot);
    model.step_agent(&new, None);
    model.step();
    assert_eq!(old.iter().filter(|id| model.instances[*id].desired == Desired::Run).count(), 2);
    model.step_agent(&new, None);
    model.step();
    assert_eq!(model.instances[&old[1]].desired, Desired::Stop);
    model.settle();
    model.assert_converged();
}

#[test]
fn file_edit_does_not_interrupt_task() {
    let mut model = JobModel::new(job(Kind::Task, 1, None));
    model.step();
    let old = model.instances.keys().next().unwrap().clone();
    model.step_agent(&old, None);
    model.job.restart_nonce += 1;
    model.step();
    assert_eq!(model.instances[&old].desired, Desired::Run);
}

#[test]
fn crashed_service_restarts_despite_failed_migration() {
    let mut web = job(Kind::Service, 1, None);
    web.spec.needs = vec![Need { service: "migrate".into(), condition: NeedCondition::Done }];
    let mut model = JobModel::new(web);
    let (service, kind, state) = ("migrate".into(), Kind::Task, ServiceState::Done);
    let done = JobSummary { service, kind, state, ..model.summary() };
    model.needs.insert("migrate".into(), done.clone());
    model.settle();

    model.needs.insert("migrate".into(), JobSummary { state: ServiceState::Failed, ..done });
    let first = model.instances.keys().next().unwrap().clone();
    model.step_agent(&first, Some(SimulatedExit::Failed));
    model.settle();
    assert_eq!(model.ready_count(), 1);
}
