//! The choice of a job's environment.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_jobs::{AppStatus, ApplyError, ApplyPlan, CallerEnvironment, Jobs, PlanChange};
use synod_placement::{CallerEnvRef, Job, RunEnd, RunOutcome};
use synod_spec::{Kind, Service};
use synod_store::BoxFuture;

use crate::agent::FakeAgent;
use crate::cluster::{JobsCluster, app, literal, service};

/// A caller environment that can report a changed `TOKEN` variable, and counts its saves.
pub(crate) struct FakeCallerEnv {
    reference: CallerEnvRef,
    is_changed: bool,
    has_disk_space: bool,
    saves: AtomicUsize,
}

impl FakeCallerEnv {
    pub(crate) fn new(id: &str, node: &str) -> Self {
        let reference = CallerEnvRef { id: id.into(), node: node.into() };
        Self { reference, is_changed: false, has_disk_space: true, saves: AtomicUsize::new(0) }
    }

    fn changed(id: &str) -> Self {
        Self { is_changed: true, ..Self::new(id, "laptop") }
    }
}

impl CallerEnvironment for FakeCallerEnv {
    fn changed_references(&self, _: &Service, _: Option<&CallerEnvRef>) -> Vec<String> {
        if self.is_changed { vec!["TOKEN".into()] } else { Vec::new() }
    }

    fn changed_variables(&self, _: &CallerEnvRef) -> Vec<String> {
        vec!["EDITION".into()]
    }

    fn is_saved(&self, old: &CallerEnvRef) -> bool {
        old.id != "lost"
    }

    fn save(&self) -> BoxFuture<'_, io::Result<()>> {
        self.saves.fetch_add(1, Ordering::Relaxed);
        let saved =
            if self.has_disk_space { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) };
        Box::pin(async move { saved })
    }

    fn reference(&self) -> &CallerEnvRef {
        &self.reference
    }

    fn with_daemon_environment(&self) -> &dyn CallerEnvironment {
        self
    }
}

/// Applies `order` for a caller. Returns the plan, the job, and whether the environment was saved.
async fn apply(
    cluster: &JobsCluster,
    order: &Service,
    caller: FakeCallerEnv,
) -> (ApplyPlan, Job, bool) {
    let caller = Arc::new(caller);
    let jobs = cluster.jobs.with_caller(caller.clone());
    let request = app("shop", [order.clone()]);
    let planned = jobs.plan(&request).await.unwrap();
    assert_eq!(caller.saves.load(Ordering::Relaxed), 0, "planning saves nothing");
    let plan = jobs.apply(&request).await.unwrap();
    assert_eq!(plan, planned);
    (plan, job(cluster).await, caller.saves.load(Ordering::Relaxed) > 0)
}

async fn job(cluster: &JobsCluster) -> Job {
    use synod_store::{KeyRange, RangeRequest, SYNOD, Store};
    let key = KeyRange::key(synod_jobs::keys::job("shop", "order"));
    let found = cluster.store.range(RangeRequest::new(SYNOD, key), Default::default()).await;
    synod_jobs::keys::decode(&found.unwrap().kvs[0]).unwrap()
}

fn environment_id(job: &Job) -> &str {
    job.environment.as_ref().map_or("", |reference| &reference.id)
}

#[tokio::test(start_paused = true)]
async fn environment_changes_only_when_instances_are_replaced() {
    let cluster = JobsCluster::new();
    let mut order = service("order");
    // Apply without an environment, like an earlier release or a script.
    cluster.jobs.apply(&app("shop", [order.clone()])).await.unwrap();
    let before = job(&cluster).await;
    assert_eq!(before.environment, None);

    let (plan, filled, saved) = apply(&cluster, &order, FakeCallerEnv::new("a", "laptop")).await;
    assert!(plan.is_empty() && saved, "the environment only affects future instances: {plan}");
    assert_eq!((environment_id(&filled), filled.restart_nonce), ("a", before.restart_nonce));

    let (plan, same, saved) = apply(&cluster, &order, FakeCallerEnv::new("b", "laptop")).await;
    assert!(plan.is_empty() && !saved);
    assert_eq!(same, filled);
    assert!(plan.to_string().contains("EDITION changed in your shell"), "{plan}");
    cluster.jobs.restart("shop", None).await.unwrap();
    assert_eq!(environment_id(&job(&cluster).await), "a", "a restart keeps the environment");

    let (plan, changed, _) = apply(&cluster, &order, FakeCallerEnv::changed("c")).await;
    let reason = "variable TOKEN changed".to_owned();
    assert_eq!(plan.service("order").unwrap().change, PlanChange::Restart { reason });
    assert_eq!((environment_id(&changed), changed.restart_nonce), ("c", 2));

    order.run.push(literal("--fast"));
    let (_, replaced, _) = apply(&cluster, &order, FakeCallerEnv::new("d", "laptop")).await;
    assert_eq!((environment_id(&replaced), replaced.restart_nonce), ("d", 2));

    cluster.jobs.stop("shop", "order").await.unwrap();
    let (_, started, _) = apply(&cluster, &order, FakeCallerEnv::new("e", "laptop")).await;
    assert_eq!(environment_id(&started), "e", "a stopped service takes the new environment");

    let (plan, moved, _) = apply(&cluster, &order, FakeCallerEnv::new("f", "desktop")).await;
    assert!(plan.to_string().contains("restart service order: the node changed"), "{plan}");
    assert_eq!((environment_id(&moved), moved.restart_nonce), ("f", 3));

    order.run.pop();
    let script = app("shop", [order.clone()]);
    cluster.jobs.apply(&script).await.unwrap();
    assert_eq!(job(&cluster).await.environment, None, "the daemon's environment is the default");
}

