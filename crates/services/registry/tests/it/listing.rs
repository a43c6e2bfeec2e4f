//! Listings and blocking queries.

use std::time::Duration;

use synod_registry::{InstanceHealth, RegistryFilter, RegistryListing};
use synod_store::{Revision, SYNOD, Store};
use tokio::time::Instant;

use crate::{RegistryFixture, ids};

/// Shorter than the TTL of the registrations' lease.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

async fn shop() -> RegistryFixture {
    let fixture = RegistryFixture::new().await;
    for (app, service, instance) in [
        ("shop", "stock", "stock-1-1"),
        ("shop", "stock", "stock-0-1"),
        ("shop", "stock-next", "stock-next-0-1"),
        ("shop-two", "stock", "stock-0-9"),
    ] {
        fixture.register(app, service, instance).await;
    }
    fixture
}

#[tokio::test]
async fn sorts_by_app_service_and_instance() {
    let fixture = shop().await;
    let listing = fixture.registry.list(&RegistryFilter::all()).await.unwrap();
    let expected = ["stock-0-1", "stock-1-1", "stock-next-0-1", "stock-0-9"];
    assert_eq!(ids(&listing.registrations), expected);
}

#[tokio::test]
async fn filter_matches_whole_names() {
    let fixture = shop().await;
    let by_name = RegistryFilter { app: None, service: Some("stock".into()) };
    for (filter, expected) in [
        (RegistryFilter::app("shop"), &["stock-0-1", "stock-1-1", "stock-next-0-1"][..]),
        (RegistryFilter::service("shop", "stock"), &["stock-0-1", "stock-1-1"]),
        (by_name, &["stock-0-1", "stock-1-1", "stock-0-9"]),
        (RegistryFilter::app("sho"), &[]),
        (RegistryFilter::app("shop/stock"), &[]),
    ] {
        let listing = fixture.registry.list(&filter).await.unwrap();
        assert_eq!(ids(&listing.registrations), expected, "{filter:?}");
        assert!(listing.corrupt.is_empty());
    }
}

#[tokio::test]
async fn skips_and_reports_corrupt_values() {
    let fixture = shop().await;
    let other = serde_json::to_string(&crate::registration("shop", "stock", "other")).unwrap();
    for (key, value) in [
        ("registry/shop/stock/broken", "{\"app\":"),
        ("registry/shop/stock/moved", &other),
        ("registry/shop/stray", "{}"),
    ] {
        fixture.write(key, value).await;
    }
    let listing = fixture.registry.list(&RegistryFilter::app("shop")).await.unwrap();
    assert_eq!(ids(&listing.registrations), ["stock-0-1", "stock-1-1", "stock-next-0-1"]);
    let keys: Vec<_> = listing.corrupt.iter().map(|bad| bad.key.as_str()).collect();
    let expected =
        ["registry/shop/stock/broken", "registry/shop/stock/moved", "registry/shop/stray"];
    assert_eq!(keys, expected);
    let moved = listing.corrupt[1].to_string();
    assert!(moved.contains("it is the registration of shop/stock/other"), "{moved}");
    let rewritten = fixture.register("shop", "stock", "broken").await;
    let listing = fixture.registry.list(&RegistryFilter::app("shop")).await.unwrap();
    assert!(ids(&listing.registrations).contains(&"broken") && listing.revision == rewritten);
}

/// Runs `write` while a blocking query of the service waits, and returns the query's result.
async fn query_during<F: Future>(fixture: &RegistryFixture, write: F) -> RegistryListing {
    let filter = RegistryFilter::service("shop", "stock");
    let now = fixture.registry.list(&filter).await.unwrap();
    let query = fixture.registry.changed_since(&filter, now.revision, QUERY_TIMEOUT);
    // The query is polled first and waits before the write begins.
    let (listing, _) = tokio::join!(biased; query, write);
    listing.unwrap()
}

#[tokio::test(start_paused = true)]
async fn blocking_query_wakes_on_each_kind_of_change() {
    let fixture = shop().await;
    let started = Instant::now();

    let listing = query_during(&fixture, fixture.register("shop", "stock", "stock-2-1")).await;
    assert_eq!(ids(&listing.registrations), ["stock-0-1", "stock-1-1", "stock-2-1"]);

    let fail = fixture.registry.set_health("shop", "stock", "stock-0-1", InstanceHealth::Failing);
    let listing = query_during(&fixture, fail).await;
    assert_eq!(listing.registrations[0].health, InstanceHealth::Failing);

    let gone = fixture.registry.deregister("shop", "stock", "stock-0-1");
    let listing = query_during(&fixture, gone).await;
    assert_eq!(ids(&listing.registrations), ["stock-1-1", "stock-2-1"]);

    let listing = query_during(&fixture, async { fixture.store.expire(fixture.lease) }).await;
    assert!(listing.registrations.is_empty());
    assert!(started.elapsed() < QUERY_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn blocking_query_ignores_other_services() {
    let fixture = shop().await;
    let started = Instant::now();
    let listing =
        query_during(&fixture, fixture.register("shop", "stock-next", "stock-next-1-1")).await;
    assert!(started.elapsed() >= QUERY_TIMEOUT, "the query returned after {:?}", started.elapsed());
    assert_eq!(ids(&listing.registrations), ["stock-0-1", "stock-1-1"]);
}

#[tokio::test(start_paused = true)]
async fn blocking_query_returns_past_change_immediately() {
    let fixture = shop().await;
    let started = Instant::now();
    let filter = RegistryFilter::service("shop", "stock");
    let before = fixture.registry.list(&filter).await.unwrap().revision;
    fixture.registry.deregister("shop", "stock", "stock-0-1").await.unwrap();
    fixture.register("shop-two", "stock", "stock-0-10").await;

    let listing = fixture.registry.changed_since(&filter, before, QUERY_TIMEOUT).await.unwrap();
    assert_eq!(ids(&listing.registrations), ["stock-1-1"]);
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn zero_future_and_compacted_revisions_do_not_block() {
    let fixture = shop().await;
    let started = Instant::now();
    let filter = RegistryFilter::service("shop", "stock");
    let newest = fixture.registry.list(&filter).await.unwrap().revision;
    fixture.store.compact(SYNOD, newest).await.unwrap();

    for revision in [Revision::ZERO, Revision::new(newest.get() + 100), Revision::new(2)] {
        let listing =
            fixture.registry.changed_since(&filter, revision, QUERY_TIMEOUT).await.unwrap();
        assert_eq!(listing.revision, newest, "queried with revision {revision}");
        assert_eq!(ids(&listing.registrations), ["stock-0-1", "stock-1-1"]);
    }
    assert_eq!(started.elapsed(), Duration::ZERO);
}
