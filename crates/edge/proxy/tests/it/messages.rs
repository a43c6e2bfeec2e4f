//! Tests message boundaries when client, proxy and service frame a message differently or read only
//! part of it (RFC 9112 §6 and §9, RFC 9113 §8).

use std::time::Duration;

use synod_proxy::ProxyOptions;
use synod_routing::UpstreamProtocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::support::{
    FrozenClock, OK_RESPONSE, TestProxy, config, echo_endpoint, gated_endpoint, parse_response,
    read_to_end, read_until, scripted_endpoint, with_timeout,
};

const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";

/// Has a service send the raw `response`, and returns it as the client receives it.
async fn forwarded_response(response: &'static str) -> String {
    let upstream = scripted_endpoint(move |_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(response.as_bytes()).await.unwrap();
    });
    TestProxy::new(&[upstream.await]).send_raw(GET).await
}

#[tokio::test]
async fn chunked_encoding_overrides_content_length() {
    let response = forwarded_response(
        "HTTP/1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n\
         5\r\nhello\r\n0\r\n\r\n",
    )
    .await;
    assert!(!response.contains("content-length"), "{response}");
    assert!(response.ends_with("\r\n5\r\nhello\r\n0\r\n\r\n"), "{response}");
}

#[tokio::test]
async fn rejects_unsupported_transfer_coding() {
    for coding in ["gzip, chunked", "gzip"] {
        let text = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: {coding}\r\n\r\n0\r\n\r\n");
        let (status, body) = parse_response(&forwarded_response(text.leak()).await);
        assert_eq!(status, 502, "{coding}: {body}");
    }
}

#[tokio::test]
async fn deduplicates_content_length() {
    let response =
        forwarded_response("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok")
            .await;
    assert_eq!(response.matches("content-length: 2").count(), 1, "{response}");
    assert!(response.ends_with("\r\n\r\nok"), "{response}");
    let differing = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nok";
    assert_eq!(parse_response(&forwarded_response(differing).await).0, 502);
}

#[tokio::test]
async fn forwards_bodyless_responses() {
    let response = forwarded_response("HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    assert!(!response.contains("content-length"), "{response}");
    let response =
        forwarded_response("HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 304") && response.ends_with("\r\n\r\n"), "{response}");
}

/// Builds a POST with a body of `length` bytes.
fn post(length: usize) -> Vec<u8> {
    let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
    [head.into_bytes(), vec![b'x'; length]].concat()
}

#[tokio::test]
async fn connection_stays_usable_after_proxy_error() {
    let fixture = TestProxy::new(&[]);
    let mut socket = fixture.connect().await;
    for _ in 0..20 {
        socket.write_all(&post(20_000)).await.unwrap();
        let response = read_until(&mut socket, "}\n").await;
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
        assert!(!response.contains("connection: close"), "{response}");
    }
}

#[tokio::test]
async fn large_upload_receives_error_before_close() {
    let fixture = TestProxy::new(&[]);
    let (mut reader, mut writer) = fixture.connect().await.into_split();
    // Write the whole request before reading, as simple clients do.
    with_timeout(async { drop(writer.write_all(&post(8_000_000)).await) }).await;
    let mut response = String::new();
    with_timeout(reader.read_to_string(&mut response)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.contains("connection: close") && response.ends_with("}\n"), "{response}");
}

#[tokio::test]
async fn proxy_error_sends_no_100_continue() {
    let fixture = TestProxy::new(&[]);
    let head = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n";
    let response = fixture.send_raw(head.as_bytes()).await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.contains("connection: close"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn service_controls_100_continue() {
    let clock = FrozenClock::new();
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n";
    let rejecting = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let response = b"HTTP/1.1 417 Expectation Failed\r\nContent-Length: 0\r\n\r\n";
        socket.write_all(response).await.unwrap();
        read_to_end(&mut socket).await;
    });
    let fixture = TestProxy::new(&[rejecting.await]);
    let mut client = fixture.connect().await;
    client.write_all(head).await.unwrap();
    let response = read_until(&mut client, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 417"), "{response}");

    let continuing = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await.unwrap();
        read_until(&mut socket, "hello").await;
        socket.write_all(OK_RESPONSE).await.unwrap();
        read_to_end(&mut socket).await;
    });
    let fixture = TestProxy::new(&[continuing.await]);
    let mut client = fixture.connect().await;
    client.write_all(head).await.unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(b"hello").await.unwrap();
    read_until(&mut client, "ok").await;

    let (unresponsive, mut has_request, _release) = gated_endpoint().await;
    let fixture = TestProxy::new(&[unresponsive]);
    let mut client = fixture.connect().await;
    client.write_all(head).await.unwrap();
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    clock.advance(Duration::from_secs(1)).await;
    read_until(&mut client, "HTTP/1.1 100 Continue\r\n\r\n").await;
}

#[tokio::test]
async fn forwards_early_response() {
    // The endpoint closes with unread data, which resets the connection.
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let response = b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 3\r\n\r\nbig";
        socket.write_all(response).await.unwrap();
    });
    let fixture = TestProxy::new(&[upstream.await]);
    for _ in 0..60 {
        let (mut reader, mut writer) = fixture.connect().await.into_split();
        let writing = async { drop(writer.write_all(&post(2_000_000)).await) };
        let reading = async {
            let mut response = [0; 12];
            reader.read_exact(&mut response).await.unwrap();
            String::from_utf8_lossy(&response).into_owned()
        };
        let ((), response) = with_timeout(async { tokio::join!(writing, reading) }).await;
        assert_eq!(response, "HTTP/1.1 413");
    }
}

