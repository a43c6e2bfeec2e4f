//! HTTP/2 without TLS, on either side.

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

use crate::world::{World, any_port, config, echo, read_until, scripted, soon};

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
    soon(sender.send_request(request)).await
}

pub(crate) fn request(path: &str) -> http::request::Builder {
    Request::builder().version(Version::HTTP_2).uri(format!("http://shop.localhost{path}"))
}

pub(crate) async fn text(response: Response<Incoming>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

#[tokio::test]
async fn http2_clients_reach_http1_endpoints() {
    let world = World::new(&[echo().await]);
    let sent = request("/a/../b?c").header("x_id", "7").header("te", "trailers");
    let response = send(world.address, sent.body(Full::<Bytes>::default()).unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    let seen = text(response).await;
    assert!(seen.starts_with("GET /b?c\n"), "{seen}");
    assert!(seen.contains("host: shop.localhost\n"), "{seen}");
    assert!(seen.contains("x-forwarded-host: shop.localhost\n"), "{seen}");
    assert!(!seen.contains("x_id"), "{seen}");
}

#[tokio::test]
async fn http1_clients_reach_http2_endpoints() {
    let world =
        World::with(config(&[echo().await], UpstreamProtocol::Http2, None), Default::default());
    let (status, seen) = world.get("shop.localhost", "/x").await;
    assert_eq!(status, 200);
    assert!(seen.starts_with("GET http://shop.localhost/x\n"), "{seen}");
}

#[tokio::test]
async fn bodies_and_trailers_pass_as_grpc_needs_them() {
    let world =
        World::with(config(&[echo().await], UpstreamProtocol::Http2, None), Default::default());
    let trailers = HeaderMap::from_iter([(
        http::HeaderName::from_static("grpc-status"),
        http::HeaderValue::from_static("0"),
    )]);
    let frames = [Frame::data(Bytes::from_static(b"ab")), Frame::trailers(trailers)];
    let frames = frames.map(Ok::<_, std::convert::Infallible>);
    let body = StreamBody::new(futures_util::stream::iter(frames));
    let sent = request("/pkg.Service/Call").method("POST").header("te", "trailers");
    let seen = text(send(world.address, sent.body(body).unwrap()).await.unwrap()).await;
    assert!(seen.contains("te: trailers\n"), "{seen}");
    assert!(seen.ends_with("\n\nab\ntrailer grpc-status: 0"), "{seen}");
}

#[tokio::test]
async fn a_grpc_caller_reads_why_it_is_refused() {
    let world = World::with(config(&[], UpstreamProtocol::Http2, None), Default::default());
    let call = Request::post("http://localhost/pkg.Service/Call");
    let call = call.header("content-type", "application/grpc+proto");
    let sent = call.body(Full::new(Bytes::from_static(b"\0\0\0\0\0"))).unwrap();
    let response = send(world.address, sent).await.unwrap();
    assert_eq!(response.status(), 200);
    for (name, want) in [
        ("content-type", "application/grpc+proto"),
        ("grpc-status", "14"),
        ("grpc-message", "no ready instance of shop/stock: stock-0-3 restarts"),
    ] {
        let value = response.headers()[name].to_str().unwrap();
        assert!(value.starts_with(want), "{name}: {value}");
    }
    assert!(response.body().is_end_stream());
    assert_eq!(world.proxy.counts()["main"].answers[4], 1, "it counts as a failure");
}

#[tokio::test]
async fn a_grpc_caller_may_try_again_when_its_instance_is_gone() {
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let endpoints = [listener.local_addr().unwrap()];
    let world = World::with(config(&endpoints, UpstreamProtocol::Http2, None), Default::default());
    let instance = tokio::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        let answer = service_fn(|_: Request<Incoming>| async {
            let half = Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"half")));
            let body = stream::once(std::future::ready(half)).chain(stream::pending());
            let response = Response::builder().header("content-type", "application/grpc");
            response.body(StreamBody::new(body))
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        server.serve_connection(TokioIo::new(socket), answer).await
    });
    let call = Request::post("http://localhost/pkg.Service/Watch");
    let call = call.body(Full::<Bytes>::default()).unwrap();
    let mut answer = send(world.address, call).await.unwrap().into_body();
    let half = soon(answer.frame()).await.unwrap().unwrap();
    assert_eq!(half.into_data().unwrap(), "half");
    instance.abort();
    let end = soon(answer.frame()).await.unwrap().unwrap();
    assert_eq!(end.into_trailers().unwrap()["grpc-status"], "14");
    assert!(soon(answer.frame()).await.is_none());
}

#[tokio::test]
async fn hosts_that_disagree_are_refused() {
    let world = World::new(&[echo().await]);
    for (lines, want) in [
        (&["other"][..], 400),
        (&["shop.localhost", "shop.localhost"][..], 400),
        (&["SHOP.localhost"][..], 200),
    ] {
        let sent = lines.iter().fold(request("/"), |sent, host| sent.header("host", *host));
        let sent = sent.body(Full::<Bytes>::default()).unwrap();
        assert_eq!(send(world.address, sent).await.unwrap().status(), want, "{lines:?}");
    }
}

