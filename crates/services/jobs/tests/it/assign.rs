//! What an agent is told.

use std::sync::Arc;

use synod_jobs::{AppStatus, AssignmentChange, Assignments, Jobs, StatusUpdate};
use synod_placement::{Desired, JobState, Phase};
use synod_store::Store;
use synod_testkit::{FaultyStore, unreachable_error};

use crate::agent::Agent;
use crate::cluster::{Cluster, app, service};

#[tokio::test(start_paused = true)]
async fn the_list_is_whole_and_the_changes_follow_it() {
    let cluster = Cluster::new();
    let _control = cluster.start_loop("a");
    let _agent = Agent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    cluster.until("shop", AppStatus::is_settled).await;
    let (list, mut changes) = Assignments::open(cluster.store.clone(), "laptop").await.unwrap();
    let [web] = &*list else { panic!("{list:?}") };
    assert!(web.is_current() && web.instance.desired == Desired::Run);
    assert_eq!(web.status.as_ref().unwrap().phase, Phase::Running);
    assert_eq!(web.app.app.name, "shop");
    let (none, _) = Assignments::open(cluster.store.clone(), "elsewhere").await.unwrap();
    assert!(none.is_empty());

    cluster.jobs.down("shop").await.unwrap();
    loop {
        for change in changes.next().await.unwrap() {
            match change {
                // Only its own agent is sure to see that it is to stop, because all wait for that one.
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
async fn a_watch_overtaken_by_compaction_reads_again_and_tells_what_differs() {
    let cluster = Cluster::new();
    let _control = cluster.start_loop("a");
    let _agent = Agent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web"), service("api")])).await.unwrap();
    cluster.until("shop", AppStatus::is_settled).await;
    let store = FaultyStore::new(cluster.store.clone());
    let stalled = store.stall_next_watch();
    let (list, mut changes) = Assignments::open(store, "laptop").await.unwrap();
    let id = |service: &str| {
        let of = list.iter().find(|assignment| assignment.instance.service == service);
        of.unwrap().instance.id.clone()
    };
    cluster.jobs.stop("shop", "api").await.unwrap();
    let stopped = |status: &AppStatus| {
        let api = status.services.iter().find(|service| service.name == "api").unwrap();
        api.desired == JobState::Stop && api.instances.is_empty()
    };
    cluster.until("shop", stopped).await;
    stalled.fail(compacted());
    let told = changes.next().await.unwrap();
    assert_eq!(told, [AssignmentChange::Removed { app: "shop".into(), id: id("api") }]);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_away_for_a_while_costs_no_change() {
    let cluster = Cluster::new();
    let store = FaultyStore::new(cluster.store.clone());
    let stalled = store.stall_next_watch();
    let (none, mut changes) = Assignments::open(store.clone(), "laptop").await.unwrap();
    assert!(none.is_empty());
    let _control = cluster.start_loop("a");
    let _agent = Agent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    cluster.until("shop", AppStatus::is_settled).await;
    store.fail_reads(&unreachable_error(), 3);
    stalled.fail(unreachable_error());
    // Whoever waits for it does so for other things, too, and begins anew after each.
    let moment = std::time::Duration::from_millis(50);
    tokio::time::timeout(moment, changes.next()).await.expect_err("the store is away");
    let told = changes.next().await.expect("it came back");
    assert!(matches!(&*told, [AssignmentChange::Set(web)] if web.instance.service == "web"));
}

#[tokio::test(start_paused = true)]
async fn status_and_loop_go_on_after_compaction_too() {
    let cluster = Cluster::new();
    let _agent = Agent::start(&cluster, "laptop", &[]).await;
    let store = FaultyStore::new(cluster.store.clone());
    let stalled_loop = store.stall_next_watch();
    let _control = cluster.start_loop_on(store, "a");
    // Until the loop holds its epoch and watches.
    while cluster.keys("loops/").await.is_empty() {
        tokio::task::yield_now().await;
    }
    let store = FaultyStore::new(cluster.store.clone());
    let stalled_watch = store.stall_next_watch();
    let mut watch = Jobs::new(store).watch_status("shop").await.unwrap();
    assert_eq!(watch.next().await.unwrap(), None);
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    stalled_loop.fail(compacted());
    cluster.until("shop", AppStatus::is_settled).await;
    stalled_watch.fail(compacted());
    assert!(watch.next().await.unwrap().is_some_and(|status| status.is_settled()));
}

#[tokio::test(start_paused = true)]
async fn a_status_does_not_outlive_its_instance() {
    let cluster = Cluster::new();
    let _control = cluster.start_loop("a");
    let _agent = Agent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    let status = cluster.until("shop", AppStatus::is_settled).await;
    let report = status.services[0].instances[0].clone();
    cluster.jobs.down("shop").await.unwrap();
    cluster.until_gone("shop").await;
    let late = StatusUpdate { app: "shop".into(), status: report.status.unwrap() };
    let writer = synod_jobs::StatusWriter::new(Arc::clone(&cluster.store) as Arc<dyn Store>);
    writer.write(&[late]).await.unwrap();
    assert!(cluster.keys("status/").await.is_empty());
}

fn compacted() -> synod_store::Error {
    let [requested, compacted] = [2, 3].map(synod_store::Revision::new);
    synod_keyspace::Error::Compacted { requested, compacted }.into()
}
