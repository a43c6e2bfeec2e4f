//! Watchers and a writer of one etcd key. Like Synod's readers, they do not decode what they receive.

use std::time::Instant;

use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use prost::bytes::Bytes;
use tokio::net::TcpStream;

use crate::ArrivalSender;

const KEY: &[u8] = b"settings";

pub(crate) async fn connect(address: &str) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(address).await.expect("connect to etcd");
    stream.set_nodelay(true).expect("a TCP socket");
    // Large windows keep flow control out of the measurement.
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(1 << 30).initial_connection_window_size(1 << 30);
    let (sender, connection) = builder.handshake(stream).await.expect("start HTTP/2");
    tokio::spawn(connection);
    sender
}

pub(crate) async fn watch(address: String, arrivals: ArrivalSender) {
    // WatchRequest { create_request: WatchCreateRequest { key } }
    let request = field(1, &field(1, KEY));
    let (_requests, mut responses) = call(&connect(&address).await, "Watch/Watch", &request).await;
    // Each response fits into one frame.
    while let Some(frame) = responses.data().await {
        let frame = frame.expect("read the watch");
        let _ = arrivals.send((Instant::now(), String::from_utf8_lossy(&frame).into())).await;
    }
}

pub(crate) async fn put(connection: &SendRequest<Bytes>, text: &str) {
    // PutRequest { key, value }
    let request = [field(1, KEY), field(2, text.as_bytes())].concat();
    let (_requests, mut response) = call(connection, "KV/Put", &request).await;
    while let Some(Ok(_)) = response.data().await {}
}

async fn call(
    connection: &SendRequest<Bytes>,
    method: &str,
    message: &[u8],
) -> (SendStream<Bytes>, RecvStream) {
    let request = http::Request::post(format!("http://127.0.0.1/etcdserverpb.{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .expect("a valid request");
    let mut connection = connection.clone().ready().await.expect("an open connection");
    let (response, mut requests) = connection.send_request(request, false).expect("send the head");
    let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let is_unary = method != "Watch/Watch";
    requests.send_data(frame.into(), is_unary).expect("send the message");
    (requests, response.await.expect("read the response").into_body())
}

/// Encodes a length-delimited protobuf field.
fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut encoded);
    encoded
}
