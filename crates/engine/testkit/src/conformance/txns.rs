//! Transactions: every compare, both branches, atomicity, revisions and versions.

use std::time::Duration;

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, KeyspaceId, LeaseAttachment, LeaseChange,
    LeaseId, OnExpiry, Op, OpResponse, Put, Revision, SYNOD, Txn, ValueChange,
};
use tokio::task::JoinSet;

use super::fixture::{StoreFixture, delete, expect_rejected, put, request, text};

const LEASE: LeaseId = LeaseId::new(77);

fn compare(range: KeyRange, check: KeyCheck) -> Compare {
    Compare { keyspace: SYNOD, range, check }
}

/// Evaluates a compare in the store.
async fn holds(fixture: &StoreFixture, range: &KeyRange, check: &KeyCheck) -> bool {
    let txn = Txn::default().when(compare(range.clone(), check.clone()));
    fixture.txn(txn).await.succeeded
}

/// Returns one check of each kind, with this ordering and these operands.
fn checks(
    ordering: CompareOp,
    revision: u64,
    lease: u64,
    version: u64,
    value: &str,
) -> [KeyCheck; 5] {
    [
        KeyCheck::CreateRevision(ordering, Revision::new(revision)),
        KeyCheck::ModRevision(ordering, Revision::new(revision)),
        KeyCheck::Lease(ordering, lease),
        KeyCheck::Version(ordering, version),
        KeyCheck::Value(ordering, value.into()),
    ]
}

/// The result of each ordering for a key that is less than, equal to, or greater than the operand.
const ORDERINGS: [(CompareOp, [bool; 3]); 4] = [
    (CompareOp::Equal, [false, true, false]),
    (CompareOp::Greater, [false, false, true]),
    (CompareOp::Less, [true, false, false]),
    (CompareOp::NotEqual, [true, false, true]),
];

pub(super) async fn compares_follow_ordering(fixture: StoreFixture) {
    fixture.store.lease_grant(Some(LEASE), Duration::from_secs(600)).await.expect("grant lease");
    let put = Op::Put(Put::new(SYNOD, "key", "value").with_lease(LEASE));
    let revision = fixture.write(vec![put]).await.get();
    let key = KeyRange::key("key");
    for (ordering, expected) in ORDERINGS {
        let operands = [
            checks(ordering, revision + 1, LEASE.get() + 1, 2, "value-and-more"),
            checks(ordering, revision, LEASE.get(), 1, "value"),
            checks(ordering, revision - 1, LEASE.get() - 1, 0, "valu"),
        ];
        for (checks, expected) in operands.iter().zip(expected) {
            for check in checks {
                assert_eq!(holds(&fixture, &key, check).await, expected, "{check:?}");
            }
        }
    }
    assert!(!holds(&fixture, &key, &KeyCheck::Absent).await);
}

pub(super) async fn missing_key_compares_as_zero(fixture: StoreFixture) {
    for range in [KeyRange::key("missing"), KeyRange::prefix("missing/")] {
        assert!(holds(&fixture, &range, &KeyCheck::Absent).await);
        for (ordering, [when_less, when_equal, _]) in ORDERINGS {
            let [create, modified, lease, version, value] = checks(ordering, 0, 0, 0, "");
            for check in [create, modified, lease, version] {
                assert_eq!(holds(&fixture, &range, &check).await, when_equal, "{check:?}");
            }
            // A missing key has no value, not an empty one.
            assert!(!holds(&fixture, &range, &value).await, "{value:?}");
            let [create, modified, lease, version, _] = checks(ordering, 1, 1, 1, "");
            for check in [create, modified, lease, version] {
                assert_eq!(holds(&fixture, &range, &check).await, when_less, "{check:?}");
            }
        }
    }
}

