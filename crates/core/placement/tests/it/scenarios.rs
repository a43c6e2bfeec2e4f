//! User-visible behaviour: wait reasons, backoff and summaries.

use synod_placement::{Desired, JobSummary, Phase, ServiceState};
use synod_spec::{Kind, Need, NeedCondition, RestartWhen};

use crate::model::{BACKOFF_MIN_MS, JobModel, MAX_DOWNTIME_MS, RESET_MS, SimulatedExit, job};

fn only_instance(model: &JobModel) -> String {
    assert_eq!(model.instances.len(), 1);
    model.instances.keys().next().unwrap().clone()
}

/// Fails the only instance after `ran_ms`, and returns its successor's id.
fn fail(model: &mut JobModel, ran_ms: u64) -> String {
    exit_after(model, ran_ms, SimulatedExit::Failed)
}

fn exit_after(model: &mut JobModel, ran_ms: u64, exit: SimulatedExit) -> String {
    let id = only_instance(model);
    model.step_agent(&id, None);
    model.now_ms += ran_ms;
    model.step_agent(&id, Some(exit));
    model.step();
    only_instance(model)
}

#[test]
fn backoff_doubles_and_reports_cause() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.step();
    for wait in [1, 2, 4, 8, 8] {
        let id = fail(&mut model, 10);
        let line = format!("restarts after {wait}s: exited with code 3");
        assert_eq!(model.instances[&id].wait_reasons, [line]);
        assert_eq!(model.wake_at_ms, Some(model.now_ms + wait * BACKOFF_MIN_MS));
        let summary = model.summary();
        assert_eq!(summary.state, ServiceState::Failed);
        let reason = format!("exited with code 3, retrying after {wait}s");
        assert_eq!(summary.reason, Some(reason));
        model.now_ms = model.wake_at_ms.unwrap();
        model.step();
        assert_eq!(model.instances[&id].desired, Desired::Run);
    }
}

#[test]
fn machine_crash_causes_backoff_only_if_repeated() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.step();
    // Each case has the milliseconds until the loss is detected, its kind, and the expected backoff
    // in seconds.
    let day = 86_400_000;
    for (gone_ms, kind, wait) in [
        (day, SimulatedExit::Lost, 0_u32),
        (day, SimulatedExit::Unobserved, 0),
        (10, SimulatedExit::Lost, 1),
        (MAX_DOWNTIME_MS, SimulatedExit::Lost, 2),
        (MAX_DOWNTIME_MS + RESET_MS, SimulatedExit::Lost, 0),
        (10, SimulatedExit::Unobserved, 1),
        (10, SimulatedExit::Unobserved, 2),
    ] {
        let id = exit_after(&mut model, gone_ms, kind);
        let next = &model.instances[&id];
        let wait_ms = next.not_before_ms.saturating_sub(model.now_ms);
        assert_eq!(wait_ms, u64::from(wait) * BACKOFF_MIN_MS, "gone after {gone_ms} ms");
        assert_eq!((next.desired == Desired::Run, next.failures), (wait == 0, wait));
        model.now_ms += wait_ms;
        model.step();
    }
}

#[test]
fn clock_set_back_does_not_extend_backoff() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.now_ms += 3_600_000;
    model.step();
    let id = fail(&mut model, 10);
    model.now_ms -= 3_600_000;
    model.strict_checks = false;
    model.step();
    assert_eq!(model.instances[&id].desired, Desired::Run);
}

#[test]
fn backoff_ignores_agent_clock() {
    for at_ms in [0, u64::from(u32::MAX) * 1000] {
        let mut model = JobModel::new(job(Kind::Service, 1, None));
        model.step();
        let id = only_instance(&model);
        model.step_agent(&id, None);
        model.step_agent(&id, Some(SimulatedExit::Failed));
        let status = model.statuses.get_mut(&id).unwrap();
        status.started_ms = Some(at_ms);
        status.exit.as_mut().unwrap().at_ms = at_ms;
        model.step();
        assert_eq!(model.wake_at_ms, Some(model.now_ms + BACKOFF_MIN_MS));
    }
}

#[test]
fn long_run_resets_backoff() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.step();
    for _ in 0..3 {
        fail(&mut model, 10);
        model.now_ms = model.wake_at_ms.unwrap();
        model.step();
    }
    fail(&mut model, RESET_MS);
    assert_eq!(model.wake_at_ms, Some(model.now_ms + BACKOFF_MIN_MS));
}

#[test]
fn successful_exit_restarts_service_without_failure() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.step();
    let id = only_instance(&model);
    model.step_agent(&id, None);
    model.step_agent(&id, Some(SimulatedExit::Success));
    model.step();
    let next = &model.instances[&only_instance(&model)];
    assert_eq!((next.failures, next.restarts, next.desired), (0, 1, Desired::Hold));
    assert_eq!(next.wait_reasons, ["restarts after 1s: exited with code 0"]);
    assert_eq!(model.summary().state, ServiceState::Pending);
}

#[test]
fn manual_restart_skips_backoff() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.step();
    fail(&mut model, 10);
    model.job.restart_nonce += 1;
    model.step();
    let next = &model.instances[&only_instance(&model)];
    assert_eq!((next.failures, next.restarts, next.desired), (0, 0, Desired::Run));
}

