//! Keys and values: ranges, puts, deletions, compaction.

use synod_etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use synod_etcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse,
};
use tonic::Code;

use crate::test_server::{EtcdTestServer, assert_rejected, bytes, text};

const COMPACTED_ERROR: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE_REVISION_ERROR: &str = "etcdserver: mvcc: required revision is a future revision";

fn range(key: &str, end: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), range_end: bytes(end), ..RangeRequest::default() }
}

fn keys(found: &RangeResponse) -> Vec<String> {
    found.kvs.iter().map(|kv| text(&kv.key)).collect()
}

#[tokio::test]
async fn tracks_revisions_and_version() {
    let server = EtcdTestServer::new().await;
    let first = server.put("key", "1").await;
    assert_eq!(first, 2, "an empty store is at revision 1");
    let second = server.put("key", "2").await;
    let found = server.range(range("key", "")).await;
    let [kv] = &found.kvs[..] else { panic!("one key: {found:?}") };
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (first, second, 2));
    let header = found.header.unwrap();
    assert_eq!((header.revision, found.count, found.more), (second, 1, false));
    assert!(header.cluster_id != 0 && header.member_id != 0 && header.raft_term != 0);

    let delete = DeleteRangeRequest { key: bytes("key"), ..DeleteRangeRequest::default() };
    server.kv().delete_range(delete).await.unwrap();
    let again = server.put("key", "3").await;
    let kv = server.range(range("key", "")).await.kvs.remove(0);
    assert_eq!((kv.create_revision, kv.version), (again, 1), "a recreated key starts at version 1");
}

#[tokio::test]
async fn ranges_select_limit_and_count() {
    let server = EtcdTestServer::new().await;
    for key in ["a", "b/1", "b/2", "b/3", "c"] {
        server.put(key, "v").await;
    }
    for (key, end, expected) in [
        ("b/", "b0", &["b/1", "b/2", "b/3"][..]),
        ("b/2", "\0", &["b/2", "b/3", "c"]),
        ("\0", "\0", &["a", "b/1", "b/2", "b/3", "c"]),
        ("b", "", &[]),
        ("c", "a", &[]),
    ] {
        assert_eq!(keys(&server.range(range(key, end)).await), expected, "{key:?} to {end:?}");
    }
    let limited = server.range(RangeRequest { limit: 2, ..range("b", "c") }).await;
    assert_eq!((keys(&limited).len(), limited.more, limited.count), (2, true, 3));
    let whole = server.range(RangeRequest { limit: 3, ..range("b", "c") }).await;
    assert_eq!((keys(&whole).len(), whole.more, whole.count), (3, false, 3));
    let count = server.range(RangeRequest { count_only: true, ..range("b", "c") }).await;
    assert_eq!((count.kvs.len(), count.more, count.count), (0, false, 3));
    let keys_only = server.range(RangeRequest { keys_only: true, ..range("a", "") }).await;
    assert!(keys_only.kvs[0].value.is_empty());
}

#[tokio::test]
async fn ranges_are_sorted_and_filtered() {
    let server = EtcdTestServer::new().await;
    for (key, value) in [("a", "3"), ("b", "1"), ("c", "2"), ("a", "4")] {
        server.put(key, value).await;
    }
    for (target, order, expected) in [
        (SortTarget::Key, SortOrder::Descend, ["c", "b", "a"]),
        (SortTarget::Value, SortOrder::None, ["b", "c", "a"]),
        (SortTarget::Value, SortOrder::Descend, ["a", "c", "b"]),
        (SortTarget::Mod, SortOrder::Ascend, ["b", "c", "a"]),
        (SortTarget::Create, SortOrder::Descend, ["c", "b", "a"]),
        (SortTarget::Version, SortOrder::Descend, ["a", "b", "c"]),
    ] {
        let (sort_target, sort_order) = (target.into(), order.into());
        let sorted = RangeRequest { sort_target, sort_order, ..range("\0", "\0") };
        assert_eq!(keys(&server.range(sorted).await), expected, "{target:?} {order:?}");
    }
    let recent = RangeRequest { min_mod_revision: 4, limit: 1, ..range("\0", "\0") };
    let recent = server.range(recent).await;
    assert_eq!((keys(&recent), recent.more, recent.count), (vec!["a".into()], true, 3));
    let old = RangeRequest { max_create_revision: 2, ..range("\0", "\0") };
    assert_eq!(keys(&server.range(old).await), ["a"]);
    let bad = RangeRequest { sort_order: 7, ..range("a", "") };
    let rejected = server.kv().range(bad).await;
    assert_rejected(rejected, Code::InvalidArgument, "etcdserver: invalid sort option");
}

