use synod_catalog::{Catalog, CatalogChange, CatalogError, CheckStatus};
use synod_registry::{InstanceHealth, Protocol, RegisteredPort, Registration, VersionedRecord};
use synod_store::{DeleteRange, KeyRange, Op, Put, SYNOD, Txn};
use synod_testkit::{FaultyStore, WriteGate, WritePhase};

use crate::support::{Fixture, run_until_idle};

const KEY: &str = "registry/shop/order/order-1";
const ID: &str = "synod:shop:order-1";

fn put(health: InstanceHealth) -> Op {
    let port = |number| RegisteredPort { number, protocol: Protocol::Http };
    let registration = Registration {
        app: "shop".into(),
        service: "order".into(),
        instance: "order-1".into(),
        node: "n".into(),
        version: "v1".into(),
        address: [127, 0, 0, 1].into(),
        ports: [("http".into(), port(80)), ("metrics".into(), port(90))].into(),
        health,
        since_ms: 0,
    };
    Op::Put(Put::new(SYNOD, KEY, registration.encode()))
}

fn delete() -> Op {
    Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(KEY)))
}

async fn write(fixture: &Fixture, op: Op) {
    fixture.store.txn(Txn::new(vec![op])).await.unwrap();
    run_until_idle().await;
}

#[tokio::test(start_paused = true)]
async fn copy_follows_the_registry_and_is_read_only() {
    let fixture = Fixture::new().await;
    let catalog = &fixture.catalog;
    let start = fixture.reload().await.revision();
    tokio::spawn(catalog.run_maintenance());
    tokio::spawn(catalog.run_maintenance());
    let listed = |name| -> Vec<_> {
        catalog.view().instances(name).map(|it| (it.service.port, it.status())).collect()
    };

    write(&fixture, put(InstanceHealth::Passing)).await;
    assert_eq!(listed("shop-order"), [(80, CheckStatus::Passing)]);
    assert_eq!(listed("shop-order-metrics"), [(90, CheckStatus::Passing)]);
    assert_eq!(catalog.view().revision(), start + 2, "each port is written once");

    let address = Put::new(
        SYNOD,
        "node-addresses/n/shop/service/order/http",
        r#"{"host":"127.0.0.1","port":7}"#,
    );
    write(&fixture, Op::Put(address)).await;
    let managed = catalog.view().instance("n", ID).unwrap().service.managed.clone();
    assert_eq!(managed.unwrap().stable_addresses["n"].port(), 7);

    for change in [
        CatalogChange::DeregisterNode,
        CatalogChange::DeregisterService { id: ID.into() },
        CatalogChange::DeregisterCheck { id: ID.into() },
    ] {
        assert!(matches!(catalog.apply("n", &change).await, Err(CatalogError::ReadOnly(_))));
    }

    write(&fixture, put(InstanceHealth::Draining)).await;
    assert_eq!(listed("shop-order"), [(80, CheckStatus::Critical)]);
    write(&fixture, delete()).await;
    assert_eq!(catalog.view().nodes().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_server_does_not_copy_a_removed_instance() {
    let (fixture, gate) = (Fixture::new().await, WriteGate::default());
    let start = fixture.reload().await.revision();
    let slow = Catalog::new(
        FaultyStore::gated(fixture.store.clone(), WritePhase::Before, &gate),
        fixture.keyspace,
    );
    tokio::spawn(slow.run());
    tokio::spawn(slow.run_maintenance());
    write(&fixture, put(InstanceHealth::Passing)).await;
    gate.wait_for_writes(1).await;
    write(&fixture, delete()).await;
    gate.open();
    run_until_idle().await;
    assert_eq!(fixture.reload().await.revision(), start);
}
