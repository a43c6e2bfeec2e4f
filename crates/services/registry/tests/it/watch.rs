//! Watches over registrations.

use proptest::prelude::*;
use synod_registry::{
    InstanceHealth, RecordChange, RecordChanges, RecordWatcher, Registration, RegistryFilter,
};
use synod_store::{Revision, SYNOD, Store};

use crate::{RegistryFixture, ids, registration};

/// Formats changes as `+instance` and `-instance`.
fn summarize(changes: &RecordChanges<Registration>) -> Vec<String> {
    let describe = |change: &RecordChange<Registration>| match change {
        RecordChange::Put(key, entry) => {
            assert_eq!(*key, entry.key());
            format!("+{}", key.instance)
        }
        RecordChange::Remove(key) => format!("-{}", key.instance),
    };
    changes.changes.iter().map(describe).collect()
}

#[tokio::test]
async fn lists_then_reports_every_change() {
    let fixture = RegistryFixture::new().await;
    fixture.register("shop", "stock", "a").await;
    let mut watcher = fixture.registry.watch(&RegistryFilter::app("shop")).await.unwrap();
    assert_eq!(ids(watcher.entries().values()), ["a"]);

    let added = fixture.register("shop", "stock", "b").await;
    let changes = watcher.next().await;
    assert_eq!((summarize(&changes), changes.revision), (vec!["+b".into()], added));

    fixture.register("other", "stock", "x").await;
    let drained =
        fixture.registry.set_health("shop", "stock", "a", InstanceHealth::Draining).await.unwrap();
    let changes = watcher.next().await;
    assert_eq!((summarize(&changes), changes.revision), (vec!["+a".into()], drained));
    assert_eq!(
        watcher.entries()[&registration("shop", "stock", "a").key()].health,
        InstanceHealth::Draining
    );

    fixture.store.expire(fixture.lease);
    let changes = watcher.next().await;
    assert_eq!(summarize(&changes), ["-a", "-b"]);
    assert!(watcher.entries().is_empty());
}

#[tokio::test]
async fn reports_difference_after_compaction() {
    let fixture = RegistryFixture::new().await;
    fixture.register("shop", "stock", "a").await;
    fixture.register("shop", "stock", "b").await;
    let mut watcher = fixture.registry.watch(&RegistryFilter::all()).await.unwrap();

    // Nothing here yields to the store's watch task, so these changes are compacted before they are
    // delivered.
    fixture.registry.deregister("shop", "stock", "a").await.unwrap();
    fixture.register("shop", "stock", "c").await;
    let newest = fixture.register("shop", "stock", "c").await;
    fixture.store.compact(SYNOD, newest).await.unwrap();

    let changes = watcher.next().await;
    assert_eq!(summarize(&changes), ["-a", "+c"], "one change for c: it was listed, not watched");
    assert_eq!(changes.revision, newest);
    assert_eq!(ids(watcher.entries().values()), ["b", "c"]);

    fixture.registry.deregister("shop", "stock", "b").await.unwrap();
    assert_eq!(summarize(&watcher.next().await), ["-b"], "the watch has resumed");
}

#[tokio::test]
async fn advances_revision_when_compacted_changes_cancel_out() {
    let fixture = RegistryFixture::new().await;
    let mut watcher = fixture.registry.watch(&RegistryFilter::all()).await.unwrap();
    fixture.register("shop", "stock", "a").await;
    let newest = fixture.registry.deregister("shop", "stock", "a").await.unwrap().unwrap();
    fixture.store.compact(SYNOD, newest).await.unwrap();
    let changes = watcher.next().await;
    assert!(changes.changes.is_empty());
    assert_eq!(changes.revision, newest);
}

