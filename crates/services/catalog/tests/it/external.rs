use std::time::Duration;

use synod_catalog::{CatalogChange, CatalogService, CheckStatus};
use synod_controller::{VersionedRecord, list};
use synod_jobs::{ApplyParams, ExternalEndpoints, Jobs};
use synod_placement::ServiceState;
use synod_store::{KeyRange, SYNOD};

use crate::support::{Fixture, check, register, service};

const EXTERNAL: &str = "external.pay.consul = 'Billing'";

/// Runs the loops of two servers.
async fn start() -> Fixture {
    let fixture = Fixture::new().await;
    tokio::spawn(fixture.catalog.run_external_sync());
    tokio::spawn(fixture.catalog.run_external_sync());
    declare(&fixture, EXTERNAL).await;
    fixture
}

async fn declare(fixture: &Fixture, tables: &str) {
    let text = format!("app = 'shop'\n{tables}");
    let app = synod_manifest::parse(&text, "/app.toml".as_ref(), &Default::default()).unwrap();
    assert_eq!(synod_jobs::format::required_format(&app) == 8, tables.contains("external"));
    let (builds, sources, orphan_after_ms, force, on_save) = Default::default();
    let params =
        ApplyParams { app, builds, sources, orphan_after_ms, force, on_save, skip_canary: false };
    Jobs::new(fixture.store.clone()).apply(&params).await.unwrap();
}

/// Returns the copy once the loops are idle. The clock is paused.
async fn copy(fixture: &Fixture) -> Option<ExternalEndpoints> {
    tokio::time::sleep(Duration::from_millis(100)).await;
    let listing = list(&*fixture.store, SYNOD, &[KeyRange::prefix("external/")]).await.unwrap();
    listing.kvs.first().map(|kv| ExternalEndpoints::from_key_value(kv).unwrap().1)
}

#[tokio::test(start_paused = true)]
async fn copy_follows_health_tags_and_the_manifest() {
    let fixture = start().await;
    let apply = async |change| fixture.catalog.apply("n", &change).await.unwrap();
    let set = |status| {
        apply(CatalogChange::UpdateCheck { id: "c".into(), status, output: String::new() })
    };
    let expect = async |ports: &[u16]| {
        let endpoints = copy(&fixture).await.unwrap().endpoints;
        assert_eq!(Vec::from_iter(endpoints.iter().map(|it| it.address.port())), ports);
        let status = Jobs::new(fixture.store.clone()).status("shop").await.unwrap();
        assert_eq!(status.services[0].summary.state == ServiceState::Ready, !ports.is_empty());
        assert!(status.is_settled());
        status.revision
    };
    expect(&[]).await;
    let tagged = CatalogService { port: 1, tags: vec!["v2".into()], ..service("a", "billing") };
    apply(register(tagged, vec![check("c", "a")])).await;
    apply(register(CatalogService { port: 2, ..service("b", "billing") }, vec![])).await;
    let before = expect(&[2]).await;
    set(CheckStatus::Warning).await;
    assert_eq!(expect(&[1, 2]).await, before + 1, "one server writes the change");
    set(CheckStatus::Passing).await;
    assert_eq!(expect(&[1, 2]).await, before + 1, "an equal copy is not written");

    declare(&fixture, &format!("{EXTERNAL}\nexternal.pay.tag = 'v2'")).await;
    expect(&[1]).await;
    set(CheckStatus::Critical).await;
    expect(&[]).await;
    declare(&fixture, "service.pay.run = 'x'").await;
    assert_eq!(copy(&fixture).await, None);
}

#[tokio::test(start_paused = true)]
async fn unusable_addresses_are_explained() {
    let fixture = start().await;
    for (address, port, expected) in [
        ("192.0.2.2", 0, "has no port"),
        ("169.254.1.1", 80, "reserved address 169.254.1.1"),
        ("::ffff:10.212.128.1", 80, "reserved address 10.212.128.1"),
        ("127.0.0.1", 80, "not a Synod node"),
        ("[::]", 80, "not a Synod node"),
    ] {
        let instance = CatalogService { address: address.into(), port, ..service("a", "billing") };
        fixture.catalog.apply("n", &register(instance, vec![])).await.unwrap();
        let problem = copy(&fixture).await.unwrap().problem.unwrap();
        assert!(problem.contains(expected), "{address}: {problem}");
    }
}
