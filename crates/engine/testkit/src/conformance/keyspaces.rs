//! Keyspaces: made once, apart from each other, within their quota.

use synod_keyspace::Error as Refusal;
use synod_store::{
    Consistency, DeleteRange, Error, KeyRange, KeyspaceId, Op, Put, RangeRequest, Revision, SYNOD,
    Txn, WatchRequest,
};

use super::subject::{Subject, refusal, request};

/// Whether keyspaces can be made. Where not, that is refused, and so is what comes with them.
async fn can_be_made(subject: &Subject) -> bool {
    if subject.store.capabilities().keyspaces {
        return true;
    }
    assert_eq!(subject.keyspace("synod").await, SYNOD, "the one there is has its name");
    let made = subject.store.create_keyspace("other", 0).await;
    assert!(matches!(made, Err(Error::Unsupported { .. })), "{made:?}");
    let stats = subject.store.stats(SYNOD).await;
    assert!(matches!(stats, Err(Error::Unsupported { .. })), "{stats:?}");
    false
}

pub(super) async fn a_new_keyspace_is_at_revision_one_and_empty(subject: Subject) {
    if !can_be_made(&subject).await {
        return;
    }
    let keyspace = subject.keyspace("fresh").await;
    let all = subject.range(RangeRequest::new(keyspace, KeyRange::all())).await;
    assert_eq!((all.revision, all.count), (Revision::new(1), 0));
    assert!(all.kvs.is_empty() && !all.more);
}

pub(super) async fn a_name_is_one_keyspace(subject: Subject) {
    if !can_be_made(&subject).await {
        return;
    }
    let first = subject.keyspace("first").await;
    assert_eq!(subject.keyspace("first").await, first);
    assert_ne!(subject.keyspace("second").await, first);
}

pub(super) async fn a_keyspace_tells_how_full_it_is(subject: Subject) {
    if !can_be_made(&subject).await {
        return;
    }
    let stats = async || subject.store.stats(SYNOD).await.expect("the keyspace is there");
    let empty = stats().await;
    subject.put("key", "1").await;
    let revision = subject.put("key", "2").await;
    let full = stats().await;
    assert_eq!((empty.keys, full.keys, full.revision), (0, 1, revision));
    assert!(full.live_bytes > empty.live_bytes && full.history_bytes > empty.history_bytes);
    subject.store.compact(SYNOD, revision).await.expect("the revision is there");
    let compacted = stats().await;
    assert_eq!(compacted.compaction, revision);
    assert!(compacted.history_bytes < full.history_bytes);
}

pub(super) async fn keyspaces_advance_apart(subject: Subject) {
    if !can_be_made(&subject).await {
        return;
    }
    let (left, right) = (subject.keyspace("left").await, subject.keyspace("right").await);
    let put = |keyspace| Op::Put(Put::new(keyspace, "key", "value"));
    let both = subject.txn(Txn::new(vec![put(right), put(left)])).await;
    let (low, high) = (left.min(right), left.max(right));
    let changed: Vec<_> = both.changed.iter().map(|(keyspace, _)| *keyspace).collect();
    assert_eq!(changed, [low, high], "the changed keyspaces come in the order of their ids");
    let one = subject.txn(Txn::new(vec![put(left)])).await;
    assert_eq!(one.changed.len(), 1);
    let at = |keyspace| subject.range(RangeRequest::new(keyspace, KeyRange::key("key")));
    assert_eq!(at(right).await.kvs[0].version, 1);
    assert_eq!(at(left).await.kvs[0].version, 2);
    assert_eq!(at(left).await.revision, one.changed[0].1);
    assert!(at(right).await.revision < at(left).await.revision);
}

pub(super) async fn an_unknown_keyspace_is_refused(subject: Subject) {
    let unknown = KeyspaceId::new(4_000_000);
    let expected = Refusal::UnknownKeyspace(unknown);
    let put = Op::Put(Put::new(unknown, "key", "value"));
    assert_eq!(refusal(subject.store.txn(Txn::new(vec![put])).await), expected);
    let range = RangeRequest::new(unknown, KeyRange::all());
    let range = subject.store.range(range, Consistency::Linearizable).await;
    assert_eq!(refusal(range), expected);
    let watch = WatchRequest { keyspace: unknown, range: KeyRange::all(), from: None };
    assert_eq!(refusal(subject.store.watch(watch).await.map(|_| ())), expected);
    let compact = subject.store.compact(unknown, Revision::new(1)).await;
    assert_eq!(refusal(compact), expected);
}

pub(super) async fn a_full_keyspace_refuses_puts_and_takes_deletes(subject: Subject) {
    const QUOTA_BYTES: u64 = 64 << 10;
    if !can_be_made(&subject).await {
        return;
    }
    let keyspace = subject.store.create_keyspace("small", QUOTA_BYTES).await.expect("made");
    let put = |n: usize| Op::Put(Put::new(keyspace, format!("key-{n}"), vec![b'v'; 4 << 10]));
    let mut fitted = 0;
    let refused = loop {
        assert!(fitted < 64, "256 KiB do not fit into {QUOTA_BYTES} bytes");
        match subject.store.txn(Txn::new(vec![put(fitted)])).await {
            Ok(_) => fitted += 1,
            Err(error) => break refusal::<()>(Err(error)),
        }
    };
    assert!(fitted > 0, "an empty keyspace has room");
    let Refusal::QuotaExceeded { keyspace: full, quota, .. } = refused else {
        panic!("expected QuotaExceeded, got {refused:?}");
    };
    assert_eq!((full, quota), (keyspace, QUOTA_BYTES));
    let all = RangeRequest::new(keyspace, KeyRange::all());
    assert_eq!(subject.range(all.clone()).await.count, fitted);
    let delete = Op::Delete(DeleteRange::new(keyspace, KeyRange::all()));
    subject.write(vec![delete]).await;
    assert_eq!(subject.range(all).await.count, 0);
    // Another keyspace has its own quota.
    subject.put("elsewhere", "fits").await;
    assert_eq!(subject.get("elsewhere").await.map(|kv| kv.version), Some(1));
    let request = request(KeyRange::key("key-0"));
    assert_eq!(subject.range(request).await.count, 0);
}
