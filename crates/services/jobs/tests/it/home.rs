//! An app runs on one node of a shared store, and does not leave its data by accident.

use std::sync::Arc;

use synod_jobs::{AppStatus, ApplyError, ApplyParams, Jobs, NodeAppsWatch};
use synod_spec::Service;

use crate::agent::FakeAgent;
use crate::caller_env::FakeCallerEnv;
use crate::cluster::{JobsCluster, app, literal, service};

fn jobs_with_caller_on(cluster: &JobsCluster, node: &str) -> Jobs {
    cluster.jobs.with_caller(Arc::new(FakeCallerEnv::new("1", node)))
}

fn with_two_instances(name: &str) -> Service {
    Service { instances: 2, ..service(name) }
}

fn database(name: &str) -> Service {
    Service { data: Some(literal("/srv/db")), ..service(name) }
}

/// Returns the nodes that would deliver the app's events.
async fn delivering_nodes(cluster: &JobsCluster) -> Vec<&'static str> {
    let mut nodes = Vec::new();
    for node in ["a", "b"] {
        if NodeAppsWatch::new(cluster.store.clone(), node).next().await.contains_key("shop") {
            nodes.push(node);
        }
    }
    nodes
}

async fn wait_until_all_on(cluster: &JobsCluster, node: &str) {
    let is_done = |status: &AppStatus| {
        let mut instances = status.services.iter().flat_map(|service| &service.instances);
        status.is_settled() && instances.all(|report| report.instance.node.as_deref() == Some(node))
    };
    cluster.wait_until("shop", is_done).await;
    assert_eq!(delivering_nodes(cluster).await, [node]);
}

#[tokio::test(start_paused = true)]
async fn app_without_environment_stays_on_first_node() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agents =
        [FakeAgent::start(&cluster, "a", &[]).await, FakeAgent::start(&cluster, "b", &[]).await];
    cluster.jobs.on_node("b").apply(&app("shop", [with_two_instances("web")])).await.unwrap();
    wait_until_all_on(&cluster, "b").await;
    let changed = Service { run: vec![literal("./next")], ..with_two_instances("web") };
    cluster
        .jobs
        .on_node("a")
        .apply(&app("shop", [changed, with_two_instances("api")]))
        .await
        .unwrap();
    wait_until_all_on(&cluster, "b").await;
}

#[tokio::test(start_paused = true)]
async fn unpinned_app_has_one_home_and_next_apply_pins_it() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agents =
        [FakeAgent::start(&cluster, "a", &[]).await, FakeAgent::start(&cluster, "b", &[]).await];
    let shop = app("shop", [with_two_instances("web")]);
    cluster.jobs.apply(&shop).await.unwrap();
    cluster.wait_until("shop", AppStatus::is_settled).await;
    assert_eq!(delivering_nodes(&cluster).await, ["a"]);
    cluster.jobs.on_node("b").apply(&shop).await.unwrap();
    wait_until_all_on(&cluster, "b").await;
}

#[tokio::test(start_paused = true)]
async fn app_with_data_moves_only_with_force() {
    for names_node in [true, false] {
        let cluster = JobsCluster::new();
        let _control = cluster.start_loop("a");
        let _agent = FakeAgent::start(&cluster, "a", &[]).await;
        let first =
            if names_node { jobs_with_caller_on(&cluster, "a") } else { cluster.jobs.clone() };
        first.apply(&app("shop", [database("db")])).await.unwrap();
        wait_until_all_on(&cluster, "a").await;

        let (before, second) = (cluster.dump("jobs/").await, jobs_with_caller_on(&cluster, "b"));
        let renamed = app("shop", [database("postgres")]);
        for shop in [&app("shop", [database("db")]), &renamed] {
            for result in [second.plan(shop).await, second.apply(shop).await] {
                let is_refused =
                    matches!(&result, Err(ApplyError::DataOnOtherNode { node, .. }) if node == "a");
                assert!(is_refused, "{result:?}");
            }
        }
        assert_eq!(cluster.dump("jobs/").await, before);

        second.apply(&ApplyParams { force: true, ..renamed.clone() }).await.unwrap();
        assert_eq!(delivering_nodes(&cluster).await, ["b"]);
        second.apply(&renamed).await.unwrap();
    }
}
