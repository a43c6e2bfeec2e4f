//! Scripted runs of the simulator, one for each rule of placement.

use synod_jobs::{ApplyError, DataBinding};
use synod_nodes::{NodeRecord, Scheduling};
use synod_placement::{Node, ServiceState};
use synod_spec::{Container, Mount, MountSource, NeedCondition, Service};

use super::{APP, Simulation, daemon, delete, sized, with_data};
use crate::cluster::{app, literal, needs, service, task};

async fn running(zones: &str, services: &[Service]) -> Simulation {
    let mut sim = Simulation::start(zones).await;
    sim.apply(services).await;
    sim.run(5).await;
    sim
}

fn requiring(mut service: Service, condition: &str) -> Service {
    service.place.require.push(condition.into());
    service
}

#[tokio::test(start_paused = true)]
async fn spreads_over_zones_then_nodes_and_follows_requirements() {
    let mut sim = running("aaabb", &[sized("web", 4, 1)]).await;
    assert_eq!(sim.nodes_of("web"), ["n0", "n1", "n3", "n4"]);
    sim.apply(&[requiring(sized("web", 4, 1), "zone!=a")]).await;
    sim.run(10).await;
    assert_eq!(sim.nodes_of("web"), ["n3", "n3", "n4", "n4"]);
    assert_eq!(sim.oracle.moves, 2);
}

#[tokio::test(start_paused = true)]
async fn counts_each_reason_and_starts_once_a_node_fits() {
    let mut sim = Simulation::start("aaab").await;
    sim.join("arm", 'a').await;
    sim.machine("arm").report.attributes.insert(Node::ARCHITECTURE.into(), "arm64".into());
    let mut listener = service("listener");
    listener.ports[0].number = Some(443);
    let mut web =
        requiring(Service { ports: listener.ports.clone(), ..sized("web", 1, 2) }, "zone=a");
    web.place.architecture = Some("amd64".into());
    sim.cluster.jobs.apply(&app("other", [sized("big", 1, 7), listener])).await.unwrap();
    sim.run(2).await;
    sim.edit_node("n2", |node| node.scheduling = Scheduling::Cordoned).await;
    sim.apply(&[web]).await;
    assert_eq!(
        sim.reason("web").await,
        "0 of 5 nodes fit: 1 not amd64, 1 not matching `zone=a`, 1 cordoned, 1 already using port \
         443, 1 short of memory"
    );
    sim.edit_node("n2", |node| node.scheduling = Scheduling::Active).await;
    assert_eq!(sim.nodes_of("web"), ["n2"]);
}

#[tokio::test(start_paused = true)]
async fn replaces_dependents_while_data_waits_for_its_node() {
    let web = needs(sized("web", 3, 1), &[("db", NeedCondition::Ready)]);
    let mut sim = running("abc", &[with_data(service("db")), web]).await;
    let db = sim.machine("n0").processes.first().unwrap().clone();
    sim.machine("n0").is_connected = false;
    sim.kill_leader();
    sim.run(25).await;
    assert_eq!(sim.nodes_of("web"), ["n1", "n1", "n2"]);
    assert!(sim.reason("db").await.starts_with("its node n0 is not responding, and has its data"));
    let status = &sim.cluster.wait_until(APP, |_| true).await.services[0];
    assert_eq!(status.instances[0].state_and_reason(status).0, "waiting");
    sim.machine("n2").processes.clear();
    sim.run(10).await;
    assert_eq!((sim.summary("web").await.ready, sim.summary("db").await.ready), (3, 0));

    sim.machine("n0").is_connected = true;
    sim.run(3).await;
    assert_eq!(sim.machine("n0").processes, [db].into(), "the instance was not restarted");
    assert_eq!(sim.summary("db").await.state, ServiceState::Ready);
}

#[tokio::test(start_paused = true)]
async fn binding_outlives_the_job_and_the_node_until_it_is_released() {
    let db = [with_data(service("db"))];
    let mut sim = running("ab", &db).await;
    sim.machine("n0").kill();
    sim.apply(&[]).await;
    sim.run(25).await;
    assert!(sim.cluster.keys("jobs/").await.is_empty());
    sim.write(vec![delete(NodeRecord::key("n0"))]).await;
    sim.apply(&db).await;
    assert!(sim.reason("db").await.starts_with("its node n0 was removed"));
    sim.write(vec![delete(DataBinding::key(APP, "db", 0))]).await;
    assert_eq!(sim.nodes_of("db"), ["n1"]);
}

#[tokio::test(start_paused = true)]
async fn shared_data_goes_to_a_node_that_suits_all_its_users() {
    let source = MountSource::Volume { name: "uploads".into(), shared: true };
    let mounts = vec![Mount { source, target: "/uploads".into(), read_only: false }];
    let container = Some(Box::new(Container { mounts, ..Container::default() }));
    let reader = Service { container: container.clone(), ..sized("reader", 2, 1) };
    let writer = requiring(Service { container, ..service("writer") }, "zone!=a");
    let db = needs(with_data(service("db")), &[("migrate", NeedCondition::Done)]);
    let services = [with_data(task("migrate")), requiring(db, "zone=c"), reader, writer];
    let sim = running("abbc", &services).await;
    assert_eq!([sim.nodes_of("migrate"), sim.nodes_of("db")].concat(), ["n3"; 2]);
    assert_eq!([sim.nodes_of("reader"), sim.nodes_of("writer")].concat(), ["n1"; 3]);
}