pub(super) async fn range_compare_checks_every_key(fixture: StoreFixture) {
    for (key, value) in [("r/a", "1"), ("r/b", "1"), ("r/c", "2"), ("s", "9")] {
        fixture.put(key, value).await;
    }
    let equal = |value: &str| KeyCheck::Value(CompareOp::Equal, value.into());
    let span = |end: &str| KeyRange::Span("r/".into(), end.into());
    assert!(holds(&fixture, &span("r/c"), &equal("1")).await, "the end is exclusive");
    assert!(!holds(&fixture, &KeyRange::prefix("r/"), &equal("1")).await);
    let less = KeyCheck::Value(CompareOp::Less, "3".into());
    assert!(holds(&fixture, &KeyRange::prefix("r/"), &less).await);
    assert!(!holds(&fixture, &KeyRange::From("r/".into()), &less).await);
    assert!(!holds(&fixture, &KeyRange::prefix("r/"), &KeyCheck::Absent).await);
}

pub(super) async fn failed_compare_runs_other_branch(fixture: StoreFixture) {
    let txn = |compares: Vec<Compare>| Txn {
        compares,
        then: vec![put("branch", "then")],
        otherwise: vec![put("branch", "otherwise"), put("more", "otherwise")],
    };
    let absent = compare(KeyRange::key("branch"), KeyCheck::Absent);
    let first = fixture.txn(txn(vec![absent.clone()])).await;
    assert!(first.succeeded && first.responses.len() == 1);
    assert_eq!(fixture.value("branch").await.as_deref(), Some("then"));
    let true_compare = compare(KeyRange::key("more"), KeyCheck::Absent);
    let second = fixture.txn(txn(vec![true_compare, absent])).await;
    assert!(!second.succeeded && second.responses.len() == 2);
    assert_eq!(fixture.value("branch").await.as_deref(), Some("otherwise"));
}

/// As in etcd, all compares see the state before the transaction, so its branches are chosen before
/// the first write. Reads see the earlier writes.
pub(super) async fn nested_txn_compares_old_state_and_reads_new(fixture: StoreFixture) {
    let inner = Txn {
        compares: vec![compare(KeyRange::key("a"), KeyCheck::Absent)],
        then: vec![put("b", "inner"), Op::Range(request(KeyRange::all()))],
        otherwise: vec![],
    };
    let outer = Txn::new(vec![put("a", "1"), Op::Txn(inner), Op::Range(request(KeyRange::all()))]);
    let response = fixture.txn(outer).await;
    let [OpResponse::Put { .. }, OpResponse::Txn(inner), OpResponse::Range(all)] =
        response.responses.as_slice()
    else {
        panic!("expected one matching response per operation: {response:?}");
    };
    assert!(inner.succeeded, "the compare does not see the put before it");
    let [OpResponse::Put { key, .. }, OpResponse::Range(seen)] = inner.responses.as_slice() else {
        panic!("expected one matching response per operation: {inner:?}");
    };
    assert_eq!((text(key).as_str(), seen.count, all.count), ("b", 2, 2));
    let revision = response.changed[0].1;
    assert!(all.kvs.iter().all(|kv| kv.mod_revision == revision), "all writes share one revision");
}

pub(super) async fn rejected_txn_changes_nothing(fixture: StoreFixture) {
    let before = fixture.put("kept", "old").await;
    let no_lease = Put::new(SYNOD, "other", "value").with_lease(LeaseId::new(404));
    let bad = Txn::new(vec![
        put("kept", "new"),
        delete(KeyRange::prefix("x")),
        Op::Txn(Txn::new(vec![Op::Put(no_lease)])),
    ]);
    let rejected = expect_rejected(fixture.store.txn(bad).await);
    assert_eq!(rejected, KeyspaceError::LeaseNotFound(LeaseId::new(404)));
    assert_eq!(fixture.value("kept").await.as_deref(), Some("old"));
    assert_eq!(fixture.revision().await, before);
}

