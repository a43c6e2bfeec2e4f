//! Compatibility with the registrations and addresses in `testdata/released`.

use std::fs;
use std::path::Path;

use synod_registry::{Registration, RegistryFilter, StableAddress, VersionedRecord};

use crate::RegistryFixture;

fn check<R: VersionedRecord>(key: &str, value: &str) {
    let parsed = R::parse_key(key).unwrap();
    let read = R::decode(&parsed, value.as_bytes()).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), value);
}

#[tokio::test]
async fn released_values_round_trip() {
    let fixture = RegistryFixture::new().await;
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released/store.txt");
    let mut seen = [0; 2];
    for line in fs::read_to_string(path).unwrap().lines() {
        let (key, value) = line.split_once(' ').unwrap();
        if key.starts_with("registry/") {
            check::<Registration>(key, value);
            fixture.write(key, value).await;
            seen[0] += 1;
        } else if key.starts_with("addresses/") {
            check::<StableAddress>(key, value);
            seen[1] += 1;
        }
    }
    assert!(seen[0] > 5 && seen[1] == 6, "{seen:?}");
    let listing = fixture.registry.list(&RegistryFilter::service("shop", "stock")).await.unwrap();
    assert!(listing.registrations.iter().all(|registration| registration.ports.len() == 3));
    assert_eq!(listing.corrupt.len(), 0);
}
