//! Tests cleartext HTTP/2 with clients and with endpoints.

use std::convert::Infallible;
use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Request, Response, Version};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use synod_routing::UpstreamProtocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    TestProxy, any_port, config, echo_endpoint, read_until, scripted_endpoint, with_timeout,
};

pub(crate) async fn send<B>(
    address: SocketAddr,
    request: Request<B>,
) -> hyper::Result<Response<Incoming>>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let socket = TcpStream::connect(address).await.unwrap();
    let builder = http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = builder.handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    with_timeout(sender.send_request(request)).await
}

pub(crate) fn request(path: &str) -> http::request::Builder {
    Request::builder().version(Version::HTTP_2).uri(format!("http://shop.localhost{path}"))
}

pub(crate) async fn body_text(response: Response<Incoming>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

#[tokio::test]
async fn http2_clients_reach_http1_endpoints() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let outgoing = request("/a/../b?c").header("x_id", "7").header("te", "trailers");
    let response =
        send(fixture.address, outgoing.body(Full::<Bytes>::default()).unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    let echoed = body_text(response).await;
    assert!(echoed.starts_with("GET /b?c\n"), "{echoed}");
    assert!(echoed.contains("host: shop.localhost\n"), "{echoed}");
    assert!(echoed.contains("x-forwarded-host: shop.localhost\n"), "{echoed}");
    assert!(!echoed.contains("x_id"), "{echoed}");
}

#[tokio::test]
async fn http1_clients_reach_http2_endpoints() {
    let fixture = TestProxy::with_config(
        config(&[echo_endpoint().await], UpstreamProtocol::Http2, None),
        Default::default(),
    );
    let (status, echoed) = fixture.get("shop.localhost", "/x").await;
    assert_eq!(status, 200);
    assert!(echoed.starts_with("GET http://shop.localhost/x\n"), "{echoed}");
}

#[tokio::test]
async fn forwards_grpc_body_and_trailers() {
    let fixture = TestProxy::with_config(
        config(&[echo_endpoint().await], UpstreamProtocol::Http2, None),
        Default::default(),
    );
    let trailers = HeaderMap::from_iter([(
        http::HeaderName::from_static("grpc-status"),
        http::HeaderValue::from_static("0"),
    )]);
    let frames = [Frame::data(Bytes::from_static(b"ab")), Frame::trailers(trailers)];
    let frames = frames.map(Ok::<_, std::convert::Infallible>);
    let body = StreamBody::new(futures_util::stream::iter(frames));
    let outgoing = request("/pkg.Service/Call").method("POST").header("te", "trailers");
    let echoed =
        body_text(send(fixture.address, outgoing.body(body).unwrap()).await.unwrap()).await;
    assert!(echoed.contains("te: trailers\n"), "{echoed}");
    assert!(echoed.ends_with("\n\nab\ntrailer grpc-status: 0"), "{echoed}");
}

#[tokio::test]
async fn reports_error_as_grpc_status() {
    let fixture =
        TestProxy::with_config(config(&[], UpstreamProtocol::Http2, None), Default::default());
    let call = Request::post("http://localhost/pkg.Service/Call");
    let call = call.header("content-type", "application/grpc+proto");
    let outgoing = call.body(Full::new(Bytes::from_static(b"\0\0\0\0\0"))).unwrap();
    let response = send(fixture.address, outgoing).await.unwrap();
    assert_eq!(response.status(), 200);
    for (name, expected) in [
        ("content-type", "application/grpc+proto"),
        ("grpc-status", "14"),
        ("grpc-message", "no ready instance of shop/stock: stock-0-3 restarts"),
    ] {
        let value = response.headers()[name].to_str().unwrap();
        assert!(value.starts_with(expected), "{name}: {value}");
    }
    assert!(response.body().is_end_stream());
    assert_eq!(fixture.proxy.listener_stats()["main"].responses[4], 1, "it counts as a failure");
}

#[tokio::test]
async fn truncated_grpc_stream_ends_with_unavailable() {
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let endpoints = [listener.local_addr().unwrap()];
    let fixture = TestProxy::with_config(
        config(&endpoints, UpstreamProtocol::Http2, None),
        Default::default(),
    );
    let instance = tokio::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        let service = service_fn(|_: Request<Incoming>| async {
            let half = Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"half")));
            let body = stream::once(std::future::ready(half)).chain(stream::pending());
            let response = Response::builder().header("content-type", "application/grpc");
            response.body(StreamBody::new(body))
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        server.serve_connection(TokioIo::new(socket), service).await
    });
    let call = Request::post("http://localhost/pkg.Service/Watch");
    let call = call.body(Full::<Bytes>::default()).unwrap();
    let mut response = send(fixture.address, call).await.unwrap().into_body();
    let half = with_timeout(response.frame()).await.unwrap().unwrap();
    assert_eq!(half.into_data().unwrap(), "half");
    instance.abort();
    let end = with_timeout(response.frame()).await.unwrap().unwrap();
    assert_eq!(end.into_trailers().unwrap()["grpc-status"], "14");
    assert!(with_timeout(response.frame()).await.is_none());
}

#[tokio::test]
async fn rejects_conflicting_hosts() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    for (lines, expected) in [
        (&["other"][..], 400),
        (&["shop.localhost", "shop.localhost"][..], 400),
        (&["SHOP.localhost"][..], 200),
    ] {
        let outgoing =
            lines.iter().fold(request("/"), |outgoing, host| outgoing.header("host", *host));
        let outgoing = outgoing.body(Full::<Bytes>::default()).unwrap();
        assert_eq!(send(fixture.address, outgoing).await.unwrap().status(), expected, "{lines:?}");
    }
}

