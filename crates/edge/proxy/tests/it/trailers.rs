//! Tests the forwarding of undeclared trailers between HTTP versions.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::StreamBody;
use hyper::body::Frame;
use synod_proxy::ProxyOptions;
use synod_routing::UpstreamProtocol;
use tokio::io::AsyncWriteExt;

use crate::http2::{body_text, request, send};
use crate::support::{TestProxy, config, echo_endpoint, read_until, scripted_endpoint};

#[tokio::test]
async fn forwards_http1_request_trailers_on_reused_connection() {
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::Http2] {
        let fixture = TestProxy::with_config(
            config(&[echo_endpoint().await], protocol, None),
            ProxyOptions::default(),
        );
        let post = |size: usize| {
            let data = "~".repeat(size);
            format!(
                "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n\
                 {size:x}\r\n{data}\r\n0\r\nX-Sum: {size}\r\nX-Real-IP: forged\r\n\r\n"
            )
        };
        let last = "GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
        let echoed =
            fixture.send_raw([post(2), post(50_000), last.into()].concat().as_bytes()).await;
        for part in ["\n~~\ntrailer x-sum: 2HTTP", "~\ntrailer x-sum: 50000HTTP", "/last\n"] {
            assert!(echoed.contains(part), "{protocol:?}, {part:?}: {}", echoed.replace("~~", ""));
        }
        assert!(!echoed.contains("forged"));
    }
}

#[tokio::test]
async fn forwards_http2_request_trailers_to_http1() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    for headers in [&[][..], &[("content-length", "2"), ("trailer", "x-sum")]] {
        let sum = (HeaderName::from_static("x-sum"), HeaderValue::from_static("7"));
        let frames = [Frame::data(Bytes::from("ab")), Frame::trailers(HeaderMap::from_iter([sum]))];
        let body = StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>)));
        let post = request("/").method("POST");
        let post = headers.iter().fold(post, |post, (name, value)| post.header(*name, *value));
        let echoed =
            body_text(send(fixture.address, post.body(body).unwrap()).await.unwrap()).await;
        assert!(echoed.ends_with("\n\nab\ntrailer x-sum: 7"), "{echoed}");
    }
}

#[tokio::test]
async fn forwards_response_trailers_if_client_accepts_them() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let response =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n\
            2\r\nab\r\n0\r\nX-Sum: 8\r\n\r\n";
        socket.write_all(response).await.unwrap();
    });
    let fixture = TestProxy::new(&[upstream.await]);
    let requests = "GET / HTTP/1.1\r\nHost: a\r\nTE: trailers\r\n\r\n\
        GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let responses = fixture.send_raw(requests.as_bytes()).await;
    assert!(responses.contains("ab\r\n0\r\nx-sum: 8\r\n\r\nHTTP/1.1 200"), "{responses}");
    assert!(responses.ends_with("ab\r\n0\r\n\r\n"), "{responses}");
    let http10_response =
        fixture.send_raw(b"GET / HTTP/1.0\r\nHost: a\r\nTE: trailers\r\n\r\n").await;
    assert!(http10_response.ends_with("\r\n\r\nab"), "{http10_response}");
}
