//! Tests of gzip-compressed calls.

use std::io::{Read, Write};

use bytes::{Buf, Bytes};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use http_body_util::{BodyExt, Full};
use prost_reflect::prost::Message;
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{Code, Status};

use crate::test_server::{EtcdTestServer, TIMEOUT, bytes};

/// Sends a compressed request. Returns the first response message, or the status in the headers.
async fn call_compressed(
    server: &EtcdTestServer,
    call: &str,
    request: &impl Message,
) -> Result<Vec<u8>, Status> {
    let mut compressed = GzEncoder::new(Vec::new(), Compression::default());
    compressed.write_all(&request.encode_to_vec()).unwrap();
    let compressed = compressed.finish().unwrap();
    let len = u32::try_from(compressed.len()).unwrap().to_be_bytes();
    let body = Full::from([&[1], &len[..], &compressed].concat());
    let request = http::Request::post(format!("http://etcd.test/etcdserverpb.{call}"))
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip");
    let response = server.connect().await.call(request.body(Body::new(body)).unwrap()).await;
    let response = response.unwrap();
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status);
    }
    assert_eq!(response.headers()["grpc-encoding"], "gzip");
    let frame = tokio::time::timeout(TIMEOUT, response.into_body().frame()).await;
    let mut message: Bytes = frame.unwrap().unwrap().unwrap().into_data().unwrap();
    assert_eq!((message.get_u8(), message.get_u32() as usize), (1, message.len()));
    let mut plain = Vec::new();
    GzDecoder::new(&message[..]).read_to_end(&mut plain).unwrap();
    Ok(plain)
}

#[tokio::test]
async fn compresses_responses_to_compressed_requests() {
    let server = EtcdTestServer::new().await;
    let value = "value ".repeat(10_000);
    let put = PutRequest { key: bytes("k"), value: bytes(&value), ..Default::default() };
    call_compressed(&server, "KV/Put", &put).await.unwrap();
    let range = RangeRequest { key: bytes("k"), ..Default::default() };
    let found = call_compressed(&server, "KV/Range", &range).await.unwrap();
    assert_eq!(RangeResponse::decode(&found[..]).unwrap().kvs[0].value, value);
    let create = WatchCreateRequest { key: bytes("k"), ..Default::default() };
    let watch = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let created = call_compressed(&server, "Watch/Watch", &watch).await.unwrap();
    assert!(WatchResponse::decode(&created[..]).unwrap().created);
}

#[tokio::test]
async fn limits_decompressed_size() {
    let server = EtcdTestServer::new().await;
    let value = vec![0; 64 << 20].into();
    let bomb = PutRequest { key: bytes("k"), value, ..Default::default() };
    let rejected = call_compressed(&server, "KV/Put", &bomb).await.unwrap_err();
    assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
    assert_eq!(server.get("k").await, None);
}
