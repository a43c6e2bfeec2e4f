//! A model of one job: a store that checks and applies the plans of `reconcile`, and a simulated
//! agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use synod_placement::{
    Bindings, DataDirectories, Desired, Exit, ExitCause, Instance, InstanceStatus, Job, JobState,
    JobSummary, JobView, Node, NodeLoad, ObservedInstance, Phase, PortHolder, ReconcileAction,
    ReconcilePlan, reconcile, summary,
};
use synod_spec::{
    Health, Kind, Port, Protocol, Reload, Resources, Restart, RestartWhen, Service, Stop,
};

pub(crate) const BACKOFF_MIN_MS: u64 = 1_000;
pub(crate) const BACKOFF_MAX_MS: u64 = 8_000;
pub(crate) const RESET_MS: u64 = 20_000;
/// The longest machine downtime that still counts as part of a crash loop.
pub(crate) const MAX_DOWNTIME_MS: u64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SimulatedExit {
    Failed,
    Success,
    /// The shim was killed, as in a power cut.
    Lost,
    /// The machine shut down, and the shim recorded the exit.
    Unobserved,
}

#[derive(Clone, Debug)]
pub(crate) struct JobModel {
    pub(crate) job: Job,
    pub(crate) instances: BTreeMap<String, Instance>,
    pub(crate) statuses: BTreeMap<String, InstanceStatus>,
    pub(crate) nodes: BTreeMap<String, Node>,
    pub(crate) needs: BTreeMap<String, JobSummary>,
    pub(crate) dependents: Vec<String>,
    pub(crate) must_release_data: bool,
    pub(crate) port_holders: Vec<PortHolder>,
    pub(crate) ports_to_release: Vec<u16>,
    pub(crate) now_ms: u64,
    pub(crate) serial: u64,
    pub(crate) job_removed: bool,
    /// Whether to check instance bounds and backoff. An arbitrary initial state may violate them
    /// until it has converged.
    pub(crate) strict_checks: bool,
    pub(crate) wake_at_ms: Option<u64>,
    backoffs: BTreeMap<(u32, VersionKey), ExpectedBackoff>,
}

/// An instance's version, restart nonce and directory.
type VersionKey = (String, u64, u32);

/// An independent model of the backoff of one slot and version.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ExpectedBackoff {
    failures: u32,
    until_ms: u64,
    /// Whether the last instance was lost with its shim.
    lost: bool,
}

pub(crate) fn job(kind: Kind, instances: u32, port: Option<u16>) -> Job {
    let port =
        Port { name: "http".into(), number: port, protocol: Protocol::Http, publish: Vec::new() };
    let spec = Service {
        name: "order".into(),
        kind,
        run: Vec::new(),
        dir: PathBuf::from("/app"),
        data: None,
        build: None,
        instances,
        ports: if kind == Kind::Service { vec![port] } else { Vec::new() },
        needs: Vec::new(),
        env: BTreeMap::new(),
        health: Health { ready: None, live: None, start: None },
        restart: Restart {
            backoff_min: Duration::from_millis(BACKOFF_MIN_MS),
            backoff_max: Duration::from_millis(BACKOFF_MAX_MS),
            reset: Duration::from_millis(RESET_MS),
            ok_exit: vec![0],
            tries: None,
            when: RestartWhen::Always,
        },
        stop: Stop { signal: "TERM".into(), grace: Duration::from_secs(10) },
        update_order: None,
        update_parallel: None,
        rollout: None,
        autoscale: None,
        schedule: None,
        singleton: false,
        container: None,
        artifact: None,
        resources: Resources::default(),
        close_stdin: false,
        merge_otel_env: false,
        external: None,
        consul: None,
        place: synod_spec::Placement::default(),
        env_files: Vec::new(),
        user: None,
        watch: Vec::new(),
        files: BTreeMap::new(),
        reload: Reload::Roll,
        resilience: synod_spec::Resilience::default(),
    };
    let (app, version) = ("shop".into(), "v1".into());
    Job {
        app,
        spec,
        version,
        restart_nonce: 0,
        state: JobState::Run,
        environment: None,
        directories: DataDirectories::default(),
        manual_restart_nonce: 0,
        bindings: Bindings::default(),
        values_digest: None,
        stable: None,
        rollout: None,
        scaling: None,
        runs: Default::default(),
    }
}

