//! The assignments that an agent receives.

use std::sync::Arc;

use synod_jobs::{AppStatus, AssignmentChange, AssignmentWatch, Jobs, StatusUpdate};
use synod_placement::{Desired, JobState, Phase};
use synod_store::Store;
use synod_testkit::{FaultyStore, unreachable_error};

use crate::agent::FakeAgent;
use crate::cluster::{JobsCluster, app, service};

#[tokio::test(start_paused = true)]
async fn lists_assignments_then_reports_changes() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    cluster.wait_until("shop", AppStatus::is_settled).await;
    let (list, mut changes) = AssignmentWatch::open(cluster.store.clone(), "laptop").await.unwrap();
    let [web] = &*list else { panic!("{list:?}") };
    assert!(web.is_current() && web.instance.desired == Desired::Run);
    assert_eq!(web.status.as_ref().unwrap().phase, Phase::Running);
    assert_eq!(web.app.app.name, "shop");
    let (none, _) = AssignmentWatch::open(cluster.store.clone(), "elsewhere").await.unwrap();
    assert!(none.is_empty());

    cluster.jobs.down("shop").await.unwrap();
    loop {
        for change in changes.next().await.unwrap() {
            match change {
                // This watch may miss the stop request, because the loop only waits for the
                // instance's own agent.
                AssignmentChange::Set(set) => assert_eq!(set.instance.id, web.instance.id),
                AssignmentChange::Removed { app, id } => {
                    assert_eq!((app.as_str(), &id), ("shop", &web.instance.id));
                    return;
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reports_difference_after_compaction() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web"), service("api")])).await.unwrap();
    cluster.wait_until("shop", AppStatus::is_settled).await;
    let store = FaultyStore::new(cluster.store.clone());
    let stalled = store.stall_next_watch();
    let (list, mut changes) = AssignmentWatch::open(store, "laptop").await.unwrap();
    let id = |service: &str| {
        let matching = list.iter().find(|assignment| assignment.instance.service == service);
        matching.unwrap().instance.id.clone()
    };
    cluster.jobs.stop("shop", "api").await.unwrap();
    let stopped = |status: &AppStatus| {
        let api = status.services.iter().find(|service| service.name == "api").unwrap();
        api.desired == JobState::Stop && api.instances.is_empty()
    };
    cluster.wait_until("shop", stopped).await;
    stalled.fail(compacted_error());
    let received = changes.next().await.unwrap();
    assert_eq!(received, [AssignmentChange::Removed { app: "shop".into(), id: id("api") }]);
}

#[tokio::test(start_paused = true)]
async fn loses_no_change_during_store_outage() {
    let cluster = JobsCluster::new();
    let store = FaultyStore::new(cluster.store.clone());
    let stalled = store.stall_next_watch();
    let (none, mut changes) = AssignmentWatch::open(store.clone(), "laptop").await.unwrap();
    assert!(none.is_empty());
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    cluster.wait_until("shop", AppStatus::is_settled).await;
    store.fail_reads(&unreachable_error(), 3);
    stalled.fail(unreachable_error());
    // Callers poll `next` in a `select!`, so it must survive cancellation.
    let short_timeout = std::time::Duration::from_millis(50);
    tokio::time::timeout(short_timeout, changes.next())
        .await
        .expect_err("the store is unreachable");
    let received = changes.next().await.expect("the store has recovered");
    assert!(matches!(&*received, [AssignmentChange::Set(web)] if web.instance.service == "web"));
}

#[tokio::test(start_paused = true)]
async fn status_watch_and_loop_survive_compaction() {
    let cluster = JobsCluster::new();
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let store = FaultyStore::new(cluster.store.clone());
    let stalled_loop = store.stall_next_watch();
    let _control = cluster.start_loop_on(store, "a");
    // Wait until the loop holds the epoch and has started its watch.
    while cluster.keys("loops/").await.is_empty() {
        tokio::task::yield_now().await;
    }
    let store = FaultyStore::new(cluster.store.clone());
    let stalled_watch = store.stall_next_watch();
    let mut watch = Jobs::new(store).watch_status("shop").await.unwrap();
    assert_eq!(watch.next().await.unwrap(), None);
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    stalled_loop.fail(compacted_error());
    cluster.wait_until("shop", AppStatus::is_settled).await;
    stalled_watch.fail(compacted_error());
    assert!(watch.next().await.unwrap().is_some_and(|status| status.is_settled()));
}

#[tokio::test(start_paused = true)]
async fn status_does_not_outlive_instance() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    let status = cluster.wait_until("shop", AppStatus::is_settled).await;
    let report = status.services[0].instances[0].clone();
    cluster.jobs.down("shop").await.unwrap();
    cluster.wait_until_removed("shop").await;
    let late = StatusUpdate { app: "shop".into(), status: report.status.unwrap() };
    let writer = synod_jobs::StatusWriter::new(Arc::clone(&cluster.store) as Arc<dyn Store>);
    writer.write(&[late]).await.unwrap();
    assert!(cluster.keys("status/").await.is_empty());
}

fn compacted_error() -> synod_store::Error {
    let [requested, compacted] = [2, 3].map(synod_store::Revision::new);
    synod_keyspace::Error::Compacted { requested, compacted }.into()
}