#[tokio::test]
async fn corrupt_value_is_removed_and_reported() {
    let fixture = RegistryFixture::new().await;
    fixture.register("shop", "stock", "a").await;
    let mut watcher = fixture.registry.watch(&RegistryFilter::app("shop")).await.unwrap();
    fixture.write("registry/shop/stock/a", "nonsense").await;
    assert_eq!(summarize(&watcher.next().await), ["-a"]);
    let keys: Vec<_> = watcher.corrupt().map(|bad| bad.key.as_str()).collect();
    assert_eq!(keys, ["registry/shop/stock/a"]);

    fixture.register("shop", "stock", "a").await;
    assert_eq!(summarize(&watcher.next().await), ["+a"]);
    assert_eq!(watcher.corrupt().count(), 0);
}

/// An operation of the property test.
#[derive(Clone, Copy, Debug)]
enum WatchOp {
    CatchUp,
    Compact,
    Corrupt(u8),
    Deregister(u8),
    Expire,
    Fail(u8),
    Register(u8),
}

fn any_op() -> impl Strategy<Value = WatchOp> {
    let instance = 0..4_u8;
    prop_oneof![
        3 => Just(WatchOp::CatchUp),
        1 => Just(WatchOp::Compact),
        1 => instance.clone().prop_map(WatchOp::Corrupt),
        2 => instance.clone().prop_map(WatchOp::Deregister),
        1 => Just(WatchOp::Expire),
        2 => instance.clone().prop_map(WatchOp::Fail),
        4 => instance.prop_map(WatchOp::Register),
    ]
}

/// Advances a watcher to revision `to`, and compares it with a fresh listing.
async fn catch_up(
    fixture: &RegistryFixture,
    filter: &RegistryFilter,
    watcher: &mut RecordWatcher<Registration>,
    to: Revision,
) {
    while watcher.revision() < to {
        let before = watcher.entries().clone();
        let changes = watcher.next().await;
        let mut replayed = before;
        for change in changes.changes {
            match change {
                RecordChange::Put(key, entry) => drop(replayed.insert(key, entry)),
                RecordChange::Remove(key) => {
                    assert!(replayed.remove(&key).is_some(), "{key} was removed but never added");
                }
            }
        }
        assert_eq!(replayed, *watcher.entries(), "replaying the changes yields the entries");
    }
    let listing = fixture.registry.list(filter).await.unwrap();
    assert!(watcher.entries().values().eq(&listing.registrations));
    assert!(watcher.corrupt().eq(&listing.corrupt));
}

async fn run_steps(steps: Vec<WatchOp>) {
    let mut fixture = RegistryFixture::new().await;
    let filter = RegistryFilter::app("shop");
    let mut watcher = fixture.registry.watch(&filter).await.unwrap();
    let mut newest = watcher.revision();
    for step in steps {
        let changed = match step {
            WatchOp::CatchUp => {
                catch_up(&fixture, &filter, &mut watcher, newest).await;
                None
            }
            WatchOp::Compact => {
                // Fails harmlessly if the revision is already compacted.
                let _ = fixture.store.compact(SYNOD, newest).await;
                None
            }
            WatchOp::Corrupt(i) => Some(fixture.write(&format!("registry/shop/s/i{i}"), "?").await),
            WatchOp::Deregister(i) => {
                fixture.registry.deregister("shop", "s", &format!("i{i}")).await.unwrap()
            }
            WatchOp::Expire => {
                fixture.store.expire(fixture.lease);
                let ttl = std::time::Duration::from_secs(10);
                fixture.lease = fixture.store.lease_grant(None, ttl).await.unwrap().id;
                // The lease may have had no keys, so query the current revision.
                let listing = fixture.registry.list(&filter).await.unwrap();
                Some(listing.revision)
            }
            WatchOp::Fail(i) => {
                let instance = format!("i{i}");
                fixture
                    .registry
                    .set_health("shop", "s", &instance, InstanceHealth::Failing)
                    .await
                    .ok()
            }
            WatchOp::Register(i) => Some(fixture.register("shop", "s", &format!("i{i}")).await),
        };
        newest = newest.max(changed.unwrap_or_default());
    }
    catch_up(&fixture, &filter, &mut watcher, newest).await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..Default::default() })]

    #[test]
    fn watcher_matches_fresh_listing(steps in prop::collection::vec(any_op(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run_steps(steps));
    }
}
