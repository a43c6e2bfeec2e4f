use std::time::Duration;

use synod_catalog::{CHECKS_MAX, CatalogChange, CatalogError, CatalogQuery, keys};
use synod_store::{KeyRange, Op, Put, Txn};

use crate::support::{Fixture, check, register, service};

#[tokio::test(start_paused = true)]
async fn index_survives_the_removal_of_tombstones() {
    let fixture = Fixture::new().await;
    let catalog = &fixture.catalog;
    for number in 0..2100 {
        let change = register(service("a", &format!("s{number}")), vec![check("x", "a")]);
        catalog.apply("n", &change).await.unwrap();
    }
    let query = CatalogQuery::Service("s7".into());
    let index = catalog.view().index(&query);
    let mut watch = catalog.watch(query.clone());
    tokio::spawn(catalog.run_maintenance());
    assert!(tokio::time::timeout(Duration::from_secs(30), watch.changed()).await.is_err());

    let listing =
        synod_controller::list(&*fixture.store, fixture.keyspace, &[KeyRange::all()]).await;
    assert_eq!(listing.unwrap().kvs.len(), 5, "three records, the head and the floor");
    let reloaded = fixture.reload().await.index(&query);
    assert!(reloaded >= index);
    assert_eq!(reloaded, catalog.view().index(&query));
}

#[tokio::test]
async fn node_with_many_services_is_removed_in_one_transaction() {
    let fixture = Fixture::new().await;
    for name in (0..200).map(|number| format!("s{number}")) {
        fixture.catalog.apply("n", &register(service(&name, &name), vec![])).await.unwrap();
    }
    let revision = fixture.catalog.view().revision();
    fixture.catalog.apply("n", &CatalogChange::DeregisterNode).await.unwrap();
    let view = fixture.reload().await;
    assert_eq!(view.all_instances().count(), 0);
    assert_eq!(view.index(&CatalogQuery::Service("s7".into())), revision + 1);
}

#[tokio::test]
async fn invalid_changes_are_refused() {
    let Fixture { catalog, store, keyspace } = Fixture::new().await;
    let checks = (0..CHECKS_MAX).map(|number| check(&number.to_string(), "a")).collect();
    catalog.apply("n", &register(service("a", "web"), checks)).await.unwrap();
    let newer = Put::new(keyspace, keys::service("n", "new"), r#"{"format":2,"value":{}}"#);
    store.txn(Txn::new(vec![Op::Put(newer)])).await.unwrap();
    for (change, message) in [
        (register(service("a", "web"), vec![check("extra", "a")]), "Too many checks (25)"),
        (register(service("a\0b", "web"), vec![]), "Invalid service ID"),
        (register(service("b", &"x".repeat(513)), vec![]), "Invalid service name"),
        (CatalogChange::DeregisterService { id: String::new() }, "Invalid service ID"),
        (register(service("new", "web"), vec![]), "newer release"),
    ] {
        let error = catalog.apply("n", &change).await.unwrap_err();
        assert!(matches!(&error, CatalogError::Invalid(text) if text.contains(message)), "{error}");
    }
}