/// A service runs until its dependents have exited, so an `up` during `down` could reuse its
/// instances.
#[tokio::test(start_paused = true)]
async fn changed_variable_replaces_service_being_removed() {
    let cluster = JobsCluster::new();
    let order = service("order");
    apply(&cluster, &order, FakeCallerEnv::new("a", "laptop")).await;
    cluster.jobs.down("shop").await.unwrap();
    let (_, job, _) = apply(&cluster, &order, FakeCallerEnv::changed("b")).await;
    assert_eq!((environment_id(&job), job.restart_nonce), ("b", 1));
}

#[tokio::test(start_paused = true)]
async fn job_never_refers_to_unsaved_environment() {
    let cluster = JobsCluster::new();
    let full = FakeCallerEnv { has_disk_space: false, ..FakeCallerEnv::new("a", "laptop") };
    let jobs: Jobs = cluster.jobs.with_caller(Arc::new(full));
    let result = jobs.apply(&app("shop", [service("order")])).await;
    assert!(matches!(result, Err(ApplyError::SaveEnvironment { .. })), "{result:?}");
    assert!(cluster.keys("").await.is_empty());

    // A lost environment is replaced without a restart.
    let order = service("order");
    apply(&cluster, &order, FakeCallerEnv::new("lost", "laptop")).await;
    let (plan, job, _) = apply(&cluster, &order, FakeCallerEnv::new("b", "laptop")).await;
    assert!(plan.is_empty());
    assert_eq!(environment_id(&job), "b");
}

#[tokio::test(start_paused = true)]
async fn failed_service_is_retried_with_new_environment() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[("order", 7)]).await;
    let order = service("order");
    apply(&cluster, &order, FakeCallerEnv::new("without", "laptop")).await;
    let is_backing_off = |status: &AppStatus| {
        let instances = &status.services[0].instances;
        instances
            .iter()
            .any(|report| report.instance.wait_reasons.join("").contains("restarts after 60s"))
    };
    cluster.wait_until("shop", is_backing_off).await;
    let (_, job, saved) = apply(&cluster, &order, FakeCallerEnv::new("with", "laptop")).await;
    assert_eq!((environment_id(&job), job.restart_nonce, saved), ("with", 0, true));
    cluster.wait_until("shop", AppStatus::is_settled).await;
}

#[tokio::test(start_paused = true)]
async fn task_gets_new_environment_after_failed_run() {
    use synod_store::{Op, Put, SYNOD, Store, Txn};
    let cluster = JobsCluster::new();
    let order = Service { kind: Kind::Task, ..service("order") };
    let (_, mut job, _) = apply(&cluster, &order, FakeCallerEnv::new("without", "laptop")).await;
    for (outcome, expected) in [(RunOutcome::Succeeded, "without"), (RunOutcome::Failed, "with")] {
        job.runs.push(0).end = Some(RunEnd { at_ms: 0, outcome, exit_code: None, reason: None });
        let key = synod_jobs::keys::job("shop", "order");
        let put = Put::new(SYNOD, &*key, synod_jobs::keys::encode(&key, &job).unwrap());
        cluster.store.txn(Txn { then: vec![Op::Put(put)], ..Txn::default() }).await.unwrap();
        let (_, job, _) = apply(&cluster, &order, FakeCallerEnv::new("with", "laptop")).await;
        assert_eq!((environment_id(&job), job.restart_nonce), (expected, 0));
    }
}
