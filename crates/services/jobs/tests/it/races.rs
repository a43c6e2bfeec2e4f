//! Concurrent writers. A write that is based on stale state must not commit.

use synod_jobs::{AppStatus, Jobs};
use synod_placement::{JobState, ServiceState};
use synod_testkit::FaultyStore;

use crate::agent::FakeAgent;
use crate::cluster::{JobsCluster, app, literal, service};

#[tokio::test(start_paused = true)]
async fn apply_sees_concurrent_stop() {
    let cluster = JobsCluster::new();
    let two = app("shop", [service("order"), service("stock")]);
    cluster.jobs.apply(&two).await.unwrap();
    let other = cluster.jobs.clone();
    let store = FaultyStore::new(cluster.store.clone());
    store.before_put("apps/", async move {
        other.stop("shop", "order").await.unwrap();
    });
    let mut changed = two;
    changed.app.services.get_mut("stock").unwrap().run.push(literal("--fast"));
    let plan = Jobs::new(store).apply(&changed).await.unwrap();
    assert!(plan.to_string().contains("start service order"), "{plan}");
    let status = cluster.jobs.status("shop").await.unwrap();
    assert!(status.services.iter().all(|service| service.desired == JobState::Run));
}

#[tokio::test(start_paused = true)]
async fn concurrent_first_applies_conflict() {
    let cluster = JobsCluster::new();
    let other = cluster.jobs.clone();
    let store = FaultyStore::new(cluster.store.clone());
    store.before_put("apps/", async move {
        let mut elsewhere = app("shop", [service("order")]);
        elsewhere.app.path = "/elsewhere/app.toml".into();
        other.apply(&elsewhere).await.unwrap();
    });
    let error = Jobs::new(store).apply(&app("shop", [service("order")])).await.unwrap_err();
    assert!(matches!(error, synod_jobs::ApplyError::PathConflict { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn loop_sees_concurrent_stop() {
    let cluster = JobsCluster::new();
    let agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let other = cluster.jobs.clone();
    let store = FaultyStore::new(cluster.store.clone());
    store.before_put("instances/", async move {
        other.stop("shop", "order").await.unwrap();
    });
    let _control = cluster.start_loop_on(store, "a");
    cluster.jobs.apply(&app("shop", [service("order"), service("stock")])).await.unwrap();
    cluster.wait_until("shop", AppStatus::is_settled).await;
    assert_eq!(agent.actions(), ["start stock"]);
}

#[tokio::test(start_paused = true)]
async fn splits_actions_across_transactions() {
    let cluster = JobsCluster::new();
    let agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let store = FaultyStore::new(cluster.store.clone());
    store.limit_ops(8);
    let _control = cluster.start_loop_on(store, "a");
    let services = ["a", "b", "c", "d", "e"].map(service);
    cluster.jobs.apply(&app("shop", services)).await.unwrap();
    let ready = |status: &AppStatus| {
        status.services.iter().all(|service| service.summary.state == ServiceState::Ready)
    };
    cluster.wait_until("shop", ready).await;
    assert_eq!(agent.actions().len(), 5);
    cluster.jobs.down("shop").await.unwrap();
    cluster.wait_until_removed("shop").await;
    assert!(cluster.keys("instances/").await.is_empty());
}
