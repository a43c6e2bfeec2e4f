//! Writing registrations.

use synod_registry::{Error, InstanceHealth, RegistryFilter};
use synod_store::{Consistency, KeyRange, RangeRequest, SYNOD, Store};

use crate::{RegistryFixture, registration};

#[tokio::test]
async fn registration_round_trips() {
    let fixture = RegistryFixture::new().await;
    let revision = fixture.register("shop", "stock", "stock-0-1").await;
    let listing = fixture.registry.list(&RegistryFilter::all()).await.unwrap();
    assert_eq!(listing.registrations, [registration("shop", "stock", "stock-0-1")]);
    assert_eq!(listing.revision, revision);
    let port = listing.registrations[0].socket_addr("http");
    assert_eq!(port, Some("127.0.0.1:8123".parse().unwrap()));
    assert_eq!(listing.registrations[0].socket_addr("grpc"), None);
}

#[tokio::test]
async fn stored_json_is_stable() {
    let fixture = RegistryFixture::new().await;
    fixture.register("shop", "stock", "stock-0-1").await;
    let all = RangeRequest::new(SYNOD, KeyRange::all());
    let found = fixture.store.range(all, Consistency::default()).await.unwrap();
    assert_eq!(found.kvs[0].key.to_text_lossy(), "registry/shop/stock/stock-0-1");
    let expected = concat!(
        r#"{"app":"shop","service":"stock","instance":"stock-0-1","node":"laptop","version":"1","#,
        r#""address":"127.0.0.1","ports":{"http":{"number":8123,"protocol":"http"}},"#,
        r#""health":"passing","since_ms":1}"#,
    );
    assert_eq!(found.kvs[0].value.to_text_lossy(), expected);
    assert_eq!(found.kvs[0].lease, Some(fixture.lease));
}

#[tokio::test]
async fn set_health_keeps_lease() {
    let fixture = RegistryFixture::new().await;
    fixture.register("shop", "stock", "stock-0-1").await;
    fixture
        .registry
        .set_health("shop", "stock", "stock-0-1", InstanceHealth::Failing)
        .await
        .unwrap();
    assert!(fixture.store.expire(fixture.lease));
    let listing = fixture.registry.list(&RegistryFilter::all()).await.unwrap();
    assert!(listing.registrations.is_empty());
}

#[tokio::test]
async fn rejects_expired_lease() {
    let fixture = RegistryFixture::new().await;
    fixture.store.expire(fixture.lease);
    let refused =
        fixture.registry.register(fixture.lease, &registration("shop", "stock", "a")).await;
    assert!(matches!(refused, Err(Error::Store(_))), "{refused:?}");
}

#[tokio::test]
async fn setting_health_changes_nothing_else() {
    let fixture = RegistryFixture::new().await;
    let registered = fixture.register("shop", "stock", "a").await;
    let set = |health| fixture.registry.set_health("shop", "stock", "a", health);
    let drained = set(InstanceHealth::Draining).await.unwrap();
    assert!(drained > registered);
    assert_eq!(set(InstanceHealth::Draining).await.unwrap(), drained, "no write without a change");

    let listing = fixture.registry.list(&RegistryFilter::all()).await.unwrap();
    let mut expected = registration("shop", "stock", "a");
    expected.health = InstanceHealth::Draining;
    assert_eq!(listing.registrations, [expected]);
    assert_eq!(listing.revision, drained);
}

#[tokio::test]
async fn set_health_does_not_create_registration() {
    let fixture = RegistryFixture::new().await;
    let set = fixture.registry.set_health("shop", "stock", "a", InstanceHealth::Passing).await;
    let error = set.unwrap_err();
    assert!(matches!(error, Error::NotRegistered(_)), "{error:?}");
    assert_eq!(error.to_string(), "instance shop/stock/a is not registered; register it again");
}

#[tokio::test]
async fn set_health_names_corrupt_key() {
    let fixture = RegistryFixture::new().await;
    fixture.write("registry/shop/stock/a", "{").await;
    let set = fixture.registry.set_health("shop", "stock", "a", InstanceHealth::Passing).await;
    let text = set.unwrap_err().to_string();
    assert!(text.contains("`registry/shop/stock/a`"), "{text}");
}

#[tokio::test]
async fn concurrent_health_updates_succeed() {
    let fixture = RegistryFixture::new().await;
    let first = fixture.register("shop", "stock", "a").await;
    let set = |health| fixture.registry.set_health("shop", "stock", "a", health);
    let (one, two, three) = tokio::join!(
        set(InstanceHealth::Draining),
        set(InstanceHealth::Failing),
        set(InstanceHealth::Draining)
    );
    assert!(
        [one, two, three]
            .iter()
            .all(|result| result.as_ref().is_ok_and(|revision| *revision > first))
    );
}

#[tokio::test]
async fn deregister_returns_none_if_absent() {
    let fixture = RegistryFixture::new().await;
    let registered = fixture.register("shop", "stock", "a").await;
    let gone = fixture.registry.deregister("shop", "stock", "a").await.unwrap();
    assert!(gone.is_some_and(|revision| revision > registered));
    assert_eq!(fixture.registry.deregister("shop", "stock", "a").await.unwrap(), None);
}

#[tokio::test]
async fn rejects_invalid_names() {
    let fixture = RegistryFixture::new().await;
    for bad in ["", "a/b", "A", "a b", "ä"] {
        for entry in
            [registration(bad, "s", "i"), registration("a", bad, "i"), registration("a", "s", bad)]
        {
            let refused = fixture.registry.register(fixture.lease, &entry).await;
            assert!(matches!(refused, Err(Error::InvalidName { .. })), "{entry:?}");
        }
    }
}