#[tokio::test]
async fn enforces_path_rules_and_header_limit() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    for (path, expected) in [("/a%5cb", 400), ("/a%zz", 400), ("/%61", 200)] {
        let outgoing = request(path).body(Full::<Bytes>::default()).unwrap();
        assert_eq!(send(fixture.address, outgoing).await.unwrap().status(), expected, "{path}");
    }
    let many = (0..200).fold(request("/"), |outgoing, n| outgoing.header(format!("x-{n}"), "y"));
    let outgoing = many.body(Full::<Bytes>::default()).unwrap();
    assert_eq!(send(fixture.address, outgoing).await.unwrap().status(), 431);
}

#[tokio::test]
async fn rejects_connect() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let outgoing = Request::connect("shop.localhost:80").body(Full::<Bytes>::default()).unwrap();
    assert_eq!(send(fixture.address, outgoing).await.unwrap().status(), 405);
}

/// Encodes an HTTP/2 frame.
pub(crate) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Reads the next frame, and returns its type and payload.
async fn read_frame(socket: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut head = [0; 9];
    with_timeout(socket.read_exact(&mut head)).await.unwrap();
    let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
    with_timeout(socket.read_exact(&mut payload)).await.unwrap();
    (head[3], payload)
}

#[tokio::test]
async fn oversized_initial_window_is_flow_control_error() {
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    let fixture = TestProxy::new(&[]);
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let window = |first| frame(SETTINGS, 0, 0, &[0, 4, first, 0xff, 0xff, 0xff]);
    for is_first in [true, false] {
        let mut socket = fixture.connect().await;
        let first = window(if is_first { 0xff } else { 0x7f });
        socket.write_all(&[preface, &first[..]].concat()).await.unwrap();
        if !is_first {
            while read_frame(&mut socket).await != (SETTINGS, Vec::new()) {}
            socket.write_all(&window(0xff)).await.unwrap();
        }
        let goaway = loop {
            if let (GOAWAY, payload) = read_frame(&mut socket).await {
                break payload;
            }
        };
        assert_eq!(goaway[4..8], u32::from(h2::Reason::FLOW_CONTROL_ERROR).to_be_bytes());
    }
}

#[tokio::test]
async fn drops_content_length_of_chunked_response() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let response =
            b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n\
            5\r\nhello\r\n0\r\n\r\n";
        socket.write_all(response).await.unwrap();
    });
    let fixture = TestProxy::new(&[upstream.await]);
    let outgoing = request("/").body(Full::<Bytes>::default()).unwrap();
    assert_eq!(body_text(send(fixture.address, outgoing).await.unwrap()).await, "hello");
}

#[tokio::test]
async fn forwards_path_and_trusted_headers_to_both_versions() {
    let path = "/fetch/https://example.org/@a%2fb/%7Ec";
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::Http2] {
        for (trusted, is_kept) in [("127.0.0.1", true), ("", false)] {
            let trusted_proxies = trusted.parse().unwrap();
            let options = synod_proxy::ProxyOptions { trusted_proxies, ..Default::default() };
            let fixture =
                TestProxy::with_config(config(&[echo_endpoint().await], protocol, None), options);
            let outgoing = request(path).header("x-forwarded-proto", "https");
            let outgoing =
                outgoing.header("forwarded", "proto=https").body(Full::<Bytes>::default());
            let echoed = body_text(send(fixture.address, outgoing.unwrap()).await.unwrap()).await;
            assert!(echoed.contains(&format!("{path}\n")), "{echoed}");
            for line in ["\nx-forwarded-proto: https\n", "\nforwarded: proto=https\n"] {
                assert_eq!(echoed.contains(line), is_kept, "{trusted:?}: {echoed}");
            }
        }
    }
}

/// Encodes a header as an HPACK literal with a new name, without Huffman coding.
fn hpack_literal(name: &str, value: &str) -> Vec<u8> {
    let length = |text: &str| u8::try_from(text.len()).unwrap();
    [&[0, length(name)], name.as_bytes(), &[length(value)], value.as_bytes()].concat()
}

#[tokio::test]
async fn resets_request_smuggling_attempts() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let cases: &[(&str, &[(&str, &str)])] = &[
        ("transfer-encoding", &[("transfer-encoding", "chunked")]),
        ("connection", &[("connection", "close")]),
        ("upper-case name", &[("X-Id", "7")]),
        ("CR LF in a value", &[("x", "a\r\nb: c")]),
        ("NUL in a value", &[("x", "a\0b")]),
        ("unknown pseudo-header", &[(":evil", "x")]),
        ("length that no body follows", &[("content-length", "5")]),
    ];
    for (name, headers) in cases {
        let mut block: Vec<u8> = Vec::new();
        for (name, value) in
            [(":method", "POST"), (":scheme", "http"), (":path", "/"), (":authority", "a")]
        {
            block.extend(hpack_literal(name, value));
        }
        for (name, value) in *headers {
            block.extend(hpack_literal(name, value));
        }
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        bytes.extend(frame(4, 0, 0, &[]));
        // HEADERS with END_HEADERS and END_STREAM.
        bytes.extend(frame(1, 5, 1, &block));
        let mut socket = fixture.connect().await;
        socket.write_all(&bytes).await.unwrap();
        // Expect RST_STREAM on stream 1 or GOAWAY, never a response.
        let kind = with_timeout(async {
            loop {
                if let (kind @ (0 | 1 | 3 | 7), _) = read_frame(&mut socket).await {
                    return kind;
                }
            }
        })
        .await;
        assert!(kind == 3 || kind == 7, "{name}: frame of kind {kind}");
    }
}