#[tokio::test]
async fn old_revisions_are_readable_until_compacted() {
    let server = EtcdTestServer::new().await;
    let first = server.put("key", "1").await;
    let second = server.put("key", "2").await;
    let range_at = |revision| RangeRequest { revision, ..range("key", "") };
    assert_eq!(text(&server.range(range_at(first)).await.kvs[0].value), "1");
    assert_rejected(
        server.kv().range(range_at(second + 1)).await,
        Code::OutOfRange,
        FUTURE_REVISION_ERROR,
    );

    let compact = |revision| CompactionRequest { revision, physical: true };
    server.kv().compact(compact(second)).await.unwrap();
    assert_rejected(server.kv().range(range_at(first)).await, Code::OutOfRange, COMPACTED_ERROR);
    assert_eq!(
        text(&server.range(range_at(second)).await.kvs[0].value),
        "2",
        "the revision itself stays"
    );
    assert_rejected(server.kv().compact(compact(second)).await, Code::OutOfRange, COMPACTED_ERROR);
    assert_rejected(
        server.kv().compact(compact(99)).await,
        Code::OutOfRange,
        FUTURE_REVISION_ERROR,
    );
}

#[tokio::test]
async fn put_options_and_errors() {
    let server = EtcdTestServer::new().await;
    let put = |key: &str, value: &str| PutRequest {
        key: bytes(key),
        value: bytes(value),
        ..PutRequest::default()
    };
    let first = server.kv().put(PutRequest { prev_kv: true, ..put("key", "1") }).await.unwrap();
    assert_eq!(first.into_inner().prev_kv, None);
    let second = server.kv().put(PutRequest { prev_kv: true, ..put("key", "2") }).await.unwrap();
    assert_eq!(text(&second.into_inner().prev_kv.unwrap().value), "1");
    server.kv().put(PutRequest { ignore_value: true, ..put("key", "") }).await.unwrap();
    assert_eq!(server.get("key").await.as_deref(), Some("2"));

    let invalid = Code::InvalidArgument;
    for (request, code, expected) in [
        (put("", "v"), invalid, "etcdserver: key is not provided"),
        (PutRequest { ignore_value: true, ..put("new", "") }, invalid, "etcdserver: key not found"),
        (
            PutRequest { ignore_lease: true, ..put("new", "v") },
            invalid,
            "etcdserver: key not found",
        ),
        (
            PutRequest { ignore_value: true, ..put("key", "v") },
            invalid,
            "etcdserver: value is provided",
        ),
        (
            PutRequest { ignore_lease: true, lease: 7, ..put("key", "v") },
            invalid,
            "etcdserver: lease is provided",
        ),
        (
            PutRequest { lease: 7, ..put("key", "v") },
            Code::NotFound,
            "etcdserver: requested lease not found",
        ),
        (put("big", &"v".repeat(3 << 19)), invalid, "etcdserver: request is too large"),
    ] {
        assert_rejected(server.kv().put(request).await, code, expected);
    }
}

#[tokio::test]
async fn delete_returns_count_and_previous_values() {
    let server = EtcdTestServer::new().await;
    for key in ["a", "b", "c"] {
        server.put(key, key).await;
    }
    let delete = |key: &str, end: &str| DeleteRangeRequest {
        key: bytes(key),
        range_end: bytes(end),
        prev_kv: true,
    };
    let done = server.kv().delete_range(delete("a", "c")).await.unwrap().into_inner();
    assert_eq!((done.deleted, done.header.unwrap().revision), (2, 5));
    assert_eq!(done.prev_kvs.iter().map(|kv| text(&kv.value)).collect::<Vec<_>>(), ["a", "b"]);
    let nothing = server.kv().delete_range(delete("a", "c")).await.unwrap().into_inner();
    assert_eq!((nothing.deleted, nothing.header.unwrap().revision), (0, 5), "nothing happened");
    let rejected = server.kv().delete_range(delete("", "")).await;
    assert_rejected(rejected, Code::InvalidArgument, "etcdserver: key is not provided");
}