#[tokio::test]
async fn a_websocket_may_follow_other_requests() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        let mut head = read_until(&mut socket, "\r\n\r\n").await;
        if head.starts_with("GET /first") {
            socket.write_all(OK_RESPONSE).await.unwrap();
            head = read_until(&mut socket, "\r\n\r\n").await;
        }
        assert!(head.contains("upgrade: websocket"), "{head}");
        let response = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n\
            Upgrade: websocket\r\n\r\nhello";
        socket.write_all(response).await.unwrap();
        read_until(&mut socket, "bye").await;
    });
    let fixture = TestProxy::new(&[upstream.await]);
    let mut socket = fixture.connect().await;
    let requests = "GET /first HTTP/1.1\r\nHost: a\r\n\r\n\
        GET /chat HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    socket.write_all(requests.as_bytes()).await.unwrap();
    let responses = read_until(&mut socket, "hello").await;
    assert!(
        responses.contains("HTTP/1.1 200") && responses.contains("HTTP/1.1 101"),
        "{responses}"
    );
    socket.write_all(b"bye").await.unwrap();
    assert_eq!(read_to_end(&mut socket).await, "");
}

#[tokio::test]
async fn half_closed_client_gets_response() {
    let (upstream, mut has_request, release) = gated_endpoint().await;
    let fixture = TestProxy::new(&[upstream]);
    let mut socket = fixture.connect().await;
    socket.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    socket.shutdown().await.unwrap();
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    release.send(true).unwrap();
    let response = read_to_end(&mut socket).await;
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("ok"), "{response}");

    let fixture = TestProxy::new(&[]);
    let mut socket = fixture.connect().await;
    socket.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    socket.shutdown().await.unwrap();
    let response = read_to_end(&mut socket).await;
    assert!(response.starts_with("HTTP/1.1 503") && response.ends_with("}\n"), "{response}");
}

#[tokio::test]
async fn client_disconnect_cancels_upstream_request() {
    let (stage_tx, mut stage) = watch::channel(0);
    let upstream = scripted_endpoint(move |_, mut socket| {
        let stage_tx = stage_tx.clone();
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            stage_tx.send_replace(1);
            read_to_end(&mut socket).await;
            stage_tx.send_replace(2);
        }
    });
    let options =
        ProxyOptions { half_close_timeout: Duration::from_millis(50), ..ProxyOptions::default() };
    let fixture =
        TestProxy::with_config(config(&[upstream.await], UpstreamProtocol::Http1, None), options);
    let mut socket = fixture.connect().await;
    socket.write_all(GET).await.unwrap();
    with_timeout(stage.wait_for(|stage| *stage == 1)).await.unwrap();
    drop(socket);
    with_timeout(stage.wait_for(|stage| *stage == 2)).await.unwrap();
}

#[tokio::test]
async fn clients_cannot_forge_forwarding_headers() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let forged = [
        "X-Forwarded-Prefix",
        "X-Forwarded-Ssl",
        "X-Forwarded-Scheme",
        "X-Forwarded-User",
        "X-Forwarded-Server",
        "X_Forwarded_Prefix",
        "X-Forwarded_User",
        "Forwarded",
        "X-Real-IP",
    ];
    let lines: String = forged.iter().map(|name| format!("{name}: forged\r\n")).collect();
    let request = format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{lines}\r\n");
    let echoed = parse_response(&fixture.send_raw(request.as_bytes()).await).1;
    assert!(echoed.contains("x-forwarded-for: 127.0.0.1\n"), "{echoed}");
    assert!(!echoed.contains("forged"), "{echoed}");
}

#[tokio::test]
async fn hides_error_details_from_remote_clients() {
    let fixture = TestProxy::new(&[]);
    for (lines, has_details) in [
        ("Host: stock.shop.localhost:8080\r\n", true),
        ("Host: 127.0.0.1\r\n", true),
        ("Host: shop.example.org\r\n", false),
        ("Host: localhost\r\nX-Forwarded-For: 192.0.2.7\r\n", false),
    ] {
        let request = format!("GET / HTTP/1.1\r\nConnection: close\r\n{lines}\r\n");
        let (status, body) = parse_response(&fixture.send_raw(request.as_bytes()).await);
        assert_eq!(status, 503);
        assert!(body.contains("no instance is ready"), "{body}");
        assert_eq!(body.contains("exited with code 3"), has_details, "{lines}{body}");
        assert_eq!(body.contains("stock"), has_details, "{lines}{body}");
    }
}

#[tokio::test]
async fn merges_http2_cookies() {
    use http_body_util::{BodyExt, Empty};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let socket = TcpStream::connect(fixture.address).await.unwrap();
    let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = builder.handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::builder().uri("http://a/");
    let request = request.header("cookie", "a=1").header("x", "y").header("cookie", "b=2");
    let request = request.body(Empty::<bytes::Bytes>::new()).unwrap();
    let response = with_timeout(sender.send_request(request)).await.unwrap();
    let echoed = response.into_body().collect().await.unwrap().to_bytes();
    let echoed = String::from_utf8_lossy(&echoed);
    assert!(echoed.contains("cookie: a=1; b=2\n"), "{echoed}");
    assert_eq!(echoed.matches("cookie").count(), 1, "{echoed}");
}
