//! Stable addresses.

use std::sync::Arc;

use synod_registry::{AddressKey, AddressStore, Error, RecordChange, StableAddress};

use crate::RegistryFixture;

fn address(text: &str) -> StableAddress {
    text.parse::<std::net::SocketAddr>().unwrap().into()
}

#[tokio::test]
async fn puts_gets_and_removes_addresses() {
    let fixture = RegistryFixture::new().await;
    let addresses = AddressStore::for_node(Arc::new(fixture.store.clone()), "n1");
    let stock = AddressKey::service("shop", "stock", "http");
    let payments = AddressKey::route("shop", "payments");
    addresses.put(&stock, address("127.0.0.1:4001")).await.unwrap();
    addresses.put(&payments, address("127.0.0.1:4002")).await.unwrap();

    let found = addresses.service("shop", "stock", "http").await.unwrap();
    assert_eq!(found.unwrap().to_string(), "127.0.0.1:4001");
    assert_eq!(addresses.service("shop", "stock", "grpc").await.unwrap(), None);
    let found = addresses.route("shop", "payments").await.unwrap();
    assert_eq!(found, Some(address("127.0.0.1:4002")));
    assert_eq!(addresses.route("shop", "stock").await.unwrap(), None);

    assert!(addresses.remove(&stock).await.unwrap().is_some());
    assert!(addresses.remove(&stock).await.unwrap().is_none());
    assert_eq!(addresses.get(&stock).await.unwrap(), None);
}

#[tokio::test]
async fn addresses_are_listed_and_watched_by_app() {
    let fixture = RegistryFixture::new().await;
    let addresses = AddressStore::for_node(Arc::new(fixture.store.clone()), "n1");
    let shop_key = AddressKey::service("shop", "stock", "http");
    let other_app_key = AddressKey::service("shop-two", "stock", "http");
    addresses.put(&shop_key, address("127.0.0.1:1")).await.unwrap();
    addresses.put(&other_app_key, address("127.0.0.1:2")).await.unwrap();
    assert_eq!(addresses.list(None).await.unwrap().len(), 2);
    let listed = addresses.list(Some("shop")).await.unwrap();
    assert!(listed.into_keys().eq([shop_key.clone()]));

    let mut watcher = addresses.watch(Some("shop")).await.unwrap();
    addresses.put(&other_app_key, address("127.0.0.1:3")).await.unwrap();
    addresses.put(&shop_key, address("[::1]:4")).await.unwrap();
    let changes = watcher.next().await.changes;
    let [RecordChange::Put(key, addr)] = &changes[..] else {
        panic!("expected one change, got {changes:?}")
    };
    assert_eq!((key, addr.to_string().as_str()), (&shop_key, "[::1]:4"));
}

#[tokio::test]
async fn rejects_corrupt_address_and_invalid_name() {
    let fixture = RegistryFixture::new().await;
    let addresses = AddressStore::for_node(Arc::new(fixture.store.clone()), "n1");
    fixture.write("node-addresses/n1/shop/route/web", r#"{"host":"nowhere","port":1}"#).await;
    let error = addresses.route("shop", "web").await.unwrap_err();
    assert!(error.to_string().contains("`node-addresses/n1/shop/route/web`"), "{error}");
    assert!(addresses.list(None).await.unwrap().is_empty());

    let bad = addresses.put(&AddressKey::route("shop", "a/b"), address("127.0.0.1:1")).await;
    assert!(matches!(bad, Err(Error::InvalidName { what: "route", .. })));
}

#[tokio::test]
async fn nodes_have_their_own_addresses() {
    let fixture = RegistryFixture::new().await;
    let store: Arc<dyn synod_store::Store> = Arc::new(fixture.store.clone());
    let [first, second] = ["n1", "n2"].map(|node| AddressStore::for_node(store.clone(), node));
    let shared = AddressStore::legacy_shared(store);
    let web = AddressKey::route("shop", "web");
    let all = [(&first, "127.0.0.1:1"), (&second, "127.0.0.1:2"), (&shared, "127.0.0.1:3")];
    for (addresses, addr) in all {
        addresses.put(&web, address(addr)).await.unwrap();
    }
    for (addresses, addr) in all {
        assert_eq!(addresses.get(&web).await.unwrap(), Some(address(addr)));
        assert_eq!(addresses.list(None).await.unwrap().len(), 1);
    }
    assert_eq!(first.parse_key("node-addresses/n1/shop/route/web"), Some(web.clone()));
    assert_eq!(first.parse_key("node-addresses/n2/shop/route/web"), None);
    assert_eq!(shared.parse_key("addresses/shop/route/web"), Some(web));
}