#[tokio::test(start_paused = true)]
async fn crashed_data_instance_keeps_its_room() {
    let db = with_data(sized("db", 1, 5));
    let mut sim = running("a", std::slice::from_ref(&db)).await;
    sim.apply(&[db, sized("api", 1, 5)]).await;
    sim.machine("n0").processes.clear();
    sim.run(10).await;
    assert_eq!(sim.summary("db").await.state, ServiceState::Ready);
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_room_leaves_data_and_stops_daemons_last() {
    let worker = Service { ports: Vec::new(), ..sized("worker", 2, 1) };
    let services = [with_data(service("db")), daemon("shipper"), sized("web", 2, 1), worker];
    let mut sim = running("a", &services).await;
    sim.edit_node("n0", |node| node.scheduling = Scheduling::Draining).await;
    sim.run(60).await;
    assert_eq!(sim.machine("n0").processes.len(), 6);
    assert_eq!(sim.reason("worker").await, "0 of 1 nodes fit: 1 draining");
    sim.join("n1", 'a').await;
    sim.run(15).await;
    assert_eq!([sim.nodes_of("db"), sim.nodes_of("shipper")].concat(), ["n0", "n1"]);
    assert_eq!((sim.machine("n0").processes.len(), sim.oracle.moves), (1, 4));
}

#[tokio::test(start_paused = true)]
async fn daemon_follows_labels() {
    let mut sim = running("abc", &[requiring(daemon("driver"), "gpu")]).await;
    assert_eq!(sim.reason("driver").await, "0 of 3 nodes fit: 3 not matching `gpu`");
    for name in ["n2", "n0", "n1"] {
        sim.edit_node(name, |node| drop(node.labels.insert("gpu".into(), "yes".into()))).await;
    }
    sim.edit_node("n2", |node| node.labels.clear()).await;
    sim.run(5).await;
    assert_eq!(sim.nodes_of("driver"), ["n0", "n1"]);
    let summary = sim.summary("driver").await;
    assert_eq!((summary.state, summary.ready, summary.desired), (ServiceState::Ready, 2, 2));
}

#[tokio::test(start_paused = true)]
async fn losing_many_nodes_slows_replacement() {
    let mut sim = running("aaaaa", &[sized("web", 5, 1)]).await;
    ["n0", "n1", "n2"].iter().for_each(|name| sim.machine(name).kill());
    sim.run(70).await;
    assert_eq!(sim.summary("web").await.ready, 3);
    assert!(sim.reason("web").await.contains("one node per minute"));
    sim.run(20).await;
    assert_eq!(sim.summary("web").await.ready, 4);
    sim.edit_node("n2", |node| node.scheduling = Scheduling::Draining).await;
    sim.run(3).await;
    assert_eq!(sim.summary("web").await.ready, 5);
}

#[tokio::test(start_paused = true)]
async fn standby_period_ignores_the_clock_of_the_node() {
    let mut sim = running("a", &[service("web")]).await;
    sim.machine("n0").clock_skew_ms = -60_000;
    sim.apply(&[Service { run: vec![literal("./next")], ..service("web") }]).await;
    sim.run(3).await;
    assert_eq!(sim.nodes_of("web").len(), 2);
    sim.run(3).await;
    assert_eq!(sim.nodes_of("web").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn refuses_an_app_that_a_node_cannot_read() {
    let mut sim = Simulation::start("a").await;
    sim.join("old", 'a').await;
    sim.machine("old").report.attributes.remove(Node::JOB_FORMAT);
    sim.run(1).await;
    let result = sim.cluster.jobs.apply(&app(APP, [daemon("shipper")])).await;
    assert!(matches!(result, Err(ApplyError::OutdatedNodes { nodes, .. }) if nodes == ["old"]));
}

#[tokio::test(start_paused = true)]
async fn meshed_app_avoids_a_node_that_cannot_run_it() {
    let container = Some(Box::new(Container { meshed: true, ..Container::default() }));
    let web = Service { container, ..sized("web", 2, 1) };
    let mut sim = running("a", &[requiring(web.clone(), "zone=b")]).await;
    sim.join("bare", 'b').await;
    sim.machine("bare").report.attributes.insert(Node::MESH_UNSUPPORTED.into(), "no crun".into());
    sim.run(2).await;
    assert!(sim.reason("web").await.ends_with("1 unable to run meshed instances"));

    let error = sim.cluster.jobs.plan(&app(APP, [web.clone()])).await.unwrap_err().to_string();
    assert!(error.contains("node bare cannot enforce: no crun"), "{error}");
    sim.apply(&[requiring(web.clone(), "zone=a")]).await;
    sim.edit_node("bare", |node| node.scheduling = Scheduling::Cordoned).await;
    sim.apply(&[web]).await;
    sim.run(5).await;
    assert_eq!(sim.nodes_of("web"), ["n0", "n0"]);
}

#[tokio::test(start_paused = true)]
async fn places_five_thousand_instances_evenly() {
    let sim = Simulation::start(&"abcd".repeat(25)).await;
    let services = (0..10).map(|n| Service { instances: 500, ..service(&format!("s{n}")) });
    sim.cluster.jobs.apply(&app(APP, services)).await.unwrap();
    // The paused clock moves only once the control loop is idle.
    tokio::time::sleep(super::TICK).await;
    let status = sim.cluster.wait_until(APP, |_| true).await;
    let placed: Vec<_> = status.services.iter().flat_map(|service| &service.instances).collect();
    for name in sim.machines.keys() {
        assert_eq!(placed.iter().filter(|i| i.instance.node.as_ref() == Some(name)).count(), 50);
    }
}
