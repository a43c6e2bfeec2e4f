//! Tests of transactions.

use synod_etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use synod_etcd_proto::etcdserverpb::request_op::Request;
use synod_etcd_proto::etcdserverpb::response_op::Response;
use synod_etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use tonic::{Code, Status};

use crate::test_server::{EtcdTestServer, assert_rejected, bytes, text};

const DUPLICATE_KEY_ERROR: &str = "etcdserver: duplicate key given in txn request";
const TOO_MANY_OPS_ERROR: &str = "etcdserver: too many operations in txn request";

fn put(key: &str, value: &str) -> RequestOp {
    let put = PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() };
    op(Request::RequestPut(put))
}

fn get(key: &str) -> RequestOp {
    op(Request::RequestRange(RangeRequest { key: bytes(key), ..RangeRequest::default() }))
}

fn delete(key: &str, end: &str) -> RequestOp {
    let (key, range_end) = (bytes(key), bytes(end));
    op(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false }))
}

fn nested(success: Vec<RequestOp>) -> RequestOp {
    op(Request::RequestTxn(TxnRequest { success, ..TxnRequest::default() }))
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn compare_key(
    key: &str,
    result: CompareResult,
    target: CompareTarget,
    operand: TargetUnion,
) -> Compare {
    Compare {
        result: result.into(),
        target: target.into(),
        key: bytes(key),
        range_end: bytes(""),
        target_union: Some(operand),
    }
}

async fn run(server: &EtcdTestServer, success: Vec<RequestOp>) -> Result<TxnResponse, Status> {
    let txn = TxnRequest { success, ..TxnRequest::default() };
    server.kv().txn(txn).await.map(tonic::Response::into_inner)
}

fn revisions(result: &TxnResponse) -> Vec<i64> {
    let headers =
        result.responses.iter().map(|response| match response.response.as_ref().unwrap() {
            Response::ResponseDeleteRange(result) => result.header,
            Response::ResponsePut(result) => result.header,
            Response::ResponseRange(result) => result.header,
            Response::ResponseTxn(result) => result.header,
        });
    headers.map(|header| header.unwrap().revision).collect()
}

#[tokio::test]
async fn compares_choose_the_branch() {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    use CompareTarget::{Create, Lease, Mod, Value, Version};
    use TargetUnion as With;

    let server = EtcdTestServer::new().await;
    let revision = server.put("key", "value").await;
    for (compare, holds) in [
        (compare_key("key", Equal, Mod, With::ModRevision(revision)), true),
        (compare_key("key", Greater, Mod, With::ModRevision(revision)), false),
        (compare_key("key", Greater, Mod, With::ModRevision(-1)), true),
        (compare_key("key", Equal, Mod, With::ModRevision(-1)), false),
        (compare_key("key", NotEqual, Create, With::CreateRevision(0)), true),
        (compare_key("key", Less, Version, With::Version(2)), true),
        (compare_key("key", Equal, Lease, With::Lease(0)), true),
        (compare_key("key", Equal, Value, With::Value(bytes("value"))), true),
        (compare_key("key", Less, Value, With::Value(bytes("value"))), false),
        // A missing key counts as zeros, and has no value to compare.
        (compare_key("none", Equal, Create, With::CreateRevision(0)), true),
        (compare_key("none", Equal, Version, With::Version(0)), true),
        (compare_key("none", Equal, Value, With::Value(bytes(""))), false),
        (compare_key("none", NotEqual, Value, With::Value(bytes("x"))), false),
        // Every key in the range must satisfy the compare.
        (
            Compare {
                range_end: bytes("\0"),
                ..compare_key("a", Equal, Version, With::Version(1))
            },
            true,
        ),
    ] {
        let description = format!("{compare:?}");
        let txn = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
        let response = server.kv().txn(txn).await.unwrap().into_inner();
        assert_eq!(response.succeeded, holds, "{description}");
        assert_eq!(response.header.unwrap().revision, revision, "nothing changed");
        assert!(response.responses.is_empty(), "{response:?}");
    }
}

#[tokio::test]
async fn writes_share_one_revision() {
    let server = EtcdTestServer::new().await;
    let before = server.put("old", "1").await;
    let ops = vec![get("old"), delete("none", ""), put("a", "1"), get("a"), delete("old", "")];
    let response = run(&server, ops).await.unwrap();
    let after = before + 1;
    assert_eq!(response.header.unwrap().revision, after);
    assert_eq!(revisions(&response), [before, before, after, after, after]);
    let Some(Response::ResponseRange(read)) = &response.responses[3].response else {
        panic!("a get")
    };
    assert_eq!(text(&read.kvs[0].value), "1", "a transaction sees its own writes");

    let nothing = run(&server, vec![delete("none", "")]).await.unwrap();
    assert_eq!((nothing.header.unwrap().revision, revisions(&nothing)), (after, vec![after]));
    assert_eq!(nothing.responses.len(), 1);
}

#[tokio::test]
async fn rejects_duplicate_keys() {
    let server = EtcdTestServer::new().await;
    let invalid = Code::InvalidArgument;
    let rejected = run(&server, vec![put("a", "1"), put("a", "2")]).await;
    assert_rejected(rejected, invalid, DUPLICATE_KEY_ERROR);
    assert_rejected(
        run(&server, vec![put("a/1", "1"), delete("a", "b")]).await,
        invalid,
        DUPLICATE_KEY_ERROR,
    );
    let rejected = run(&server, vec![put("a", "1"), nested(vec![put("a", "2")])]).await;
    assert_rejected(rejected, invalid, DUPLICATE_KEY_ERROR);
    assert_eq!(server.get("a").await, None, "a refused transaction changes nothing");
    // Both branches may write the same key.
    let txn = TxnRequest {
        compare: vec![],
        success: vec![put("a", "then")],
        failure: vec![put("a", "else")],
    };
    assert!(server.kv().txn(txn).await.unwrap().into_inner().succeeded);
}

#[tokio::test]
async fn enforces_operation_limit() {
    let server = EtcdTestServer::new().await;
    let gets = |count: usize| (0..count).map(|n| get(&format!("{n}"))).collect::<Vec<_>>();
    let deletes =
        |count: usize| (0..count).map(|n| delete(&format!("{n}"), "")).collect::<Vec<_>>();
    assert_eq!(run(&server, gets(128)).await.unwrap().responses.len(), 128);
    let response = run(&server, deletes(128)).await.unwrap();
    assert_eq!((response.responses.len(), response.header.unwrap().revision), (128, 1));
    assert_rejected(run(&server, gets(129)).await, Code::InvalidArgument, TOO_MANY_OPS_ERROR);
    // A nested transaction shares the limit with the outer list.
    assert!(run(&server, vec![nested(deletes(127))]).await.is_ok());
    let rejected = run(&server, vec![nested(gets(128))]).await;
    assert_rejected(rejected, Code::InvalidArgument, TOO_MANY_OPS_ERROR);
}

#[tokio::test]
async fn validates_unused_and_nested_operations() {
    let server = EtcdTestServer::new().await;
    let nothing = RequestOp { request: None };
    for (op, expected) in [
        (put("", "v"), "etcdserver: key is not provided"),
        (nested(vec![get("")]), "etcdserver: key is not provided"),
        (nothing, "etcdserver: key not found"),
    ] {
        let txn = TxnRequest { failure: vec![op], ..TxnRequest::default() };
        assert_rejected(server.kv().txn(txn).await, Code::InvalidArgument, expected);
    }
}
