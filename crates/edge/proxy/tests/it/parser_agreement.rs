//! Checks that the inspector and hyper split the same bytes into the same requests.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use synod_routing::{HeadLimits, Http1Inspector, InspectorStatus};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::with_timeout;

/// Complete requests and fragments, which the test concatenates at random.
const PIECES: &[&str] = &[
    "GET / HTTP/1.1\r\nHost: a\r\n\r\n",
    "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n",
    "POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello",
    "POST /x HTTP/1.1\r\nExpect: 100-continue\r\ncontent-length:\t05 \r\nHost: a\r\n\r\n0\r\n\r\n",
    "PUT /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5;x=\"y\"\r\nhello\r\n0\r\n\r\n",
    "PUT /x HTTP/1.1\r\nHost: a\r\ntransfer-encoding:Chunked \r\n\r\nA\r\nGET / HTTP\r\n00\r\nX: y\r\n\r\n",
    "POST /x HTTP/1.1\r\nHost: a\r\n",
    "POST /x HTTP/1.0\r\nHost: a\r\n",
    "Connection: keep-alive\r\n",
    "Content-Length: 5\r\n",
    "Transfer-Encoding: chunked\r\n",
    "\r\n",
    "hello",
    "5\r\nhello\r\n",
    "0\r\n\r\n",
];

/// Returns the body length of each request that hyper parses from `bytes`, and whether it rejected
/// one.
async fn parse_with_hyper(bytes: &[u8]) -> (Vec<usize>, bool) {
    let lengths = Arc::new(Mutex::new(Vec::new()));
    let service_lengths = lengths.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let lengths = service_lengths.clone();
        async move {
            let body = request.into_body().collect().await;
            let length = body.map_or(usize::MAX, |body| body.to_bytes().len());
            lengths.lock().unwrap().push(length);
            Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
        }
    });
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    let mut builder = http1::Builder::new();
    let connection = builder.half_close(true).serve_connection(TokioIo::new(server), service);
    let exchange = async {
        client.write_all(bytes).await.unwrap();
        client.shutdown().await.unwrap();
        let mut responses = Vec::new();
        client.read_to_end(&mut responses).await.unwrap();
        String::from_utf8_lossy(&responses).contains(" 400 ")
    };
    // The connection's result is irrelevant here.
    let (_, is_rejected) = with_timeout(async { tokio::join!(connection, exchange) }).await;
    let lengths = lengths.lock().unwrap();
    (lengths.clone(), is_rejected)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1024, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn both_find_the_same_requests(
        pieces in prop::collection::vec(prop::sample::select(PIECES), 1..12),
        mutation in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
    ) {
        let mut bytes = pieces.concat().into_bytes();
        if let Some((index, byte)) = mutation {
            let index = index.index(bytes.len());
            bytes[index] = byte;
        }
        let mut inspector = Http1Inspector::new(HeadLimits::default());
        let (released, status) = inspector.inspect(&bytes);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let (lengths, is_rejected) = runtime.block_on(parse_with_hyper(&bytes[..released]));
        let heads = usize::try_from(inspector.head_count()).unwrap();
        prop_assert!(lengths.len() <= heads, "{} heads released, {:?} seen", heads, lengths);
        // hyper may be stricter, and closes HTTP/1.0 connections after one request.
        let ends_early = is_rejected || bytes.windows(8).any(|window| window == b"HTTP/1.0");
        if status == InspectorStatus::NeedMore && inspector.is_between_requests() && !ends_early {
            prop_assert_eq!(lengths.len(), heads, "{}", String::from_utf8_lossy(&bytes));
            prop_assert!(!lengths.contains(&usize::MAX), "every body should be complete: {:?}", lengths);
        }
    }
}
