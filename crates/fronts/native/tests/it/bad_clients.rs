//! Tests malformed input and clients that do not read.

use std::time::Duration;

use synod_base::{ClusterId, Encode, decode_all};
use synod_remote::wire::{
    FrameBuffer, HELLO_BYTES_MAX, HelloResponse, NativeCall, NativeHello, NativeReply, PREFACE,
    ToClient, ToMember, VERSION, push_frame,
};
use synod_store::{Cluster, KeyRange, Op, Put, RangeRequest, SYNOD, Store, Txn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::server::NativeTestServer;

fn hello_bytes(version: u32, cluster: Option<ClusterId>) -> Vec<u8> {
    let mut bytes = PREFACE.to_vec();
    push_frame(&mut bytes, HELLO_BYTES_MAX, &NativeHello { version, cluster }).unwrap();
    bytes
}

/// Sends `bytes`, and returns everything that comes before the connection ends.
async fn send_and_read_to_end(server: &NativeTestServer, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    let read = tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut response));
    read.await.expect("the member closes").unwrap();
    response
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[tokio::test]
async fn rejects_invalid_handshake_with_reason() {
    let server = NativeTestServer::start().await;
    let http_response = text(&send_and_read_to_end(&server, b"GET / HTTP/1.1\r\n\r\n").await);
    assert!(http_response.contains("native protocol only"), "{http_response:?}");
    let version_response =
        text(&send_and_read_to_end(&server, &hello_bytes(VERSION + 1, None)).await);
    assert!(
        version_response.contains("version 2") && version_response.contains("same release"),
        "{version_response:?}"
    );
    let cluster_response =
        text(&send_and_read_to_end(&server, &hello_bytes(VERSION, Some(ClusterId::new(1)))).await);
    assert!(
        cluster_response.contains("the client expects 0000000000000001"),
        "{cluster_response:?}"
    );
    let mut oversized = PREFACE.to_vec();
    u32::MAX.encode(&mut oversized);
    let oversized = text(&send_and_read_to_end(&server, &oversized).await);
    assert!(oversized.contains("4294967295 bytes"), "{oversized:?}");
}

#[tokio::test]
async fn malformed_message_closes_connection_with_reason() {
    let server = NativeTestServer::start().await;
    let mut bad = hello_bytes(VERSION, None);
    push_frame(&mut bad, 16, &0xffff_u16).unwrap();
    let bad = text(&send_and_read_to_end(&server, &bad).await);
    assert!(
        bad.contains("failed to decode a message: expected a message's tag (0 to 2)"),
        "{bad:?}"
    );
    let client = server.client().await;
    assert!(client.status().await.unwrap().leader.is_some(), "others are served");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_client_does_not_block_others() {
    const VALUE_BYTES: usize = 1 << 20;
    let server = NativeTestServer::start().await;
    let client = server.client().await;
    let put = Put::new(SYNOD, "big", vec![7; VALUE_BYTES]);
    client.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();

    let mut stalled = TcpStream::connect(server.address).await.unwrap();
    let mut bytes = hello_bytes(VERSION, None);
    let range = RangeRequest::new(SYNOD, KeyRange::key("big"));
    for id in 0..100 {
        let call = NativeCall::Range(range.clone(), Default::default());
        push_frame(&mut bytes, 1 << 10, &ToMember::Call { id, call }).unwrap();
    }
    stalled.write_all(&bytes).await.unwrap();
    for _ in 0..20 {
        assert_eq!(client.range(range.clone(), Default::default()).await.unwrap().count, 1);
    }
    // The stalled client still receives every response once it starts reading.
    let mut inbox = FrameBuffer::new(2 * VALUE_BYTES);
    let hello_response = inbox.receive(&mut stalled).await.unwrap();
    assert!(matches!(decode_all(&hello_response), Ok(HelloResponse::Accepted { .. })));
    for _ in 0..100 {
        let response = decode_all(&inbox.receive(&mut stalled).await.unwrap()).unwrap();
        let ToClient::Response { result: Ok(NativeReply::Range(range)), .. } = response else {
            panic!("{response:?}")
        };
        assert_eq!(range.kvs[0].value.len(), VALUE_BYTES);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_complete_snapshot() {
    let server = NativeTestServer::start().await;
    let client = server.client().await;
    for n in 0..60 {
        let put = Put::new(SYNOD, format!("key-{n}"), vec![n; 20 << 10]);
        client.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    }
    let mut snapshot = client.snapshot().await.unwrap();
    let mut len = 0;
    while let Some(part) = snapshot.parts.recv().await {
        len += part.unwrap().len() as u64;
    }
    assert!(len == snapshot.len && len > 1 << 20, "{len} of {} bytes", snapshot.len);
}