#[tokio::test]
async fn paths_and_sizes_have_the_same_limits() {
    let world = World::new(&[echo().await]);
    for (path, want) in [("/a%5cb", 400), ("/a%zz", 400), ("/%61", 200)] {
        let sent = request(path).body(Full::<Bytes>::default()).unwrap();
        assert_eq!(send(world.address, sent).await.unwrap().status(), want, "{path}");
    }
    let many = (0..200).fold(request("/"), |sent, n| sent.header(format!("x-{n}"), "y"));
    let sent = many.body(Full::<Bytes>::default()).unwrap();
    assert_eq!(send(world.address, sent).await.unwrap().status(), 431);
}

#[tokio::test]
async fn connect_is_refused() {
    let world = World::new(&[echo().await]);
    let sent = Request::connect("shop.localhost:80").body(Full::<Bytes>::default()).unwrap();
    assert_eq!(send(world.address, sent).await.unwrap().status(), 405);
}

/// A frame of HTTP/2: length, type, flags, stream.
pub(crate) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// The type and the payload of the next frame.
async fn read_frame(socket: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut head = [0; 9];
    soon(socket.read_exact(&mut head)).await.unwrap();
    let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
    soon(socket.read_exact(&mut payload)).await.unwrap();
    (head[3], payload)
}

#[tokio::test]
async fn too_large_an_initial_window_is_a_flow_control_error() {
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    let world = World::new(&[]);
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let window = |first| frame(SETTINGS, 0, 0, &[0, 4, first, 0xff, 0xff, 0xff]);
    for is_first in [true, false] {
        let mut socket = world.connect().await;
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
async fn a_length_beside_chunks_does_not_reach_an_http2_client() {
    let upstream = scripted(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n\
            5\r\nhello\r\n0\r\n\r\n";
        socket.write_all(answer).await.unwrap();
    });
    let world = World::new(&[upstream.await]);
    let sent = request("/").body(Full::<Bytes>::default()).unwrap();
    assert_eq!(text(send(world.address, sent).await.unwrap()).await, "hello");
}

#[tokio::test]
async fn paths_and_trusted_proxies_are_passed_on_to_either_version() {
    let path = "/fetch/https://example.org/@a%2fb/%7Ec";
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::Http2] {
        for (trusted, is_kept) in [("127.0.0.1", true), ("", false)] {
            let trusted_proxies = trusted.parse().unwrap();
            let options = synod_proxy::Options { trusted_proxies, ..Default::default() };
            let world = World::with(config(&[echo().await], protocol, None), options);
            let sent = request(path).header("x-forwarded-proto", "https");
            let sent = sent.header("forwarded", "proto=https").body(Full::<Bytes>::default());
            let seen = text(send(world.address, sent.unwrap()).await.unwrap()).await;
            assert!(seen.contains(&format!("{path}\n")), "{seen}");
            for line in ["\nx-forwarded-proto: https\n", "\nforwarded: proto=https\n"] {
                assert_eq!(seen.contains(line), is_kept, "{trusted:?}: {seen}");
            }
        }
    }
}

/// A header in HPACK: literal, new name, no Huffman.
fn literal(name: &str, value: &str) -> Vec<u8> {
    let length = |text: &str| u8::try_from(text.len()).unwrap();
    [&[0, length(name)], name.as_bytes(), &[length(value)], value.as_bytes()].concat()
}

#[tokio::test]
async fn what_would_smuggle_into_http1_is_reset() {
    let world = World::new(&[echo().await]);
    let rows: &[(&str, &[(&str, &str)])] = &[
        ("transfer-encoding", &[("transfer-encoding", "chunked")]),
        ("connection", &[("connection", "close")]),
        ("upper-case name", &[("X-Id", "7")]),
        ("CR LF in a value", &[("x", "a\r\nb: c")]),
        ("NUL in a value", &[("x", "a\0b")]),
        ("unknown pseudo-header", &[(":evil", "x")]),
        ("length that no body follows", &[("content-length", "5")]),
    ];
    for (name, headers) in rows {
        let mut block: Vec<u8> = Vec::new();
        for (name, value) in
            [(":method", "POST"), (":scheme", "http"), (":path", "/"), (":authority", "a")]
        {
            block.extend(literal(name, value));
        }
        for (name, value) in *headers {
            block.extend(literal(name, value));
        }
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        bytes.extend(frame(4, 0, 0, &[]));
        // HEADERS with END_HEADERS and END_STREAM.
        bytes.extend(frame(1, 5, 1, &block));
        let mut socket = world.connect().await;
        socket.write_all(&bytes).await.unwrap();
        // RST_STREAM on stream 1, or GOAWAY; never an answer.
        let kind = soon(async {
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