#[test]
fn slow_task_still_exhausts_its_tries() {
    let mut model = JobModel::new(job(Kind::Task, 1, None));
    model.job.spec.restart.tries = Some(3);
    model.step();
    for _ in 0..2 {
        fail(&mut model, 2 * RESET_MS);
        model.now_ms = model.wake_at_ms.unwrap();
        model.step();
    }
    let id = fail(&mut model, 10);
    assert_eq!(
        model.instances[&id].wait_reasons,
        ["given up after 3 tries; `synod up` tries again"]
    );
    assert_eq!(model.wake_at_ms, None);
    model.now_ms += 1_000_000_000;
    assert!(model.step().actions.is_empty());
    let summary = model.summary();
    assert_eq!(summary.state, ServiceState::Failed);
    assert_eq!(summary.reason.unwrap(), "exited with code 3, given up after 3 tries");
    model.job.restart_nonce += 1;
    model.step();
    assert_eq!(model.instances[&only_instance(&model)].desired, Desired::Run);
}

#[test]
fn finished_task_reruns_only_when_changed() {
    let mut model = JobModel::new(job(Kind::Task, 1, None));
    model.settle();
    let id = only_instance(&model);
    assert_eq!(model.summary().state, ServiceState::Done);
    model.now_ms += 1_000_000;
    assert!(model.step().actions.is_empty());
    model.job.version = "v2".into();
    model.settle();
    assert_ne!(only_instance(&model), id);
    model.assert_converged();
}

#[test]
fn waits_for_needs_with_reason() {
    let mut shop = job(Kind::Service, 1, None);
    let condition = NeedCondition::Ready;
    shop.spec.needs = vec![Need { service: "stock".into(), condition }];
    let mut model = JobModel::new(shop);
    model.step();
    let id = only_instance(&model);
    assert_eq!(model.instances[&id].wait_reasons, ["stock does not exist"]);
    let mut stock = JobSummary { service: "stock".into(), ..model.summary() };
    stock.state = ServiceState::Starting;
    model.needs.insert("stock".into(), stock.clone());
    model.step();
    assert_eq!(model.instances[&id].wait_reasons, ["stock is not ready (0 of 1)"]);
    assert_eq!(model.summary().reason.unwrap(), "stock is not ready (0 of 1)");
    let ready = JobSummary { state: ServiceState::Ready, ready: 1, ..stock.clone() };
    model.needs.insert("stock".into(), ready);
    model.step();
    assert_eq!(model.instances[&id].desired, Desired::Run);
    // Needs only gate the start.
    model.needs.insert("stock".into(), stock);
    assert!(model.step().actions.is_empty());
}

#[test]
fn waits_for_capacity() {
    let mut model = JobModel::new(job(Kind::Service, 2, None));
    model.nodes.clear();
    model.add_node("small", 1);
    let plan = model.step();
    assert!(plan.needs_capacity);
    let held = model.instances.values().find(|i| i.desired == Desired::Hold).unwrap();
    assert_eq!(held.wait_reasons, ["0 of 1 nodes fit: 1 full"]);
    model.add_node("more", 1);
    model.settle();
    model.assert_converged();
}

#[test]
fn replaces_instances_of_lost_node_without_failure() {
    let mut model = JobModel::new(job(Kind::Service, 2, None));
    model.settle();
    model.nodes.clear();
    model.add_node("b", 10);
    model.step();
    assert!(model.instances.values().all(|i| i.node.as_deref() == Some("b") && i.failures == 0));
    model.settle();
    model.assert_converged();
}

#[test]
fn partial_failure_is_degraded() {
    let mut model = JobModel::new(job(Kind::Service, 2, None));
    model.settle();
    let id = model.instances.keys().next().unwrap().clone();
    model.step_agent(&id, Some(SimulatedExit::Failed));
    let summary = model.summary();
    assert_eq!((summary.state, summary.ready), (ServiceState::Degraded, 1));
    assert_eq!(summary.reason.unwrap(), "exited with code 3");
}

#[test]
fn instance_is_starting_until_first_ready() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.step();
    let id = model.instances.keys().next().unwrap().clone();
    model.step_agent(&id, None);
    assert_eq!(model.statuses[&id].phase, Phase::Running);
    assert_eq!(model.summary().state, ServiceState::Starting);
    model.step_agent(&id, None);
    assert_eq!(model.summary().state, ServiceState::Ready);
    model.statuses.get_mut(&id).unwrap().ready = false;
    assert_eq!(model.summary().state, ServiceState::Unready);
}

#[test]
fn restart_policy_decides_what_follows_an_exit() {
    use RestartWhen::{Always, Never, OnFailure};
    use SimulatedExit::{Failed, Lost, Success, Unobserved};
    for (when, exits, expected) in [
        (Always, &[Success][..], ServiceState::Starting),
        (Never, &[Success], ServiceState::Done),
        (Never, &[Failed], ServiceState::Failed),
        (Never, &[Lost, Unobserved, Lost], ServiceState::Starting),
        (OnFailure, &[Failed, Success], ServiceState::Done),
        (OnFailure, &[Failed, Failed], ServiceState::Failed),
    ] {
        let mut model = JobModel::new(job(Kind::Service, 1, None));
        model.job.spec.restart.when = when;
        model.job.spec.restart.tries = (when == OnFailure).then_some(2);
        model.step();
        for exit in exits {
            exit_after(&mut model, 10, *exit);
            model.now_ms += RESET_MS;
            model.step();
        }
        assert_eq!(model.summary().state, expected, "{when:?} {exits:?}");
        model.job.restart_nonce += 1;
        model.settle();
        assert_eq!(model.summary().state, ServiceState::Ready, "{when:?} {exits:?}");
    }
}

#[test]
fn service_that_exits_cleanly_in_a_reboot_is_not_done() {
    let mut model = JobModel::new(job(Kind::Service, 1, None));
    model.job.spec.restart.when = RestartWhen::Never;
    model.settle();
    let id = only_instance(&model);
    model.step_agent(&id, Some(SimulatedExit::Unobserved));
    model.statuses.get_mut(&id).unwrap().exit.as_mut().unwrap().failure = false;
    model.settle();
    assert_eq!(model.summary().state, ServiceState::Ready);
}