impl JobModel {
    pub(crate) fn new(job: Job) -> Self {
        let mut model = Self {
            job,
            instances: BTreeMap::new(),
            statuses: BTreeMap::new(),
            nodes: BTreeMap::new(),
            needs: BTreeMap::new(),
            dependents: Vec::new(),
            must_release_data: false,
            port_holders: Vec::new(),
            ports_to_release: Vec::new(),
            now_ms: 1_000_000,
            serial: 1_000,
            job_removed: false,
            strict_checks: true,
            wake_at_ms: None,
            backoffs: BTreeMap::new(),
        };
        model.add_node("a", 100);
        model
    }

    pub(crate) fn add_node(&mut self, name: &str, capacity: u32) {
        let (name, attributes) = (name.to_owned(), BTreeMap::new());
        let node = Node { name: name.clone(), eligible: true, capacity, attributes };
        self.nodes.insert(name, node);
    }

    pub(crate) fn observed(&self) -> Vec<ObservedInstance<'_>> {
        let observe = |instance| ObservedInstance { instance, status: self.status(instance) };
        self.instances.values().map(observe).collect()
    }

    fn status(&self, instance: &Instance) -> Option<&InstanceStatus> {
        self.statuses.get(&instance.id)
    }

    pub(crate) fn summary(&self) -> JobSummary {
        summary(&self.job, &self.observed())
    }

    /// Returns whether the instance was started on a live node and has not exited.
    pub(crate) fn uses_capacity(&self, instance: &Instance) -> bool {
        let exited = self.status(instance).is_some_and(|status| status.phase == Phase::Exited);
        let on_node = instance.node.as_ref().is_some_and(|node| self.nodes.contains_key(node));
        let started = instance.desired != Desired::Hold || self.status(instance).is_some();
        started && on_node && !exited
    }

    fn loads(&self) -> Vec<NodeLoad> {
        let mut loads: Vec<_> = self.nodes.values().cloned().map(NodeLoad::new).collect();
        for instance in self.instances.values().filter(|instance| self.uses_capacity(instance)) {
            let load =
                loads.iter_mut().find(|load| Some(&load.node.name) == instance.node.as_ref());
            load.expect("instance has a node").add(&instance.app, &instance.service);
        }
        loads
    }

    /// Reconciles once, checks the plan, and applies it.
    pub(crate) fn step(&mut self) -> ReconcilePlan {
        self.serial += 1;
        let nodes = self.loads();
        let view = JobView {
            cluster: None,
            job: &self.job,
            instances: self.observed(),
            needs: self.needs.clone(),
            dependents: self.dependents.clone(),
            must_release_data: self.must_release_data,
            awaits_rollout: false,
            port_holders: self.port_holders.clone(),
            ports_to_release: self.ports_to_release.clone(),
            nodes: &nodes,
            serial: self.serial,
        };
        let plan = reconcile(&view, self.now_ms);
        let again = reconcile(&view, self.now_ms);
        assert_eq!(plan, again, "the same view gives the same plan");
        self.apply(&plan);
        self.prune_backoffs();
        self.wake_at_ms = plan.wake_at_ms;
        if let Some(wake) = plan.wake_at_ms {
            assert!(wake > self.now_ms, "the wake time must be in the future");
        }
        plan
    }

    fn apply(&mut self, plan: &ReconcilePlan) {
        let mut touched = BTreeSet::new();
        for action in &plan.actions {
            let id = match action {
                ReconcileAction::Create(instance) => &instance.id,
                ReconcileAction::Hold { id, .. }
                | ReconcileAction::Remove { id }
                | ReconcileAction::SetStandby { id, .. }
                | ReconcileAction::Run { id, .. }
                | ReconcileAction::Stop { id } => id,
                ReconcileAction::RemoveJob => continue,
            };
            assert!(touched.insert(id.clone()), "{id} is touched twice: {plan:?}");
        }
        for action in plan.actions.clone() {
            match action {
                ReconcileAction::Create(instance) => {
                    assert_eq!(instance.desired == Desired::Run, instance.wait_reasons.is_empty());
                    if instance.desired == Desired::Run {
                        self.assert_may_start(&instance);
                    }
                    let old = self.instances.insert(instance.id.clone(), instance);
                    assert_eq!(old, None, "ids are used once");
                }
                ReconcileAction::Hold { id, wait_reasons } => {
                    let instance = self.instances.get_mut(&id).expect("instance exists");
                    assert_eq!(instance.desired, Desired::Hold);
                    assert!(
                        !wait_reasons.is_empty() && instance.wait_reasons != wait_reasons,
                        "wait reasons must change"
                    );
                    instance.wait_reasons = wait_reasons;
                }
                ReconcileAction::Remove { id } => {
                    let instance = self.instances.remove(&id).expect("instance exists");
                    assert!(!self.uses_capacity(&instance), "{id} still runs");
                    self.statuses.remove(&id);
                }
                ReconcileAction::SetStandby { id, on_standby } => {
                    let instance = self.instances.get_mut(&id).expect("instance exists");
                    assert_eq!(
                        (instance.desired, instance.on_standby),
                        (Desired::Run, !on_standby)
                    );
                    instance.on_standby = on_standby;
                }
                ReconcileAction::RemoveJob => {
                    assert_eq!(self.job.state, JobState::Remove);
                    assert!(self.dependents.is_empty());
                    self.job_removed = true;
                }
                ReconcileAction::Run { id, node } => {
                    let instance = self.instances.get_mut(&id).expect("instance exists");
                    assert_eq!(instance.desired, Desired::Hold);
                    instance.desired = Desired::Run;
                    instance.node = Some(node);
                    instance.wait_reasons.clear();
                    let instance = instance.clone();
                    self.assert_may_start(&instance);
                }
                ReconcileAction::Stop { id } => {
                    let instance = self.instances.get_mut(&id).expect("instance exists");
                    assert_ne!(instance.desired, Desired::Stop, "instance was stopped twice");
                    instance.desired = Desired::Stop;
                    let instance = self.instances[&id].clone();
                    assert!(self.uses_capacity(&instance), "only running instances may be stopped");
                }
            }
        }
        if self.job_removed {
            assert!(self.instances.is_empty(), "a job must be removed after its instances");
        }
        self.check_bounds(plan);
    }

    fn check_bounds(&self, plan: &ReconcilePlan) {
        for load in self.loads() {
            let placed = plan.actions.iter().any(|action| match action {
                ReconcileAction::Create(instance) => {
                    instance.node.as_ref() == Some(&load.node.name)
                }
                ReconcileAction::Run { node, .. } => *node == load.node.name,
                _ => false,
            });
            let fits = load.used() <= load.node.capacity;
            assert!(fits || !placed, "{} is overfilled", load.node.name);
        }
        if !self.strict_checks {
            return;
        }
        let desired = if self.job.state == JobState::Run { self.job.spec.instances } else { 0 };
        let stays = |instance: &&Instance| {
            instance.desired == Desired::Hold
                || instance.desired == Desired::Run && self.uses_capacity(instance)
        };
        let staying = self.instances.values().filter(stays).count();
        // Dependents keep a service running beyond its desired count. Otherwise one extra instance
        // may run or be held during a replacement, and the same goes for a rebuild.
        let surge = usize::from(!self.stops_first());
        let bound = desired as usize + 1 + 2 * usize::from(self.job.directories.next.is_some());
        assert!(!self.dependents.is_empty() || staying <= bound, "{staying} > {bound}");
        for slot in 0..desired {
            let mut per_directory: BTreeMap<u32, usize> = BTreeMap::new();
            for instance in
                self.instances.values().filter(|i| i.slot == slot && self.uses_capacity(i))
            {
                *per_directory.entry(instance.directory).or_default() += 1;
            }
            let max = per_directory.into_values().max().unwrap_or(0);
            assert!(
                max <= 1 + surge,
                "slot {slot} has too many instances, or a directory has two owners"
            );
        }
    }

    pub(crate) fn stops_first(&self) -> bool {
        let fixed = self.job.spec.ports.iter().any(|port| port.number.is_some());
        self.job.spec.kind == Kind::Task || self.job.spec.data.is_some() || fixed
    }

    fn assert_may_start(&self, instance: &Instance) {
        assert!(instance.node.is_some());
        let version = version_key(instance);
        let backoff = self.backoffs.get(&(instance.slot, version));
        if let Some(backoff) = backoff.filter(|_| self.strict_checks) {
            assert!(self.now_ms >= backoff.until_ms, "{} starts too early", instance.id);
            let failed = instance.previous_exit.as_ref().is_some_and(|exit| exit.failure);
            assert!(!failed || instance.failures == backoff.failures, "failures are counted");
        }
    }

    /// Advances an instance by one agent step, or makes it exit if `exit` is given.
    pub(crate) fn step_agent(&mut self, id: &str, exit: Option<SimulatedExit>) {
        let Some(instance) = self.instances.get(id).filter(|i| self.uses_capacity(i)) else {
            return;
        };
        let (desired, slot, on_standby) = (instance.desired, instance.slot, instance.on_standby);
        let version = version_key(instance);
        let is_rebuilding = self.job.directories.next == Some(instance.directory);
        let status = self.statuses.entry(id.to_owned()).or_insert_with(|| starting_status(id));
        if desired == Desired::Stop {
            (status.ready, status.standby_address) = (false, None);
            status.phase = match status.phase {
                Phase::Starting | Phase::Running => Phase::Draining,
                Phase::Draining => Phase::Stopping,
                Phase::Stopping | Phase::Exited => Phase::Exited,
            };
            if status.phase == Phase::Exited {
                let cause = ExitCause::Signal(15);
                status.exit =
                    Some(Exit { cause, failure: false, at_ms: self.now_ms, unobserved: false });
            }
            return;
        }
        let Some(exit) = exit else {
            let is_healthy = status.phase == Phase::Running;
            let is_standby = is_rebuilding || on_standby;
            status.ready = is_healthy && !is_standby;
            status.standby_address =
                (is_healthy && is_standby).then_some(Ipv4Addr::LOCALHOST.into());
            if status.ready {
                status.ready_ms.get_or_insert(self.now_ms);
            }
            status.phase = Phase::Running;
            status.started_ms.get_or_insert(self.now_ms);
            return;
        };
        let failure = exit != SimulatedExit::Success;
        (status.ready, status.standby_address) = (false, None);
        status.phase = Phase::Exited;
        let cause = match exit {
            SimulatedExit::Failed => ExitCause::Code(3),
            SimulatedExit::Success => ExitCause::Code(0),
            SimulatedExit::Unobserved => ExitCause::Signal(15),
            SimulatedExit::Lost => ExitCause::ShimLost,
        };
        status.exit = Some(Exit {
            cause,
            failure,
            at_ms: self.now_ms,
            unobserved: exit == SimulatedExit::Unobserved,
        });
        let ran_ms = self.now_ms - status.started_ms.unwrap_or(self.now_ms);
        self.record_exit(slot, version, exit, ran_ms);
    }

    fn record_exit(&mut self, slot: u32, version: VersionKey, exit: SimulatedExit, ran_ms: u64) {
        let before = self.backoffs.remove(&(slot, version.clone()));
        let lost = matches!(exit, SimulatedExit::Lost | SimulatedExit::Unobserved);
        let ran_long_enough = ran_ms >= if lost { RESET_MS + MAX_DOWNTIME_MS } else { RESET_MS };
        let is_reset = ran_long_enough && self.job.spec.restart.tries.is_none();
        let skips_backoff =
            lost && (ran_long_enough || !before.as_ref().is_some_and(|before| before.lost));
        let failure = exit != SimulatedExit::Success && !skips_backoff;
        let before = before.map_or(0, |p| if is_reset { 0 } else { p.failures });
        let failures = before + u32::from(failure);
        let mut wait_ms = BACKOFF_MIN_MS;
        if failure {
            for _ in 1..failures {
                wait_ms = (wait_ms * 2).min(BACKOFF_MAX_MS);
            }
        }
        let until_ms = if skips_backoff { 0 } else { self.now_ms + wait_ms };
        self.backoffs.insert((slot, version), ExpectedBackoff { failures, until_ms, lost });
    }

    /// Drops the backoff of slots that are no longer desired.
    fn prune_backoffs(&mut self) {
        let desired = if self.job.state == JobState::Run { self.job.spec.instances } else { 0 };
        self.backoffs.retain(|(slot, _), _| *slot < desired);
    }

    pub(crate) fn ready_count(&self) -> usize {
        self.observed().iter().filter(|observed| observed.is_ready()).count()
    }

    /// Runs without failures until nothing changes.
    pub(crate) fn settle(&mut self) {
        for _ in 0..300 {
            let plan = self.step();
            if self.job_removed {
                return;
            }
            let before = self.statuses.clone();
            let ids: Vec<_> = self.instances.keys().cloned().collect();
            let is_task = self.job.spec.kind == Kind::Task;
            for id in ids {
                let runs = self.statuses.get(&id).is_some_and(|s| s.phase == Phase::Running);
                self.step_agent(&id, (is_task && runs).then_some(SimulatedExit::Success));
            }
            if !plan.actions.is_empty() || self.statuses != before {
                continue;
            }
            match self.wake_at_ms {
                Some(wake) => self.now_ms = wake,
                None => return,
            }
        }
        panic!("job did not converge: {self:#?}");
    }

    /// Asserts that the instances match the job.
    pub(crate) fn assert_converged(&self) {
        let desired = if self.job.state == JobState::Run { self.job.spec.instances } else { 0 };
        let next = self.job.directories.next.filter(|_| self.job.state == JobState::Run);
        let all = self.observed();
        let (rebuilding, serving): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|observed| next == Some(observed.instance.directory));
        assert_eq!(
            rebuilding.len(),
            usize::from(next.is_some()),
            "one instance per rebuild: {self:#?}"
        );
        assert!(rebuilding.iter().all(|observed| {
            observed.status.is_some_and(|status| status.standby_address.is_some())
        }));
        let slots: Vec<_> = serving.iter().map(|observed| observed.instance.slot).collect();
        let mut sorted = slots.clone();
        sorted.sort_unstable();
        assert_eq!(sorted, (0..desired).collect::<Vec<_>>(), "one instance per slot: {self:#?}");
        for observed in serving {
            assert!(observed.is_current(&self.job), "instance is outdated");
            match self.job.spec.kind {
                Kind::Service => assert!(observed.is_ready(), "ready"),
                Kind::Task => assert!(observed.is_done(), "done"),
            }
        }
        assert_eq!(
            self.job_removed,
            self.job.state == JobState::Remove,
            "the job is removed only if desired"
        );
    }
}

fn version_key(instance: &Instance) -> VersionKey {
    (instance.version.clone(), instance.restart_nonce, instance.directory)
}

fn starting_status(id: &str) -> InstanceStatus {
    InstanceStatus {
        id: id.to_owned(),
        phase: Phase::Starting,
        ready: false,
        files_unchanged: false,
        has_private_ports: false,
        address: None,
        unenforced_limits: Vec::new(),
        pod: None,
        standby_address: None,
        reason: None,
        pid: None,
        ports: BTreeMap::new(),
        started_ms: None,
        ready_ms: None,
        exit: None,
        bindings: Bindings::default(),
        reload_error: None,
        failed_bindings: Bindings::default(),
    }
}