pub(super) async fn rejects_duplicate_key(fixture: StoreFixture) {
    let nested = Op::Txn(Txn::new(vec![put("a", "2")]));
    for ops in [
        vec![put("a", "1"), put("a", "2")],
        vec![put("a", "1"), nested],
        vec![put("b/1", "1"), delete(KeyRange::prefix("b/"))],
    ] {
        let rejected = expect_rejected(fixture.store.txn(Txn::new(ops)).await);
        assert_eq!(rejected, KeyspaceError::DuplicateKey);
    }
    assert_eq!(fixture.range(request(KeyRange::all())).await.count, 0);
    // Two branches never run together.
    let branches =
        Txn { compares: vec![], then: vec![put("a", "1")], otherwise: vec![put("a", "2")] };
    assert!(fixture.txn(branches).await.succeeded);
}

pub(super) async fn rejects_empty_key(fixture: StoreFixture) {
    let before = fixture.revision().await;
    for op in [put("", "value"), delete(KeyRange::key("")), Op::Range(request(KeyRange::key("")))] {
        // The branch that would not run is validated too, because validation does not depend on the
        // state.
        let rejected = fixture.store.txn(Txn { otherwise: vec![op.clone()], ..Txn::default() });
        assert_eq!(expect_rejected(rejected.await), KeyspaceError::EmptyKey, "{op:?}");
        assert_eq!(
            expect_rejected(fixture.store.txn(Txn::new(vec![op])).await),
            KeyspaceError::EmptyKey
        );
    }
    assert_eq!(fixture.revision().await, before);
}

pub(super) async fn keep_requires_existing_key(fixture: StoreFixture) {
    let value = Put { value: ValueChange::Keep, ..Put::new(SYNOD, "missing", "") };
    let lease = Put { lease: LeaseChange::Keep, ..Put::new(SYNOD, "missing", "") };
    for put in [value, lease] {
        let rejected = expect_rejected(fixture.store.txn(Txn::new(vec![Op::Put(put)])).await);
        assert_eq!(rejected, KeyspaceError::KeyNotFound);
    }
}

pub(super) async fn keep_preserves_value_or_lease(fixture: StoreFixture) {
    fixture.store.lease_grant(Some(LEASE), Duration::from_secs(600)).await.expect("new");
    let attach = LeaseChange::Set(LeaseAttachment { lease: LEASE, on_expiry: OnExpiry::Delete });
    let put = |value, lease| Op::Put(Put { value, lease, ..Put::new(SYNOD, "key", "") });
    fixture.write(vec![put(ValueChange::Set("one".into()), attach)]).await;
    fixture.write(vec![put(ValueChange::Set("two".into()), LeaseChange::Keep)]).await;
    let kv = fixture.get("key").await.expect("was put");
    assert_eq!((text(&kv.value).as_str(), kv.lease), ("two", Some(LEASE)));
    fixture.write(vec![put(ValueChange::Keep, LeaseChange::Clear)]).await;
    let kv = fixture.get("key").await.expect("was put");
    assert_eq!((text(&kv.value).as_str(), kv.lease, kv.version), ("two", None, 3));
}

pub(super) async fn returns_previous_versions_on_request(fixture: StoreFixture) {
    fixture.put("a", "1").await;
    fixture.put("b", "2").await;
    let put = Op::Put(Put { return_prev: true, ..Put::new(SYNOD, "a", "3") });
    let new = Op::Put(Put { return_prev: true, ..Put::new(SYNOD, "new", "4") });
    let delete = Op::Delete(DeleteRange {
        return_prev: true,
        ..DeleteRange::new(SYNOD, KeyRange::Span("b".into(), "c".into()))
    });
    let response = fixture.txn(Txn::new(vec![put, new, delete])).await;
    let [
        OpResponse::Put { prev: Some(old), .. },
        OpResponse::Put { prev: None, .. },
        OpResponse::Delete { deleted: 1, prev },
    ] = response.responses.as_slice()
    else {
        panic!("unexpected responses: {response:?}");
    };
    assert_eq!((text(&old.value).as_str(), text(&prev[0].value).as_str()), ("1", "2"));
    let without_prev = fixture.txn(Txn::new(vec![super::fixture::put("a", "5")])).await;
    assert!(matches!(without_prev.responses.as_slice(), [OpResponse::Put { prev: None, .. }]));
}

