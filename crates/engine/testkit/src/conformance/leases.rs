//! Granting, renewing, revoking and expiring leases, and the effects on their keys.

use std::time::Duration;

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    AttachedKey, EventKind, KeyRange, LeaseAttachment, LeaseChange, LeaseId, LeaseStatus, OnExpiry,
    Op, Put, SYNOD,
};

use super::fixture::{StoreFixture, expect_rejected, format_event};

const LONG_TTL: Duration = Duration::from_secs(600);
/// The minimum TTL, for cases that wait for expiry.
const SHORT_TTL: Duration = Duration::from_secs(1);

async fn grant(fixture: &StoreFixture, id: u64, ttl: Duration) -> LeaseId {
    let id = LeaseId::new(id);
    let status = fixture.store.lease_grant(Some(id), ttl).await.expect("the id is free");
    // An implementation may raise the TTL to its own minimum.
    assert!(status.id == id && status.ttl >= ttl, "{status:?}");
    id
}

/// Returns `Detach` if the store supports it, and otherwise `Delete`.
fn detach_if_supported(fixture: &StoreFixture) -> OnExpiry {
    let is_supported = fixture.store.capabilities().detaching_leases;
    if is_supported { OnExpiry::Detach } else { OnExpiry::Delete }
}

fn put(key: &str, lease: LeaseId, on_expiry: OnExpiry) -> Op {
    let lease = LeaseChange::Set(LeaseAttachment { lease, on_expiry });
    Op::Put(Put { lease, ..Put::new(SYNOD, key, "value") })
}

#[track_caller]
fn assert_fresh(status: LeaseStatus) {
    assert!(status.remaining <= status.ttl, "{status:?}");
    assert!(status.remaining > status.ttl - Duration::from_secs(60), "{status:?}");
}

pub(super) async fn grants_chosen_and_generated_ids(fixture: StoreFixture) {
    let chosen = grant(&fixture, 7, LONG_TTL).await;
    let one = fixture.store.lease_grant(None, LONG_TTL).await.expect("granted");
    let other = fixture.store.lease_grant(None, LONG_TTL).await.expect("granted");
    assert!(one.id != other.id && one.id != chosen && other.id != chosen);
    assert!(one.id != LeaseId::new(0), "zero is never a lease");
    for id in [chosen, one.id, other.id] {
        let status = fixture.store.lease_status(id).await.expect("was granted");
        assert_eq!((status.id, status.ttl), (id, LONG_TTL));
        assert_fresh(status);
    }
}

pub(super) async fn rejects_duplicate_or_missing_lease(fixture: StoreFixture) {
    let taken = grant(&fixture, 7, LONG_TTL).await;
    let again = fixture.store.lease_grant(Some(taken), LONG_TTL).await;
    assert_eq!(expect_rejected(again), KeyspaceError::LeaseExists(taken));
    let missing = LeaseId::new(8);
    let expected = KeyspaceError::LeaseNotFound(missing);
    assert_eq!(expect_rejected(fixture.store.lease_keep_alive(missing).await), expected);
    assert_eq!(expect_rejected(fixture.store.lease_revoke(missing).await), expected);
    assert_eq!(expect_rejected(fixture.store.lease_status(missing).await), expected);
    fixture.store.lease_revoke(taken).await.expect("was granted");
    assert_eq!(grant(&fixture, 7, LONG_TTL).await, taken, "a revoked id is free again");
}

pub(super) async fn rejects_ttl_out_of_range(fixture: StoreFixture) {
    let second = Duration::from_secs(1);
    for ttl in
        [Duration::ZERO, second - Duration::from_nanos(1), second * 9_000_000 * 1000 + second]
    {
        let rejected = fixture.store.lease_grant(None, ttl).await;
        assert_eq!(expect_rejected(rejected), KeyspaceError::LeaseTtlOutOfRange, "{ttl:?}");
    }
}

pub(super) async fn keep_alive_resets_ttl(fixture: StoreFixture) {
    let id = grant(&fixture, 7, LONG_TTL).await;
    let before = fixture.store.lease_status(id).await.expect("was granted");
    let renewed = fixture.store.lease_keep_alive(id).await.expect("was granted");
    assert_eq!((renewed.id, renewed.ttl), (id, LONG_TTL));
    assert!(renewed.remaining >= before.remaining, "{before:?} then {renewed:?}");
    assert_fresh(renewed);
}

pub(super) async fn revoke_changes_keys_at_one_revision(fixture: StoreFixture) {
    let lease = grant(&fixture, 7, LONG_TTL).await;
    let detaching = detach_if_supported(&fixture);
    let ops = vec![
        put("delete/1", lease, OnExpiry::Delete),
        put("delete/2", lease, OnExpiry::Delete),
        put("detach", lease, detaching),
    ];
    fixture.write(ops).await;
    fixture.put("bystander", "value").await;
    assert_eq!(fixture.get("detach").await.expect("was put").lease, Some(lease));
    let mut events = fixture.watch(KeyRange::all(), None).await;
    fixture.store.lease_revoke(lease).await.expect("was granted");
    let revision = fixture.revision().await;
    let mut seen = events.take(3).await;
    seen.sort();
    let detached = if detaching == OnExpiry::Detach { "detach=value" } else { "detach deleted" };
    let expected = ["delete/1 deleted", "delete/2 deleted", detached];
    assert_eq!(seen, expected.map(|event| format!("{revision} {event}")));
    if detaching == OnExpiry::Detach {
        let kept = fixture.get("detach").await.expect("detached keys stay");
        assert_eq!((kept.lease, kept.mod_revision, kept.version), (None, revision, 2));
    }
    assert_eq!(fixture.get("delete/1").await, None);
    assert_eq!(fixture.get("bystander").await.map(|kv| kv.version), Some(1));
}

