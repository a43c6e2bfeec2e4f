//! Range reads: selection, order, revisions and limits.

use std::time::Duration;

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Consistency, KeyRange, RangeRequest, RangeSort, Revision, RevisionFilter, SYNOD, SortDirection,
    SortTarget,
};

use super::fixture::{StoreFixture, expect_rejected, keys, request, revision_plus, text};

/// Writes the keys `a`, `b`, `ba` and `c`, and overwrites `ba` and `a`. The values sort in the
/// opposite order to the keys.
async fn put_sample_keys(fixture: &StoreFixture) -> Revision {
    for (key, value) in [("c", "1"), ("b", "3"), ("ba", "0"), ("a", "9"), ("ba", "2")] {
        fixture.put(key, value).await;
    }
    fixture.put("a", "4").await
}

pub(super) async fn ranges_select_adjacent_keys(fixture: StoreFixture) {
    put_sample_keys(&fixture).await;
    let span = |from: &str, to: &str| KeyRange::Span(from.into(), to.into());
    for (range, expected) in [
        (KeyRange::all(), vec!["a", "b", "ba", "c"]),
        (KeyRange::key("b"), vec!["b"]),
        (KeyRange::key("bb"), vec![]),
        (KeyRange::prefix("b"), vec!["b", "ba"]),
        (KeyRange::From("b\0".into()), vec!["ba", "c"]),
        (span("a", "ba"), vec!["a", "b"]),
        (span("", "b"), vec!["a"]),
        (span("c", "a"), vec![]),
    ] {
        let response = fixture.range(request(range.clone())).await;
        assert_eq!(keys(&response), expected, "{range:?}");
        assert_eq!((response.count, response.more), (expected.len(), false), "{range:?}");
    }
    let empty = fixture.store.range(request(KeyRange::key("")), Consistency::Linearizable).await;
    assert_eq!(expect_rejected(empty), KeyspaceError::EmptyKey);
}

pub(super) async fn limit_truncates_and_sets_more(fixture: StoreFixture) {
    put_sample_keys(&fixture).await;
    for (limit, expected, more) in [
        (1, vec!["a"], true),
        (3, vec!["a", "b", "ba"], true),
        (4, vec!["a", "b", "ba", "c"], false),
    ] {
        let limited = RangeRequest { limit: Some(limit), ..request(KeyRange::all()) };
        let response = fixture.range(limited).await;
        assert_eq!(keys(&response), expected);
        assert_eq!((response.count, response.more), (4, more), "limit {limit}");
    }
}

pub(super) async fn sorts_by_target(fixture: StoreFixture) {
    put_sample_keys(&fixture).await;
    for (target, ascending) in [
        (SortTarget::CreateRevision, ["c", "b", "ba", "a"]),
        (SortTarget::Key, ["a", "b", "ba", "c"]),
        (SortTarget::ModRevision, ["c", "b", "ba", "a"]),
        (SortTarget::Value, ["c", "ba", "b", "a"]),
    ] {
        let sorted = |order, limit| RangeRequest {
            sort: Some(RangeSort { target, order }),
            limit,
            ..request(KeyRange::all())
        };
        let up = fixture.range(sorted(SortDirection::Ascending, None)).await;
        assert_eq!(keys(&up), ascending, "{target:?}");
        let mut descending = ascending;
        descending.reverse();
        let down = fixture.range(sorted(SortDirection::Descending, None)).await;
        assert_eq!(keys(&down), descending, "{target:?}");
        let first = fixture.range(sorted(SortDirection::Descending, Some(1))).await;
        assert_eq!(keys(&first), descending[..1], "the limit applies after sorting");
        assert!(first.more);
    }
    let sort = Some(RangeSort { target: SortTarget::Version, order: SortDirection::Descending });
    let by_version = fixture.range(RangeRequest { sort, ..request(KeyRange::all()) }).await;
    let versions: Vec<_> = by_version.kvs.iter().map(|kv| kv.version).collect();
    assert_eq!(versions, [2, 2, 1, 1]);
}

