//! Trailers that no head has declared, between any two versions of HTTP.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::StreamBody;
use hyper::body::Frame;
use synod_proxy::Options;
use synod_routing::UpstreamProtocol;
use tokio::io::AsyncWriteExt;

use crate::http2::{request, send, text};
use crate::world::{World, config, echo, read_until, scripted};

#[tokio::test]
async fn trailers_of_http1_requests_reach_the_service_and_the_connection_goes_on() {
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::Http2] {
        let world = World::with(config(&[echo().await], protocol, None), Options::default());
        let post = |size: usize| {
            let data = "~".repeat(size);
            format!(
                "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n\
                 {size:x}\r\n{data}\r\n0\r\nX-Sum: {size}\r\nX-Real-IP: forged\r\n\r\n"
            )
        };
        let last = "GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
        let seen = world.raw([post(2), post(50_000), last.into()].concat().as_bytes()).await;
        for part in ["\n~~\ntrailer x-sum: 2HTTP", "~\ntrailer x-sum: 50000HTTP", "/last\n"] {
            assert!(seen.contains(part), "{protocol:?}, {part:?}: {}", seen.replace("~~", ""));
        }
        assert!(!seen.contains("forged"));
    }
}

#[tokio::test]
async fn trailers_of_http2_requests_reach_an_http1_service() {
    let world = World::new(&[echo().await]);
    for headers in [&[][..], &[("content-length", "2"), ("trailer", "x-sum")]] {
        let sum = (HeaderName::from_static("x-sum"), HeaderValue::from_static("7"));
        let frames = [Frame::data(Bytes::from("ab")), Frame::trailers(HeaderMap::from_iter([sum]))];
        let body = StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>)));
        let post = request("/").method("POST");
        let post = headers.iter().fold(post, |post, (name, value)| post.header(*name, *value));
        let seen = text(send(world.address, post.body(body).unwrap()).await.unwrap()).await;
        assert!(seen.ends_with("\n\nab\ntrailer x-sum: 7"), "{seen}");
    }
}

#[tokio::test]
async fn trailers_of_answers_reach_a_client_that_accepts_them() {
    let upstream = scripted(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let answer = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n\
            2\r\nab\r\n0\r\nX-Sum: 8\r\n\r\n";
        socket.write_all(answer).await.unwrap();
    });
    let world = World::new(&[upstream.await]);
    let requests = "GET / HTTP/1.1\r\nHost: a\r\nTE: trailers\r\n\r\n\
        GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let answers = world.raw(requests.as_bytes()).await;
    assert!(answers.contains("ab\r\n0\r\nx-sum: 8\r\n\r\nHTTP/1.1 200"), "{answers}");
    assert!(answers.ends_with("ab\r\n0\r\n\r\n"), "{answers}");
    let old = world.raw(b"GET / HTTP/1.0\r\nHost: a\r\nTE: trailers\r\n\r\n").await;
    assert!(old.ends_with("\r\n\r\nab"), "{old}");
}