pub(super) async fn only_writes_advance_revision(fixture: StoreFixture) {
    let mut last = fixture.revision().await;
    for n in 0..20 {
        let key = format!("key-{}", n % 3);
        let now = match n % 5 {
            4 => fixture.write(vec![delete(KeyRange::prefix("key-"))]).await,
            _ => fixture.put(&key, "value").await,
        };
        assert!(now > last, "{now} follows {last}");
        last = now;
        let no_op_txn = Txn {
            compares: vec![compare(KeyRange::all(), KeyCheck::Version(CompareOp::Equal, 404))],
            then: vec![put("never", "written")],
            otherwise: vec![Op::Range(request(KeyRange::all())), delete(KeyRange::key("missing"))],
        };
        let no_op_txn = fixture.txn(no_op_txn).await;
        assert!(!no_op_txn.succeeded);
        assert_eq!(no_op_txn.changed, Vec::<(KeyspaceId, Revision)>::new());
        assert_eq!(fixture.revision().await, last);
    }
    // A put of the same value is a change.
    assert!(fixture.put("same", "same").await < fixture.put("same", "same").await);
}

pub(super) async fn version_counts_puts_and_resets_on_delete(fixture: StoreFixture) {
    let created = fixture.put("key", "1").await;
    let changed = fixture.put("key", "2").await;
    let kv = fixture.get("key").await.expect("was put");
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (created, changed, 2));
    fixture.delete("key").await;
    assert_eq!(fixture.get("key").await, None);
    let again = fixture.put("key", "3").await;
    let kv = fixture.get("key").await.expect("was put");
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (again, again, 1));
}

pub(super) async fn concurrent_writers_lose_no_update(fixture: StoreFixture) {
    const WRITERS: u64 = 8;
    const INCREMENTS: u64 = 25;
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        let fixture = fixture.clone();
        writers.spawn(async move {
            for _ in 0..INCREMENTS {
                increment(&fixture).await;
            }
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer.expect("a writer does not panic");
    }
    assert_eq!(fixture.value("counter").await, Some((WRITERS * INCREMENTS).to_string()));
    let kv = fixture.get("counter").await.expect("was counted");
    assert_eq!(kv.version, WRITERS * INCREMENTS, "exactly one put per increment");
}

/// Increments the counter with compare-and-swap, retrying on conflict.
async fn increment(fixture: &StoreFixture) {
    loop {
        let current = fixture.get("counter").await;
        let count =
            current.as_ref().map_or(0, |kv| text(&kv.value).parse::<u64>().expect("digits"));
        let revision = current.map_or(Revision::ZERO, |kv| kv.mod_revision);
        let unchanged = KeyCheck::ModRevision(CompareOp::Equal, revision);
        let swap = Txn::new(vec![put("counter", &(count + 1).to_string())])
            .when(compare(KeyRange::key("counter"), unchanged));
        let response = fixture.txn(swap).await;
        assert_eq!(response.succeeded, !response.changed.is_empty());
        if let [(_, revision)] = response.changed.as_slice() {
            // The write is immediately readable at its own revision.
            let read = synod_store::RangeRequest {
                revision: Some(*revision),
                ..request(KeyRange::key("counter"))
            };
            let seen = fixture.range(read).await;
            let expected: synod_store::Bytes = (count + 1).to_string().into();
            assert_eq!(seen.kvs.iter().map(|kv| &kv.value).collect::<Vec<_>>(), [&expected]);
            return;
        }
    }
}
