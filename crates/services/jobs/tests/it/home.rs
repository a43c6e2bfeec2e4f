//! An app runs on one node of a shared store, and does not leave its data by accident.

use std::sync::Arc;

use synod_jobs::{AppStatus, Apply, ApplyError, Jobs, Residents};
use synod_spec::Service;

use crate::agent::Agent;
use crate::caller::Around;
use crate::cluster::{Cluster, app, service, text};

fn up_on(cluster: &Cluster, node: &str) -> Jobs {
    cluster.jobs.called_by(Arc::new(Around::new("1", node)))
}

fn pair(name: &str) -> Service {
    Service { instances: 2, ..service(name) }
}

fn database(name: &str) -> Service {
    Service { data: Some(text("/srv/db")), ..service(name) }
}

/// The nodes that would deliver the app's events.
async fn delivering(cluster: &Cluster) -> Vec<&'static str> {
    let mut nodes = Vec::new();
    for node in ["a", "b"] {
        if Residents::new(cluster.store.clone(), node).next().await.contains_key("shop") {
            nodes.push(node);
        }
    }
    nodes
}

async fn until_all_on(cluster: &Cluster, node: &str) {
    let is_done = |status: &AppStatus| {
        let mut instances = status.services.iter().flat_map(|service| &service.instances);
        status.is_settled() && instances.all(|one| one.instance.node.as_deref() == Some(node))
    };
    cluster.until("shop", is_done).await;
    assert_eq!(delivering(cluster).await, [node]);
}

#[tokio::test(start_paused = true)]
async fn an_app_without_surroundings_stays_on_the_node_that_first_applied_it() {
    let cluster = Cluster::new();
    let _control = cluster.start_loop("a");
    let _agents = [Agent::start(&cluster, "a", &[]).await, Agent::start(&cluster, "b", &[]).await];
    cluster.jobs.on_node("b").apply(&app("shop", [pair("web")])).await.unwrap();
    until_all_on(&cluster, "b").await;
    let changed = Service { run: vec![text("./next")], ..pair("web") };
    cluster.jobs.on_node("a").apply(&app("shop", [changed, pair("api")])).await.unwrap();
    until_all_on(&cluster, "b").await;
}

#[tokio::test(start_paused = true)]
async fn an_app_that_names_no_node_has_one_home_and_the_next_apply_gathers_it() {
    let cluster = Cluster::new();
    let _control = cluster.start_loop("a");
    let _agents = [Agent::start(&cluster, "a", &[]).await, Agent::start(&cluster, "b", &[]).await];
    let shop = app("shop", [pair("web")]);
    cluster.jobs.apply(&shop).await.unwrap();
    cluster.until("shop", AppStatus::is_settled).await;
    assert_eq!(delivering(&cluster).await, ["a"]);
    cluster.jobs.on_node("b").apply(&shop).await.unwrap();
    until_all_on(&cluster, "b").await;
}

#[tokio::test(start_paused = true)]
async fn an_app_with_data_moves_only_with_force() {
    for names_node in [true, false] {
        let cluster = Cluster::new();
        let _control = cluster.start_loop("a");
        let _agent = Agent::start(&cluster, "a", &[]).await;
        let first = if names_node { up_on(&cluster, "a") } else { cluster.jobs.clone() };
        first.apply(&app("shop", [database("db")])).await.unwrap();
        until_all_on(&cluster, "a").await;

        let (before, second) = (cluster.dump("jobs/").await, up_on(&cluster, "b"));
        let renamed = app("shop", [database("postgres")]);
        for shop in [&app("shop", [database("db")]), &renamed] {
            for result in [second.plan(shop).await, second.apply(shop).await] {
                let is_refused =
                    matches!(&result, Err(ApplyError::DataOnOtherNode { node, .. }) if node == "a");
                assert!(is_refused, "{result:?}");
            }
        }
        assert_eq!(cluster.dump("jobs/").await, before);

        second.apply(&Apply { force: true, ..renamed.clone() }).await.unwrap();
        assert_eq!(delivering(&cluster).await, ["b"]);
        second.apply(&renamed).await.unwrap();
    }
}
