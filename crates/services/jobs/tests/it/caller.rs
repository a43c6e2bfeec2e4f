//! Whose surroundings instances have.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_jobs::{AppStatus, ApplyError, Caller, Change, Jobs, Plan};
use synod_placement::{Job, Surroundings};
use synod_spec::Service;
use synod_store::BoxFuture;

use crate::agent::Agent;
use crate::cluster::{Cluster, app, service, text};

/// One whose variable `TOKEN` has a value, with a node that compares and keeps it.
pub(crate) struct Around {
    surroundings: Surroundings,
    is_changed: bool,
    has_room: bool,
    kept: AtomicUsize,
}

impl Around {
    pub(crate) fn new(id: &str, node: &str) -> Self {
        let surroundings = Surroundings { id: id.into(), node: node.into() };
        Self { surroundings, is_changed: false, has_room: true, kept: AtomicUsize::new(0) }
    }

    fn changed(id: &str) -> Self {
        Self { is_changed: true, ..Self::new(id, "laptop") }
    }
}

impl Caller for Around {
    fn changed(&self, _: &Service, _: Option<&Surroundings>) -> Vec<String> {
        if self.is_changed { vec!["TOKEN".into()] } else { Vec::new() }
    }

    fn unlike(&self, _: &Surroundings) -> Vec<String> {
        vec!["EDITION".into()]
    }

    fn has(&self, old: &Surroundings) -> bool {
        old.id != "lost"
    }

    fn keep(&self) -> BoxFuture<'_, io::Result<()>> {
        self.kept.fetch_add(1, Ordering::Relaxed);
        let kept = if self.has_room { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) };
        Box::pin(async move { kept })
    }

    fn surroundings(&self) -> &Surroundings {
        &self.surroundings
    }

    fn with_daemon_environment(&self) -> &dyn Caller {
        self
    }
}

/// Applies `order` for a caller; returns what changed, the job, and whether the surroundings were kept.
async fn apply(cluster: &Cluster, order: &Service, caller: Around) -> (Plan, Job, bool) {
    let caller = Arc::new(caller);
    let jobs = cluster.jobs.called_by(caller.clone());
    let wanted = app("shop", [order.clone()]);
    let planned = jobs.plan(&wanted).await.unwrap();
    assert_eq!(caller.kept.load(Ordering::Relaxed), 0, "a plan keeps nothing");
    let plan = jobs.apply(&wanted).await.unwrap();
    assert_eq!(plan, planned);
    (plan, job(cluster).await, caller.kept.load(Ordering::Relaxed) > 0)
}

async fn job(cluster: &Cluster) -> Job {
    use synod_store::{KeyRange, RangeRequest, SYNOD, Store};
    let key = KeyRange::key(synod_jobs::keys::job("shop", "order"));
    let found = cluster.store.range(RangeRequest::new(SYNOD, key), Default::default()).await;
    synod_jobs::keys::decode(&found.unwrap().kvs[0]).unwrap()
}

fn id(job: &Job) -> &str {
    job.environment.as_ref().map_or("", |surroundings| &surroundings.id)
}

#[tokio::test(start_paused = true)]
async fn only_what_replaces_a_service_changes_its_surroundings() {
    let cluster = Cluster::new();
    let mut order = service("order");
    // As an earlier release left it, or a script that sends no environment.
    cluster.jobs.apply(&app("shop", [order.clone()])).await.unwrap();
    let before = job(&cluster).await;
    assert_eq!(before.environment, None);

    let (plan, filled, kept) = apply(&cluster, &order, Around::new("a", "laptop")).await;
    assert!(plan.is_empty() && kept, "it is for instances that are yet to come: {plan}");
    assert_eq!((id(&filled), filled.restart_nonce), ("a", before.restart_nonce));

    let (plan, same, kept) = apply(&cluster, &order, Around::new("b", "laptop")).await;
    assert!(plan.is_empty() && !kept);
    assert_eq!(same, filled);
    assert!(plan.to_string().contains("EDITION changed in your shell"), "{plan}");
    cluster.jobs.restart("shop", None).await.unwrap();
    assert_eq!(id(&job(&cluster).await), "a", "a restart keeps them");

    let (plan, changed, _) = apply(&cluster, &order, Around::changed("c")).await;
    let why = "variable TOKEN changed".to_owned();
    assert_eq!(plan.service("order").unwrap().change, Change::Restart { why });
    assert_eq!((id(&changed), changed.restart_nonce), ("c", 2));

    order.run.push(text("--fast"));
    let (_, replaced, _) = apply(&cluster, &order, Around::new("d", "laptop")).await;
    assert_eq!((id(&replaced), replaced.restart_nonce), ("d", 2));

    cluster.jobs.stop("shop", "order").await.unwrap();
    let (_, started, _) = apply(&cluster, &order, Around::new("e", "laptop")).await;
    assert_eq!(id(&started), "e", "nothing ran that could have kept them");

    let (plan, moved, _) = apply(&cluster, &order, Around::new("f", "desktop")).await;
    assert!(plan.to_string().contains("restart service order: the node changed"), "{plan}");
    assert_eq!((id(&moved), moved.restart_nonce), ("f", 3));

    order.run.pop();
    let script = app("shop", [order.clone()]);
    cluster.jobs.apply(&script).await.unwrap();
    assert_eq!(job(&cluster).await.environment, None, "who sends none gets the daemon's");
}

/// What others need runs until they are gone, and an `up` in that time keeps it.
#[tokio::test(start_paused = true)]
async fn what_was_to_end_and_stays_is_replaced_when_a_variable_changed() {
    let cluster = Cluster::new();
    let order = service("order");
    apply(&cluster, &order, Around::new("a", "laptop")).await;
    cluster.jobs.down("shop").await.unwrap();
    let (_, job, _) = apply(&cluster, &order, Around::changed("b")).await;
    assert_eq!((id(&job), job.restart_nonce), ("b", 1));
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_kept_is_not_referred_to() {
    let cluster = Cluster::new();
    let full = Around { has_room: false, ..Around::new("a", "laptop") };
    let jobs: Jobs = cluster.jobs.called_by(Arc::new(full));
    let refused = jobs.apply(&app("shop", [service("order")])).await;
    assert!(matches!(refused, Err(ApplyError::Unkept { .. })), "{refused:?}");
    assert!(cluster.keys("").await.is_empty());

    // And what is lost is left anew.
    let order = service("order");
    apply(&cluster, &order, Around::new("lost", "laptop")).await;
    let (plan, job, _) = apply(&cluster, &order, Around::new("b", "laptop")).await;
    assert!(plan.is_empty());
    assert_eq!(id(&job), "b");
}

#[tokio::test(start_paused = true)]
async fn what_failed_is_tried_anew_with_what_its_caller_has_now() {
    let cluster = Cluster::new();
    let _control = cluster.start_loop("a");
    let _agent = Agent::start(&cluster, "laptop", &[("order", 7)]).await;
    let order = service("order");
    apply(&cluster, &order, Around::new("without", "laptop")).await;
    let waits = |status: &AppStatus| {
        let instances = &status.services[0].instances;
        instances
            .iter()
            .any(|report| report.instance.wait_reasons.join("").contains("restarts after 60s"))
    };
    cluster.until("shop", waits).await;
    let (_, job, kept) = apply(&cluster, &order, Around::new("with", "laptop")).await;
    assert_eq!((id(&job), job.restart_nonce, kept), ("with", 0, true));
    cluster.until("shop", AppStatus::is_settled).await;
}
