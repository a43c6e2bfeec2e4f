//! Several agents on one store. Tests that sleep use simulated time.

use synod_catalog::CheckStatus::{self, Critical, Passing, Warning};
use synod_catalog::{
    Catalog, CatalogChange, CatalogCheck, CatalogRegistration, CatalogService, CatalogView,
};
use synod_store::SYNOD;
use synod_testkit::MemoryStore;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::probe::tests::probe;
use crate::{CheckDefinition, CheckKind, ProbeTarget};

const MINUTE: Duration = Duration::from_secs(60);

struct Cluster(Checks);

impl Cluster {
    fn new() -> Self {
        let store = Arc::new(MemoryStore::new());
        let catalog = Catalog::new(store.clone(), SYNOD);
        tokio::spawn(catalog.run());
        Self(Checks::new(store, SYNOD, catalog))
    }

    async fn start(&self, node: &str, address: &str) -> JoinHandle<()> {
        let task = tokio::spawn(self.0.run(AgentInfo {
            node: node.into(),
            address: address.into(),
            is_server: true,
        }));
        self.wait(|view| view.node(node).is_some()).await;
        task
    }

    async fn lose_a(&self, task: JoinHandle<()>) {
        task.abort();
        task.await.unwrap_err();
        let lease = self.list("agents/a").await[0].lease.unwrap();
        self.0.store.lease_revoke(lease).await.unwrap();
    }

    async fn list(&self, prefix: &str) -> Vec<Arc<KeyValue>> {
        synod_controller::list(&*self.0.store, SYNOD, &[KeyRange::prefix(prefix)])
            .await
            .unwrap()
            .kvs
    }

    /// Registers a service on node `A`, with a check of the same id.
    async fn register(&self, id: &str, kind: CheckKind) {
        let registration = CatalogRegistration {
            service: Some(CatalogService { id: id.into(), name: id.into(), ..Default::default() }),
            checks: vec![CatalogCheck {
                id: id.into(),
                service_id: id.into(),
                status: Warning,
                ..Default::default()
            }],
            ..Default::default()
        };
        let definition =
            CheckDefinition { kind, deregister_after: Some(5 * MINUTE), output_bytes_max: 100 };
        self.0
            .register("A", registration, &[(id.into(), definition)].into(), &|_| Ok(()))
            .await
            .unwrap();
    }

    async fn update(&self, status: CheckStatus) {
        self.0.update_ttl("A", "web", status, &"€".repeat(50), &|_| Ok(())).await.unwrap();
    }

    async fn wait(&self, holds: impl Fn(&CatalogView) -> bool) -> Duration {
        let (started, mut watch) = (Instant::now(), self.0.catalog.watch(CatalogQuery::All));
        while !holds(&self.0.catalog.view()) {
            timeout(2 * MINUTE, watch.changed()).await.expect("the catalog should change");
        }
        started.elapsed()
    }

    async fn wait_status(&self, id: &str, status: CheckStatus) -> Duration {
        self.wait(|view| view.check("A", id).unwrap().status == status).await
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_restart_the_ttl_and_move_no_index() {
    let cluster = Cluster::new();
    cluster.start("A", "a").await;
    cluster.register("web", CheckKind::Ttl(MINUTE)).await;
    cluster.update(Passing).await;
    let index = cluster.0.catalog.view().index(&CatalogQuery::All);
    for _ in 0..3 {
        sleep(MINUTE * 3 / 4).await;
        cluster.update(Passing).await;
    }
    assert_eq!(cluster.0.catalog.view().index(&CatalogQuery::All), index);
    assert_eq!(cluster.wait_status("web", Critical).await, MINUTE);
}

#[tokio::test(start_paused = true)]
async fn only_a_recovery_postpones_deregistration() {
    let cluster = Cluster::new();
    cluster.start("A", "a").await;
    cluster.register("web", CheckKind::Ttl(60 * MINUTE)).await;
    for status in [Critical, Critical, Warning, Critical, Critical] {
        cluster.update(status).await;
        sleep(2 * MINUTE).await;
    }
    assert_eq!(cluster.wait(|view| view.instance("A", "web").is_none()).await, MINUTE);
    assert_eq!(cluster.list(keys::DEFINITIONS).await, []);
}

#[tokio::test(start_paused = true)]
async fn alias_follows_its_target() {
    let cluster = Cluster::new();
    cluster.start("A", "a").await;
    let alias = |id: &str| CheckKind::Alias { node: String::new(), service_id: id.into() };
    cluster.register("alias", alias("web")).await;
    cluster.wait_status("alias", Critical).await;
    cluster.register("web", CheckKind::Ttl(MINUTE)).await;
    for status in [Passing, Warning, Critical] {
        cluster.update(status).await;
        cluster.wait_status("alias", status).await;
    }
    cluster.register("alias", alias("alias")).await;
    cluster.wait_status("alias", Passing).await;
}

#[tokio::test(start_paused = true)]
async fn deregistered_node_returns_without_its_checks() {
    let cluster = Cluster::new();
    cluster.start("A", "a").await;
    cluster.register("web", CheckKind::Ttl(MINUTE)).await;
    cluster.0.catalog.apply("A", &CatalogChange::DeregisterNode).await.unwrap();
    cluster.wait(|view| view.check("A", SERF_HEALTH).is_some()).await;
    assert_eq!(cluster.list(keys::DEFINITIONS).await, []);
}

#[tokio::test(start_paused = true)]
async fn server_takes_over_from_a_lost_agent() {
    let cluster = Cluster::new();
    let lost = cluster.start("A", "a").await;
    cluster.start("B", "b").await;
    cluster.register("web", CheckKind::Ttl(MINUTE)).await;
    sleep(MINUTE / 2).await;
    cluster.lose_a(lost).await;
    assert_eq!(cluster.wait_status("web", Critical).await, MINUTE);
    cluster.wait_status(SERF_HEALTH, Passing).await;
}

#[tokio::test]
async fn loopback_target_is_probed_only_from_its_machine() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target =
        ProbeTarget::Tcp { address: listener.local_addr().unwrap().to_string(), tls: false };
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    for (address, status) in [("a", Passing), ("b", Critical)] {
        let cluster = Cluster::new();
        cluster.lose_a(cluster.start("A", "a").await).await;
        cluster.start("B", address).await;
        cluster.register("web", CheckKind::Probe(probe(target.clone()).into())).await;
        cluster.wait(|view| view.check("A", "web").unwrap().status != Warning).await;
        assert_eq!(cluster.0.catalog.view().check("A", "web").unwrap().status, status);
        cluster.start("A", "a").await;
        cluster.wait_status("web", Passing).await;
    }
}

#[test]
fn each_check_has_one_runner() {
    let agent = |node: &str| AgentInfo {
        node: node.into(),
        address: String::new(),
        is_server: node != "worker",
    };
    let live = BTreeMap::from(["a", "b", "worker"].map(|node| (keys::agent(node), agent(node))));
    for id in 0..20 {
        let runners = |node| -> Vec<_> {
            live.values()
                .filter(|it| is_responsible(it, &live, node, &id.to_string()))
                .map(|it| &*it.node)
                .collect()
        };
        assert_eq!(runners("worker"), ["worker"]);
        assert!(matches!(runners("lost")[..], ["a" | "b"]));
    }
}
