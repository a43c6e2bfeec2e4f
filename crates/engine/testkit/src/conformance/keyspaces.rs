//! Keyspace creation, isolation and quotas.

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Consistency, DeleteRange, Error, KeyRange, KeyspaceId, Op, Put, RangeRequest, Revision, SYNOD,
    Txn, WatchRequest,
};

use super::fixture::{StoreFixture, expect_rejected, request};

/// Returns whether the store can create keyspaces. If not, checks that creation and statistics
/// return `Unsupported`.
async fn supports_keyspaces(fixture: &StoreFixture) -> bool {
    if fixture.store.capabilities().keyspaces {
        return true;
    }
    assert_eq!(fixture.keyspace("synod").await, SYNOD, "the default keyspace is found by name");
    let created = fixture.store.create_keyspace("other", 0).await;
    assert!(matches!(created, Err(Error::Unsupported { .. })), "{created:?}");
    let stats = fixture.store.stats(SYNOD).await;
    assert!(matches!(stats, Err(Error::Unsupported { .. })), "{stats:?}");
    false
}

pub(super) async fn new_keyspace_is_empty_at_revision_one(fixture: StoreFixture) {
    if !supports_keyspaces(&fixture).await {
        return;
    }
    let keyspace = fixture.keyspace("fresh").await;
    let all = fixture.range(RangeRequest::new(keyspace, KeyRange::all())).await;
    assert_eq!((all.revision, all.count), (Revision::new(1), 0));
    assert!(all.kvs.is_empty() && !all.more);
}

pub(super) async fn create_keyspace_is_idempotent(fixture: StoreFixture) {
    if !supports_keyspaces(&fixture).await {
        return;
    }
    let first = fixture.keyspace("first").await;
    assert_eq!(fixture.keyspace("first").await, first);
    assert_ne!(fixture.keyspace("second").await, first);
}

pub(super) async fn stats_report_usage(fixture: StoreFixture) {
    if !supports_keyspaces(&fixture).await {
        return;
    }
    let stats = async || fixture.store.stats(SYNOD).await.expect("the keyspace is there");
    let empty = stats().await;
    fixture.put("key", "1").await;
    let revision = fixture.put("key", "2").await;
    let full = stats().await;
    assert_eq!((empty.keys, full.keys, full.revision), (0, 1, revision));
    assert!(full.live_bytes > empty.live_bytes && full.history_bytes > empty.history_bytes);
    fixture.store.compact(SYNOD, revision).await.expect("the revision is there");
    let compacted = stats().await;
    assert_eq!(compacted.compaction, revision);
    assert!(compacted.history_bytes < full.history_bytes);
}

pub(super) async fn keyspaces_have_independent_revisions(fixture: StoreFixture) {
    if !supports_keyspaces(&fixture).await {
        return;
    }
    let (left, right) = (fixture.keyspace("left").await, fixture.keyspace("right").await);
    let put = |keyspace| Op::Put(Put::new(keyspace, "key", "value"));
    let both = fixture.txn(Txn::new(vec![put(right), put(left)])).await;
    let (low, high) = (left.min(right), left.max(right));
    let changed: Vec<_> = both.changed.iter().map(|(keyspace, _)| *keyspace).collect();
    assert_eq!(changed, [low, high], "the changed keyspaces come in the order of their ids");
    let one = fixture.txn(Txn::new(vec![put(left)])).await;
    assert_eq!(one.changed.len(), 1);
    let read = |keyspace| fixture.range(RangeRequest::new(keyspace, KeyRange::key("key")));
    assert_eq!(read(right).await.kvs[0].version, 1);
    assert_eq!(read(left).await.kvs[0].version, 2);
    assert_eq!(read(left).await.revision, one.changed[0].1);
    assert!(read(right).await.revision < read(left).await.revision);
}

pub(super) async fn rejects_unknown_keyspace(fixture: StoreFixture) {
    let unknown = KeyspaceId::new(4_000_000);
    let expected = KeyspaceError::UnknownKeyspace(unknown);
    let put = Op::Put(Put::new(unknown, "key", "value"));
    assert_eq!(expect_rejected(fixture.store.txn(Txn::new(vec![put])).await), expected);
    let range = RangeRequest::new(unknown, KeyRange::all());
    let range = fixture.store.range(range, Consistency::Linearizable).await;
    assert_eq!(expect_rejected(range), expected);
    let watch = WatchRequest { keyspace: unknown, range: KeyRange::all(), from: None };
    assert_eq!(expect_rejected(fixture.store.watch(watch).await.map(|_| ())), expected);
    let compact = fixture.store.compact(unknown, Revision::new(1)).await;
    assert_eq!(expect_rejected(compact), expected);
}

pub(super) async fn full_keyspace_rejects_puts_but_not_deletes(fixture: StoreFixture) {
    const QUOTA_BYTES: u64 = 64 << 10;
    if !supports_keyspaces(&fixture).await {
        return;
    }
    let keyspace =
        fixture.store.create_keyspace("small", QUOTA_BYTES).await.expect("create keyspace");
    let put = |n: usize| Op::Put(Put::new(keyspace, format!("key-{n}"), vec![b'v'; 4 << 10]));
    let mut accepted_puts = 0;
    let rejected = loop {
        assert!(accepted_puts < 64, "256 KiB do not fit into {QUOTA_BYTES} bytes");
        match fixture.store.txn(Txn::new(vec![put(accepted_puts)])).await {
            Ok(_) => accepted_puts += 1,
            Err(error) => break expect_rejected::<()>(Err(error)),
        }
    };
    assert!(accepted_puts > 0, "an empty keyspace accepts a put");
    let KeyspaceError::QuotaExceeded { keyspace: full, quota, .. } = rejected else {
        panic!("expected QuotaExceeded, got {rejected:?}");
    };
    assert_eq!((full, quota), (keyspace, QUOTA_BYTES));
    let all = RangeRequest::new(keyspace, KeyRange::all());
    assert_eq!(fixture.range(all.clone()).await.count, accepted_puts);
    let delete = Op::Delete(DeleteRange::new(keyspace, KeyRange::all()));
    fixture.write(vec![delete]).await;
    assert_eq!(fixture.range(all).await.count, 0);
    // Another keyspace has its own quota.
    fixture.put("elsewhere", "fits").await;
    assert_eq!(fixture.get("elsewhere").await.map(|kv| kv.version), Some(1));
    let request = request(KeyRange::key("key-0"));
    assert_eq!(fixture.range(request).await.count, 0);
}
