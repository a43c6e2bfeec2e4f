//! A fake agent that runs no processes. It reports each start and stop immediately, and logs their
//! order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_jobs::{Assignment, AssignmentChange, AssignmentWatch, StatusUpdate, StatusWriter};
use synod_placement::{Bindings, Desired, Exit, ExitCause, InstanceStatus, Node, Phase};
use synod_spec::Kind;
use synod_store::{LeaseId, Store};
use tokio::task::JoinHandle;

use crate::cluster::JobsCluster;

/// The number of instances that fit on a node.
pub(crate) const CAPACITY: u32 = 20;

/// The agent's actions in order, such as `start web` and `stop web`.
pub(crate) type ActionLog = Arc<Mutex<Vec<String>>>;

pub(crate) struct FakeAgent {
    pub(crate) lease: LeaseId,
    pub(crate) log: ActionLog,
    pub(crate) task: JoinHandle<()>,
}

impl FakeAgent {
    /// Starts an agent. For each `(service, count)` in `failures`, the service's first `count`
    /// instances exit with code 3.
    pub(crate) async fn start(cluster: &JobsCluster, node: &str, failures: &[(&str, u32)]) -> Self {
        let lease = cluster.store.lease_grant(None, Duration::from_secs(100_000)).await.unwrap().id;
        let (initial, assignments) =
            AssignmentWatch::open(cluster.store.clone(), node).await.unwrap();
        let (name, attributes) = (node.to_owned(), BTreeMap::new());
        let node = Node { name, eligible: true, capacity: CAPACITY, attributes };
        assignments.writer().write_node(lease, &node).await.unwrap();
        let log = ActionLog::default();
        let failures = failures.iter().map(|(name, times)| ((*name).to_owned(), *times)).collect();
        let worker = FakeAgentWorker {
            writer: assignments.writer(),
            log: log.clone(),
            failures_left: failures,
            running: BTreeSet::new(),
            at_ms: cluster.now_ms(),
        };
        Self { lease, log, task: tokio::spawn(worker.run(initial, assignments)) }
    }

    pub(crate) fn actions(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }
}

/// Returns the status of an instance that has started and is not ready yet.
pub(crate) fn running_status(id: &str, started_ms: u64) -> InstanceStatus {
    InstanceStatus {
        id: id.to_owned(),
        phase: Phase::Running,
        ready: false,
        files_unchanged: false,
        has_private_ports: false,
        address: None,
        unenforced_limits: Vec::new(),
        pod: None,
        standby_address: None,
        reason: None,
        pid: Some(1),
        ports: BTreeMap::new(),
        started_ms: Some(started_ms),
        ready_ms: None,
        exit: None,
        bindings: Bindings::default(),
        reload_error: None,
        failed_bindings: Bindings::default(),
    }
}

struct FakeAgentWorker {
    writer: StatusWriter,
    log: ActionLog,
    failures_left: BTreeMap<String, u32>,
    running: BTreeSet<String>,
    at_ms: u64,
}

impl FakeAgentWorker {
    async fn run(mut self, initial: Vec<Assignment>, mut assignments: AssignmentWatch) {
        for assignment in initial {
            self.handle(&assignment).await;
        }
        while let Ok(changes) = assignments.next().await {
            for change in changes {
                match change {
                    AssignmentChange::Removed { id, .. } => drop(self.running.remove(&id)),
                    AssignmentChange::Set(assignment) => self.handle(&assignment).await,
                    AssignmentChange::EnvironmentUnused { .. }
                    | AssignmentChange::AppReadable { .. }
                    | AssignmentChange::ValuesOutdated { .. } => {}
                }
            }
        }
    }

    async fn handle(&mut self, assignment: &Assignment) {
        let (id, service) = (&assignment.instance.id, &assignment.instance.service);
        match assignment.instance.desired {
            Desired::Run if self.running.insert(id.clone()) => {
                self.log.lock().unwrap().push(format!("start {service}"));
                self.report(assignment, Phase::Running, false, None).await;
                if let Some(times) = self.failures_left.get_mut(service).filter(|times| **times > 0)
                {
                    *times -= 1;
                    self.report(assignment, Phase::Exited, false, Some(3)).await;
                } else if assignment.job.spec.kind == Kind::Task {
                    self.report(assignment, Phase::Exited, false, Some(0)).await;
                } else {
                    self.report(assignment, Phase::Running, true, None).await;
                }
            }
            Desired::Stop if self.running.remove(id) => {
                self.log.lock().unwrap().push(format!("stop {service}"));
                self.report(assignment, Phase::Exited, false, Some(0)).await;
            }
            _ => {}
        }
    }

    async fn report(&self, assignment: &Assignment, phase: Phase, ready: bool, code: Option<i32>) {
        let exit = code.map(|code| Exit {
            cause: ExitCause::Code(code),
            failure: code != 0,
            at_ms: self.at_ms,
            unobserved: false,
        });
        let fixed = assignment.job.spec.ports.iter();
        let fixed = fixed.filter_map(|port| Some((port.name.clone(), port.number?)));
        let running = running_status(&assignment.instance.id, self.at_ms);
        let status = InstanceStatus { phase, ready, ports: fixed.collect(), exit, ..running };
        let update = StatusUpdate { app: assignment.instance.app.clone(), status };
        self.writer.write(&[update]).await.unwrap();
    }
}
