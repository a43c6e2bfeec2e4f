//! The lease of a node, on a paused clock.

use std::sync::Arc;
use std::time::Duration;

use synod_registry::{NODE_LEASE_TTL, NodeLease, RecordChange, RegistryFilter};
use synod_store::Store;

use crate::{RegistryFixture, registration};

async fn grant(fixture: &RegistryFixture) -> Arc<NodeLease> {
    let lease = NodeLease::grant(Arc::new(fixture.store.clone()), NODE_LEASE_TTL).await;
    Arc::new(lease.unwrap())
}

fn keep_alive(lease: &Arc<NodeLease>) -> tokio::task::JoinHandle<()> {
    let lease = Arc::clone(lease);
    tokio::spawn(async move { lease.keep_alive().await })
}

#[tokio::test(start_paused = true)]
async fn renewed_lease_outlives_ttl() {
    let fixture = RegistryFixture::new().await;
    let lease = grant(&fixture).await;
    let _renewal = keep_alive(&lease);
    let first = lease.id();
    tokio::time::sleep(NODE_LEASE_TTL * 20).await;
    assert_eq!(lease.id(), first);
    let status = fixture.store.lease_status(first).await.unwrap();
    assert!(status.remaining > NODE_LEASE_TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn replaces_lost_lease_and_notifies_subscribers() {
    let fixture = RegistryFixture::new().await;
    let lease = grant(&fixture).await;
    let _renewal = keep_alive(&lease);
    let mut changes = lease.subscribe();
    let lost = lease.id();
    fixture.registry.register(lost, &registration("shop", "stock", "a")).await.unwrap();
    assert!(fixture.store.expire(lost));

    changes.changed().await.unwrap();
    let replaced = *changes.borrow_and_update();
    assert_ne!(replaced, lost);
    assert_eq!(replaced, lease.id());
    assert!(fixture.registry.list(&RegistryFilter::all()).await.unwrap().registrations.is_empty());
    fixture.registry.register(replaced, &registration("shop", "stock", "a")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn registrations_expire_without_renewal() {
    let fixture = RegistryFixture::new().await;
    let lease = grant(&fixture).await;
    let renewal = keep_alive(&lease);
    fixture.registry.register(lease.id(), &registration("shop", "stock", "a")).await.unwrap();
    let mut watcher = fixture.registry.watch(&RegistryFilter::all()).await.unwrap();
    renewal.abort();
    let changes = watcher.next().await.changes;
    assert!(
        matches!(&changes[..], [RecordChange::Remove(key)] if key.instance == "a"),
        "{changes:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn revoke_is_immediate_and_idempotent() {
    let fixture = RegistryFixture::new().await;
    let lease = grant(&fixture).await;
    lease.revoke().await.unwrap();
    assert!(fixture.store.lease_status(lease.id()).await.is_err());
    lease.revoke().await.unwrap();
}

#[tokio::test]
async fn rejects_ttl_below_one_second() {
    let fixture = RegistryFixture::new().await;
    let granted = NodeLease::grant(Arc::new(fixture.store), Duration::from_millis(10)).await;
    assert!(granted.is_err());
}
