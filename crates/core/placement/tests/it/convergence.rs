//! From any state and after any failures, instances converge to their job and then stop changing.

use std::collections::BTreeMap;

use proptest::prelude::*;
use synod_placement::{
    Bindings, DataDirectories, Desired, Exit, ExitCause, Instance, InstanceStatus, Job, JobState,
    Phase,
};
use synod_spec::{Kind, Template, TemplateSegment};

use crate::model::{JobModel, SimulatedExit, job};

#[derive(Clone, Copy, Debug)]
enum JobModelEvent {
    /// The agent advances the instance at this index by one step, or the instance exits as given.
    Agent(usize, Option<SimulatedExit>),
    NewVersion,
    NodeGone,
    NodeJoins,
    Rebuild(RebuildStep),
    Reconcile,
    Restart,
    Scale(u32),
    State(JobState),
    Time(u64),
}

#[derive(Clone, Copy, Debug)]
enum RebuildStep {
    Start,
    Finish,
    Abort,
}

fn any_event() -> impl Strategy<Value = JobModelEvent> {
    let exit = prop_oneof![3 => Just(None), 2 => Just(Some(SimulatedExit::Failed)), 1 => Just(Some(SimulatedExit::Success))];
    let state = prop_oneof![4 => Just(JobState::Run), 1 => Just(JobState::Stop)];
    let step = prop_oneof![4 => Just(RebuildStep::Start), 2 => Just(RebuildStep::Finish), 1 => Just(RebuildStep::Abort)];
    prop_oneof![
        12 => (0_usize..12, exit).prop_map(|(index, exit)| JobModelEvent::Agent(index, exit)),
        1 => Just(JobModelEvent::NewVersion),
        1 => Just(JobModelEvent::NodeGone),
        1 => Just(JobModelEvent::NodeJoins),
        3 => step.prop_map(JobModelEvent::Rebuild),
        12 => Just(JobModelEvent::Reconcile),
        1 => Just(JobModelEvent::Restart),
        1 => (0_u32..5).prop_map(JobModelEvent::Scale),
        1 => state.prop_map(JobModelEvent::State),
        4 => prop_oneof![1_u64..3_000, 15_000_u64..30_000].prop_map(JobModelEvent::Time),
    ]
}

fn any_job() -> impl Strategy<Value = Job> {
    let kind = prop_oneof![3 => Just(Kind::Service), 1 => Just(Kind::Task)];
    let port = prop_oneof![2 => Just(None), 1 => Just(Some(8080))];
    prop_oneof![
        2 => (kind, 0_u32..5, port).prop_map(|(kind, instances, port)| job(kind, instances, port)),
        1 => Just(job_with_data()),
    ]
}

/// Returns a service with a data directory, which can be rebuilt.
pub(crate) fn job_with_data() -> Job {
    let mut service = job(Kind::Service, 1, None);
    service.spec.data = Some(Template { segments: vec![TemplateSegment::Literal("/data".into())] });
    service
}

fn apply_event(model: &mut JobModel, event: JobModelEvent) {
    match event {
        JobModelEvent::Agent(index, exit) => {
            let id = model.instances.keys().nth(index % model.instances.len().max(1)).cloned();
            if let Some(id) = id {
                model.step_agent(&id, exit);
            }
        }
        JobModelEvent::NewVersion => {
            model.job.version = format!("v{}", model.serial);
            model.job.directories.abort_rebuild("it was changed");
        }
        JobModelEvent::NodeGone => drop(model.nodes.pop_last()),
        JobModelEvent::NodeJoins => {
            model.serial += 1;
            model.add_node(&format!("n{}", model.serial), 3);
        }
        JobModelEvent::Rebuild(step) if model.job.spec.data.is_some() => {
            let directories = &mut model.job.directories;
            match (step, directories.next) {
                (RebuildStep::Start, _) => drop(directories.start_rebuild(|_| false)),
                (RebuildStep::Finish, Some(next)) => drop(directories.finish_rebuild(next)),
                (RebuildStep::Abort, _) => drop(directories.abort_rebuild("nobody wants it")),
                (RebuildStep::Finish, None) => {}
            }
        }
        JobModelEvent::Rebuild(_) => {}
        JobModelEvent::Reconcile => drop(model.step()),
        JobModelEvent::Restart => model.job.restart_nonce += 1,
        JobModelEvent::Scale(instances) => {
            model.job.spec.instances = instances;
            model.job.directories.abort_rebuild("it was changed");
        }
        JobModelEvent::State(state) => model.job.state = state,
        JobModelEvent::Time(ms) => model.now_ms += ms,
    }
}

