//! Optional capabilities: each must work if declared, and return `Unsupported` otherwise.

use std::time::Duration;

use synod_keyspace::{Command, CommandOutcome, Error as KeyspaceError, RequestOrigin};
use synod_store::{
    Compare, CompareOp, Consistency, Error, KeyCheck, KeyRange, KeySuffix, LeaseAttachment,
    LeaseChange, OnExpiry, Op, OpResponse, Put, SYNOD, Txn, ValueChange,
};

use super::fixture::{StoreFixture, expect_rejected, put, request, revision_plus, text};

pub(super) async fn dense_revisions_advance_by_one(fixture: StoreFixture) {
    let dense = fixture.store.capabilities().dense_revisions;
    let mut last = fixture.revision().await;
    for _ in 0..10 {
        if fixture.store.capabilities().keyspaces {
            let elsewhere = fixture.keyspace("elsewhere").await;
            fixture.txn(Txn::new(vec![Op::Put(Put::new(elsewhere, "key", "value"))])).await;
        }
        let now = fixture.write(vec![put("a", "1"), put("b", "2")]).await;
        assert!(now == revision_plus(last, 1) || (!dense && now > last), "{now} follows {last}");
        last = now;
    }
}

pub(super) async fn detaching_leases_match_capability(fixture: StoreFixture) {
    let lease = fixture.store.lease_grant(None, Duration::from_secs(600)).await.expect("granted");
    let attach = LeaseChange::Set(LeaseAttachment { lease: lease.id, on_expiry: OnExpiry::Detach });
    let put = Op::Put(Put { lease: attach, ..Put::new(SYNOD, "key", "value") });
    let response = fixture.store.txn(Txn::new(vec![put])).await;
    if fixture.store.capabilities().detaching_leases {
        response.expect("detaching leases are supported");
        fixture.store.lease_revoke(lease.id).await.expect("the lease exists");
        assert_eq!(fixture.value("key").await.as_deref(), Some("value"));
    } else {
        assert!(matches!(response, Err(Error::Unsupported { .. })), "{response:?}");
    }
}

pub(super) async fn key_suffixes_match_capability(fixture: StoreFixture) {
    let put_with_suffix =
        |key: &str, suffix| Op::Put(Put { suffix: Some(suffix), ..Put::new(SYNOD, key, "value") });
    if !fixture.store.capabilities().apply_suffix {
        let rejected =
            fixture.store.txn(Txn::new(vec![put_with_suffix("key-", KeySuffix::Counter)])).await;
        assert!(matches!(rejected, Err(Error::Unsupported { .. })), "{rejected:?}");
        return;
    }
    let write_with_suffix = async |key, suffix| {
        let response = fixture.txn(Txn::new(vec![put_with_suffix(key, suffix)])).await;
        let [OpResponse::Put { key, .. }] = response.responses.as_slice() else {
            panic!("expected one matching response per operation: {response:?}");
        };
        assert!(fixture.get(&text(key)).await.is_some(), "the response contains the generated key");
        (text(key), response.changed[0].1)
    };
    assert_eq!(write_with_suffix("a-", KeySuffix::Counter).await.0, "a-0000000000");
    assert_eq!(write_with_suffix("a-", KeySuffix::Counter).await.0, "a-0000000001");
    assert_eq!(write_with_suffix("b-", KeySuffix::Counter).await.0, "b-0000000000");
    let (key, revision) = write_with_suffix("a-", KeySuffix::Revision).await;
    assert_eq!(key, format!("a-{:020}", revision.get()));
    fixture.delete("a-0000000001").await;
    assert_eq!(
        write_with_suffix("a-", KeySuffix::Counter).await.0,
        "a-0000000002",
        "counters never go back"
    );
}

pub(super) async fn bounded_reads_match_capability(fixture: StoreFixture) {
    fixture.put("key", "value").await;
    let bound = Consistency::Bounded(Duration::from_secs(3600));
    let read = fixture.store.range(request(KeyRange::key("key")), bound).await;
    if fixture.store.capabilities().bounded_reads {
        assert_eq!(read.expect("the state is younger than an hour").count, 1);
    } else {
        assert!(matches!(read, Err(Error::Unsupported { .. })), "{read:?}");
    }
}

pub(super) async fn enforces_max_ops(fixture: StoreFixture) {
    let max = fixture.store.capabilities().max_ops;
    let puts = |count: usize| (0..count).map(|n| put(&format!("key-{n}"), "value")).collect();
    let compares = |count: usize| {
        let check = KeyCheck::Version(CompareOp::Equal, 0);
        vec![Compare { keyspace: SYNOD, range: KeyRange::key("missing"), check }; count]
    };
    let expected = KeyspaceError::TooManyOps { max };
    for txn in [
        Txn::new(puts(max + 1)),
        Txn { otherwise: puts(max + 1), ..Txn::default() },
        Txn { compares: compares(max + 1), ..Txn::default() },
    ] {
        assert_eq!(expect_rejected(fixture.store.txn(txn).await), expected);
    }
    let largest_txn = Txn { compares: compares(max), then: puts(max), ..Txn::default() };
    assert!(fixture.txn(largest_txn).await.succeeded);
    assert_eq!(fixture.range(request(KeyRange::prefix("key-"))).await.count, max);
}

pub(super) async fn sessions_match_capability(fixture: StoreFixture) {
    let opened = fixture.store.apply_once(RequestOrigin::default(), Command::SessionOpen).await;
    if !fixture.store.capabilities().sessions {
        assert!(matches!(opened, Err(Error::Unsupported { .. })), "{opened:?}");
        return;
    }
    let Ok(CommandOutcome::SessionOpened(client)) = opened else {
        panic!("no session: {opened:?}")
    };
    let apply = async |sequence, op| {
        let origin = RequestOrigin { client, sequence, signature: None };
        fixture.store.apply_once(origin, Command::Txn(Txn::new(vec![op]))).await
    };
    let first = apply(1, put("key", "1")).await.expect("the session is open");
    let keep = || Op::Put(Put { value: ValueChange::Keep, ..Put::new(SYNOD, "late", "") });
    assert_eq!(expect_rejected(apply(2, keep()).await), KeyspaceError::KeyNotFound);
    fixture.put("key", "2").await;
    fixture.put("late", "2").await;
    let again = apply(1, put("key", "1")).await.expect("the retry succeeds");
    assert_eq!(again, first, "a retry returns the original response");
    assert_eq!(
        expect_rejected(apply(2, keep()).await),
        KeyspaceError::KeyNotFound,
        "a retry returns the original error"
    );
    assert_eq!(fixture.value("key").await.as_deref(), Some("2"));
    let close =
        fixture.store.apply_once(RequestOrigin::default(), Command::SessionClose { client }).await;
    assert_eq!(close.expect("the session is open"), CommandOutcome::SessionClosed(client));
    assert_eq!(
        expect_rejected(apply(3, put("key", "4")).await),
        KeyspaceError::SessionExpired { client }
    );
}