pub(super) async fn supports_keys_only_and_count_only(fixture: StoreFixture) {
    put_sample_keys(&fixture).await;
    let keys_only = RangeRequest { keys_only: true, ..request(KeyRange::all()) };
    let keys_only = fixture.range(keys_only).await;
    assert_eq!((keys(&keys_only).len(), keys_only.count), (4, 4));
    assert!(keys_only.kvs.iter().all(|kv| kv.value.is_empty() && kv.version > 0));
    let count = RangeRequest { count_only: true, ..request(KeyRange::prefix("b")) };
    let count = fixture.range(count).await;
    assert_eq!((count.kvs.len(), count.count), (0, 2));
}

pub(super) async fn filters_do_not_change_count(fixture: StoreFixture) {
    put_sample_keys(&fixture).await;
    let ba = fixture.get("ba").await.expect("was put");
    let filtered = async |filter| {
        let response = fixture.range(RangeRequest { filter, ..request(KeyRange::all()) }).await;
        assert_eq!(response.count, 4);
        keys(&response)
    };
    let no_filter = RevisionFilter::default();
    let (create, modified) = (Some(ba.create_revision), Some(ba.mod_revision));
    assert_eq!(filtered(RevisionFilter { min_create: create, ..no_filter }).await, ["a", "ba"]);
    assert_eq!(
        filtered(RevisionFilter { max_create: create, ..no_filter }).await,
        ["b", "ba", "c"]
    );
    assert_eq!(filtered(RevisionFilter { min_mod: modified, ..no_filter }).await, ["a", "ba"]);
    assert_eq!(filtered(RevisionFilter { max_mod: modified, ..no_filter }).await, ["b", "ba", "c"]);
}

pub(super) async fn old_revisions_stay_readable_until_compacted(fixture: StoreFixture) {
    let first = fixture.put("key", "1").await;
    let second = fixture.put("key", "2").await;
    let gone = fixture.delete("key").await;
    let last = fixture.put("key", "3").await;
    let read = |revision| RangeRequest { revision, ..request(KeyRange::all()) };
    let value_at = async |revision| {
        let response = fixture.range(read(Some(revision))).await;
        assert_eq!(response.revision, last, "the response has the newest revision");
        response.kvs.first().map(|kv| text(&kv.value))
    };
    assert_eq!(value_at(first).await.as_deref(), Some("1"));
    assert_eq!(value_at(second).await.as_deref(), Some("2"));
    assert_eq!(value_at(gone).await, None);
    fixture.store.compact(SYNOD, second).await.expect("the revision is there");
    assert_eq!(
        value_at(second).await.as_deref(),
        Some("2"),
        "the compaction revision stays readable"
    );
    let rejected = fixture.store.range(read(Some(first)), Consistency::Linearizable).await;
    let compacted = KeyspaceError::Compacted { requested: first, compacted: second };
    assert_eq!(expect_rejected(rejected), compacted);
    let again = expect_rejected(fixture.store.compact(SYNOD, first).await);
    assert_eq!(again, compacted, "a compaction never goes back");
    assert_eq!(value_at(last).await.as_deref(), Some("3"));
    assert_eq!(fixture.revision().await, last, "compaction does not advance the revision");
}

pub(super) async fn rejects_future_revision(fixture: StoreFixture) {
    let newest = fixture.put("key", "1").await;
    let requested = revision_plus(newest, 1);
    let expected = KeyspaceError::FutureRevision { requested, newest };
    let ahead = RangeRequest { revision: Some(requested), ..request(KeyRange::all()) };
    let range = fixture.store.range(ahead, Consistency::Linearizable).await;
    assert_eq!(expect_rejected(range), expected);
    assert_eq!(expect_rejected(fixture.store.compact(SYNOD, requested).await), expected);
}

pub(super) async fn reads_report_their_revision(fixture: StoreFixture) {
    let mut levels = vec![Consistency::Linearizable, Consistency::Serializable];
    if fixture.store.capabilities().bounded_reads {
        levels.push(Consistency::Bounded(Duration::from_secs(3600)));
    }
    for n in 0..20 {
        let written = fixture.put("key", &n.to_string()).await;
        for &consistency in &levels {
            let read = fixture.store.range(request(KeyRange::key("key")), consistency).await;
            let read = read.expect("the range can be read");
            // A lagging member may return an older state, with that state's revision.
            if consistency == Consistency::Serializable && read.revision < written {
                continue;
            }
            assert_eq!(text(&read.kvs[0].value), n.to_string(), "{consistency:?}");
        }
    }
}
