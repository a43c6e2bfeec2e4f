//! Tests of `RangeStream`.

use synod_etcd_proto::etcdserverpb::range_request::SortTarget;
use synod_etcd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use tonic::Code;

use crate::http::fetch;
use crate::test_server::{EtcdTestServer, assert_rejected, bytes};

fn all_keys() -> RangeRequest {
    RangeRequest { key: bytes("\0"), range_end: bytes("\0"), ..RangeRequest::default() }
}

async fn stream_parts(server: &EtcdTestServer, range: RangeRequest) -> Vec<RangeResponse> {
    let mut stream = server.kv().range_stream(range).await.unwrap().into_inner();
    let mut parts = Vec::new();
    while let Some(part) = stream.message().await.unwrap() {
        parts.push(part.range_response.unwrap());
    }
    parts
}

#[tokio::test]
async fn parts_match_full_range() {
    let server = EtcdTestServer::new().await;
    for n in 0..50 {
        server.put(&format!("{n:02}"), "v").await;
    }
    for (range, keys, more) in
        [(all_keys(), 50, false), (RangeRequest { limit: 35, ..all_keys() }, 35, true)]
    {
        let whole = server.range(range.clone()).await;
        let parts = stream_parts(&server, range).await;
        assert!(parts.len() > 2, "{} parts", parts.len());
        let (last, others) = parts.split_last().unwrap();
        assert!(others.iter().all(|part| part.header.is_none() && part.count == 0 && !part.more));
        assert_eq!((last.header.unwrap().revision, last.count, last.more), (51, 50, more));
        let streamed: Vec<_> = parts.iter().flat_map(|part| part.kvs.clone()).collect();
        assert_eq!((streamed.len(), &streamed), (keys, &whole.kvs));
    }
    let [count] = &stream_parts(&server, RangeRequest { count_only: true, ..all_keys() }).await[..]
    else {
        panic!("one part")
    };
    assert_eq!((count.count, count.kvs.len()), (50, 0));
    let page = fetch(&server, "GET", "/metrics").await;
    let handled = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="RangeStream","#;
    let handled = page.lines().find(|line| line.starts_with(handled));
    assert!(handled.is_some_and(|line| line.ends_with(" 3")), "{handled:?}");
}

#[tokio::test]
async fn rejects_sort_and_filters() {
    let server = EtcdTestServer::new().await;
    let sorted = RangeRequest { sort_target: SortTarget::Value.into(), ..all_keys() };
    let rejected = server.kv().range_stream(sorted).await;
    let expected = "RangeStream does not support custom sort orders";
    assert_rejected(rejected, Code::Unimplemented, expected);
    let filtered = RangeRequest { min_mod_revision: 2, ..all_keys() };
    let rejected = server.kv().range_stream(filtered).await;
    let expected = "RangeStream does not support revision filters";
    assert_rejected(rejected, Code::Unimplemented, expected);
}