fn any_instance() -> impl Strategy<Value = (Instance, Option<InstanceStatus>)> {
    let node = prop_oneof![Just(None), Just(Some("a")), Just(Some("b")), Just(Some("gone"))];
    let desired = prop_oneof![Just(Desired::Hold), Just(Desired::Run), Just(Desired::Stop)];
    let fields =
        (0_u32..6, 0_u64..500, 1_u8..3, 0_u64..2, node, desired, 0_u32..4, 0_u64..9_000, 0_u32..4);
    let phase = prop_oneof![
        Just(Phase::Starting),
        Just(Phase::Running),
        Just(Phase::Draining),
        Just(Phase::Stopping),
        Just(Phase::Exited),
    ];
    let status = proptest::option::of((phase, any::<bool>(), proptest::option::of(any::<bool>())));
    (fields, status).prop_map(|(fields, status)| {
        let (slot, serial, version, restart_nonce, node, desired, failures, backoff, directory) =
            fields;
        let id = format!("order-{slot}-{serial}");
        let instance = Instance {
            id: id.clone(),
            app: "shop".into(),
            service: "order".into(),
            slot,
            version: format!("v{version}"),
            restart_nonce,
            directory,
            node: node.map(Into::into),
            desired,
            on_standby: false,
            wait_reasons: vec!["left over".into()],
            failures,
            restarts: 0,
            not_before_ms: 995_000 + backoff,
            created_ms: 900_000,
            reservation: None,
            run: None,
            previous_exit: None,
        };
        let status = status.map(|(phase, ready, failure)| InstanceStatus {
            id,
            phase,
            ready: ready && phase == Phase::Running,
            files_unchanged: false,
            has_private_ports: false,
            address: None,
            unenforced_limits: Vec::new(),
            pod: None,
            standby_address: None,
            reason: None,
            pid: None,
            ports: BTreeMap::new(),
            started_ms: Some(950_000),
            ready_ms: None,
            exit: (phase == Phase::Exited).then_some(failure).flatten().map(|failure| Exit {
                cause: ExitCause::Code(1),
                failure,
                at_ms: 990_000,
                unobserved: false,
            }),
            bindings: Bindings::default(),
            reload_error: None,
            failed_bindings: Bindings::default(),
        });
        (instance, status)
    })
}

#[test]
fn aborted_rebuild_does_not_take_over_the_slot() {
    use JobModelEvent::{Agent, NewVersion, Rebuild, Reconcile};

    let mut model = JobModel::new(job_with_data());
    let serve = [Reconcile, Agent(0, None), Agent(0, None)];
    let update = [NewVersion, Reconcile];
    let abort = [Rebuild(RebuildStep::Start), Reconcile, Rebuild(RebuildStep::Abort)];
    let become_ready = [Agent(2, None), Agent(2, None), Reconcile];
    for event in [&serve[..], &update, &abort, &become_ready].concat() {
        apply_event(&mut model, event);
    }
    let rebuilding = model.instances.values().find(|instance| instance.directory == 1).unwrap();
    assert_eq!(rebuilding.desired, Desired::Stop);
    model.settle();
    model.assert_converged();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn converges_from_any_state(
        job in any_job(),
        state in prop_oneof![3 => Just(JobState::Run), 1 => Just(JobState::Stop), 1 => Just(JobState::Remove)],
        left in proptest::collection::vec(any_instance(), 0..12),
        next in prop_oneof![Just(None), Just(Some(2))],
    ) {
        let mut model = JobModel::new(job);
        model.add_node("b", 100);
        model.job.state = state;
        if model.job.spec.data.is_some() {
            model.job.directories = DataDirectories { current: 1, next, newest: 2, ..DataDirectories::default() };
        }
        model.strict_checks = false;
        for (instance, status) in left {
            model.statuses.extend(status.map(|status| (instance.id.clone(), status)));
            model.instances.insert(instance.id.clone(), instance);
        }
        model.settle();
        model.assert_converged();
    }

    #[test]
    fn converges_after_any_events(
        job in any_job(),
        events in proptest::collection::vec(any_event(), 0..120),
    ) {
        let mut model = JobModel::new(job);
        for event in events {
            apply_event(&mut model, event);
        }
        model.add_node("spare", 100);
        model.settle();
        model.assert_converged();
    }

    #[test]
    fn applied_plan_leaves_nothing_to_do(
        job in any_job(),
        events in proptest::collection::vec(any_event(), 0..120),
    ) {
        let mut model = JobModel::new(job);
        for event in events {
            apply_event(&mut model, event);
            if !model.step().actions.is_empty() {
                // The rebuilding instance is planned one step after the serving ones.
                if model.job.directories.next.is_some() {
                    model.step();
                }
                let again = model.step();
                prop_assert!(again.actions.is_empty(), "{:?}", again.actions);
            }
        }
    }
}