pub(super) async fn lists_leases_and_keys(fixture: StoreFixture) {
    let [first, second] = [grant(&fixture, 7, LONG_TTL).await, grant(&fixture, 8, LONG_TTL).await];
    fixture.write(vec![put("b", first, OnExpiry::Delete)]).await;
    let detaching = detach_if_supported(&fixture);
    fixture.write(vec![put("a", first, detaching)]).await;
    fixture.write(vec![put("c", second, OnExpiry::Delete)]).await;
    assert_eq!(fixture.store.leases().await.expect("can be listed"), [first, second]);
    let attached =
        |key: &str, on_expiry| AttachedKey { keyspace: SYNOD, key: key.into(), on_expiry };
    let expected = [attached("a", detaching), attached("b", OnExpiry::Delete)];
    assert_eq!(fixture.store.lease_keys(first).await.expect("was granted"), expected);
    fixture.store.lease_revoke(first).await.expect("was granted");
    assert_eq!(fixture.store.leases().await.expect("can be listed"), [second]);
    let gone = fixture.store.lease_keys(first).await;
    assert_eq!(expect_rejected(gone), KeyspaceError::LeaseNotFound(first));
}

pub(super) async fn put_without_lease_detaches_key(fixture: StoreFixture) {
    let (old, new) = (grant(&fixture, 7, LONG_TTL).await, grant(&fixture, 8, LONG_TTL).await);
    for key in ["cleared", "moved", "deleted"] {
        fixture.write(vec![put(key, old, OnExpiry::Delete)]).await;
    }
    fixture.put("cleared", "value").await;
    fixture.write(vec![put("moved", new, OnExpiry::Delete)]).await;
    fixture.delete("deleted").await;
    fixture.put("deleted", "made again").await;
    fixture.store.lease_revoke(old).await.expect("was granted");
    for key in ["cleared", "moved", "deleted"] {
        assert!(fixture.get(key).await.is_some(), "{key} is no longer attached to the lease");
    }
    fixture.store.lease_revoke(new).await.expect("was granted");
    assert_eq!(fixture.get("moved").await, None);
}

pub(super) async fn expiry_deletes_or_detaches_keys(fixture: StoreFixture) {
    let lease = grant(&fixture, 7, SHORT_TTL).await;
    let detaching = detach_if_supported(&fixture);
    let ops = vec![put("deleted", lease, OnExpiry::Delete), put("detached", lease, detaching)];
    fixture.write(ops).await;
    let mut events = fixture.watch(KeyRange::all(), None).await;
    let mut seen = [events.next().await, events.next().await];
    seen.sort_by_key(|event| event.kind() == EventKind::Put);
    let [deleted, detached] = seen;
    assert_eq!(deleted.kind(), EventKind::Delete, "{}", format_event(&deleted));
    assert_eq!((detached.kv.lease, detached.kv.mod_revision), (None, deleted.kv.mod_revision));
    let expected_value = Some("value").filter(|_| detaching == OnExpiry::Detach);
    assert_eq!(fixture.value("detached").await.as_deref(), expected_value);
    let gone = fixture.store.lease_status(lease).await;
    assert_eq!(expect_rejected(gone), KeyspaceError::LeaseNotFound(lease));
    let late = fixture.store.lease_keep_alive(lease).await;
    assert_eq!(
        expect_rejected(late),
        KeyspaceError::LeaseNotFound(lease),
        "a renewal does not revive"
    );
}

pub(super) async fn keep_alive_prevents_expiry(fixture: StoreFixture) {
    // The renewed lease has a longer TTL, so that it survives between renewals on a slow machine.
    // Without renewals, it would still expire before the third round ends.
    let renewed_lease = grant(&fixture, 7, SHORT_TTL * 2).await;
    fixture.write(vec![put("kept", renewed_lease, OnExpiry::Delete)]).await;
    let mut events = fixture.watch(KeyRange::all(), None).await;
    for round in 0..3 {
        let expiring_lease = grant(&fixture, 10 + round, SHORT_TTL).await;
        let key = format!("lost-{round}");
        let revision = fixture.write(vec![put(&key, expiring_lease, OnExpiry::Delete)]).await;
        assert_eq!(events.take(1).await, [format!("{revision} {key}=value")]);
        let expired = events.next();
        tokio::pin!(expired);
        let event = loop {
            tokio::select! {
                event = &mut expired => break event,
                () = tokio::time::sleep(SHORT_TTL / 10) => {
                    fixture.store.lease_keep_alive(renewed_lease).await.expect("is kept alive");
                }
            }
        };
        assert_eq!(format_event(&event), format!("{} {key} deleted", event.kv.mod_revision));
    }
    assert!(fixture.get("kept").await.is_some());
}
