//! Tests the framing, host, path and header rules with raw requests.

use tokio::io::AsyncWriteExt;

use crate::support::{TestProxy, echo_endpoint, parse_response, read_to_end, read_until};

enum ExpectedOutcome {
    /// The proxy returns this status and closes the connection.
    Rejected(u16),
    /// The forwarded request contains this text.
    Forwarded(&'static str),
    /// The request is forwarded without this text.
    Stripped(&'static str),
}
use ExpectedOutcome::{Forwarded, Rejected, Stripped};

async fn check(cases: &[(&str, String, ExpectedOutcome)]) {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    for (name, request, expected) in cases {
        let response = fixture.send_raw(request.as_bytes()).await;
        let (status, body) = parse_response(&response);
        match expected {
            Rejected(code) => {
                assert_eq!(status, *code, "{name}: {response}");
                assert!(response.contains("x-synod-cause: bad_request"), "{name}: {response}");
                assert!(response.contains("connection: close"), "{name}: {response}");
                assert_eq!(response.matches("HTTP/1.1 ").count(), 1, "{name}: {response}");
            }
            Forwarded(text) => {
                assert_eq!(status, 200, "{name}: {response}");
                assert!(body.contains(text), "{name}: {body:?} lacks {text:?}");
            }
            Stripped(text) => {
                assert_eq!(status, 200, "{name}: {response}");
                assert!(!body.contains(text), "{name}: {body:?} contains {text:?}");
            }
        }
    }
}

/// Builds a POST with these header lines and this body.
fn post(lines: &str, body: &str) -> String {
    format!("POST /x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{lines}\r\n{body}")
}

fn get(lines: &str) -> String {
    format!("GET /x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{lines}\r\n")
}

fn get_with_target(target: &str) -> String {
    format!("GET {target} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
}

fn get_with_host_lines(lines: &str) -> String {
    format!("GET /x HTTP/1.1\r\nConnection: close\r\n{lines}\r\n")
}

#[tokio::test]
async fn rejects_ambiguous_framing() {
    let chunked = "Transfer-Encoding: chunked\r\n";
    let smuggled = "GET /smuggled HTTP/1.1\r\nHost: a\r\n\r\n";
    let last_chunk = "0\r\n\r\n";
    check(&[
        (
            "CL then TE",
            post(
                "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n",
                &(last_chunk.to_owned() + smuggled),
            ),
            Rejected(400),
        ),
        (
            "TE then CL",
            post(
                "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n",
                &(last_chunk.to_owned() + smuggled),
            ),
            Rejected(400),
        ),
        (
            "TE identity, chunked",
            post("Transfer-Encoding: identity, chunked\r\n", last_chunk),
            Rejected(400),
        ),
        ("TE twice", post(&chunked.repeat(2), last_chunk), Rejected(400)),
        ("TE xchunked", post("Transfer-Encoding: xchunked\r\n", last_chunk), Rejected(400)),
        (
            "TE chunked, identity",
            post("Transfer-Encoding: chunked, identity\r\n", last_chunk),
            Rejected(400),
        ),
        (
            "TE with a vertical tab",
            post("Transfer-Encoding: \x0bchunked\r\n", last_chunk),
            Rejected(400),
        ),
        (
            "space before the colon",
            post("Transfer-Encoding : chunked\r\n", last_chunk),
            Rejected(400),
        ),
        (
            "HTTP/1.0 with TE",
            format!("POST / HTTP/1.0\r\nHost: a\r\n{chunked}\r\n{last_chunk}"),
            Rejected(400),
        ),
        ("CL twice", post("Content-Length: 2\r\nContent-Length: 2\r\n", "ab"), Rejected(400)),
        ("CL 2, 2", post("Content-Length: 2, 2\r\n", "ab"), Rejected(400)),
        ("CL differing", post("Content-Length: 2\r\nContent-Length: 3\r\n", "abc"), Rejected(400)),
        ("CL +2", post("Content-Length: +2\r\n", "ab"), Rejected(400)),
        ("CL -1", post("Content-Length: -1\r\n", ""), Rejected(400)),
        ("CL 0x2", post("Content-Length: 0x2\r\n", "ab"), Rejected(400)),
        ("CL empty", post("Content-Length:\r\n", ""), Rejected(400)),
        ("obs-fold", get("X: a\r\n b\r\n"), Rejected(400)),
        ("bare LF", "GET / HTTP/1.1\nHost: a\n\n".into(), Rejected(400)),
        ("bare LF in the head", "GET / HTTP/1.1\r\nHost: a\nX: y\r\n\r\n".into(), Rejected(400)),
        ("bare CR in a value", get("X: a\rb\r\n"), Rejected(400)),
        ("NUL in a value", get("X: a\0b\r\n"), Rejected(400)),
        ("empty name", get(": x\r\n"), Rejected(400)),
        ("no colon", get("x\r\n"), Rejected(400)),
        ("doubled spaces", "GET  /  HTTP/1.1\r\nHost: a\r\n\r\n".into(), Rejected(400)),
        ("chunked", post(chunked, "2\r\nab\r\n1\r\nc\r\n0\r\n\r\n"), Forwarded("\n\nabc")),
        (
            "chunk extension is dropped",
            post(chunked, "2;a=b\r\nab\r\n0\r\n\r\n"),
            Forwarded("\n\nab"),
        ),
        ("chunk extension with a bare LF", post(chunked, "2;a=b\nab\r\n0\r\n\r\n"), Rejected(400)),
        (
            "chunk size overflow",
            post(chunked, "fffffffffffffffff\r\nab\r\n0\r\n\r\n"),
            Rejected(400),
        ),
        ("chunk size 0x2", post(chunked, "0x2\r\nab\r\n0\r\n\r\n"), Rejected(400)),
        ("chunk without CRLF", post(chunked, "2\r\nab0\r\n\r\n"), Rejected(400)),
        ("chunk with a bare LF", post(chunked, "2\nab\r\n0\r\n\r\n"), Rejected(400)),
        (
            "trailer content-length is dropped",
            post(
                "Transfer-Encoding: chunked\r\nTrailer: Content-Length, X-Sum\r\n",
                "0\r\nContent-Length: 3\r\nX-Sum: 7\r\n\r\n",
            ),
            Stripped("trailer content-length"),
        ),
        (
            "GET with a body keeps it",
            "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n\
             2\r\nab\r\n0\r\n\r\n"
                .into(),
            Forwarded("\n\nab"),
        ),
        ("an empty line before the request", format!("\r\n{}", get("")), Forwarded("GET /x")),
    ])
    .await;
}

#[tokio::test]
async fn requires_single_valid_host() {
    check(&[
        ("no Host", get_with_host_lines(""), Rejected(400)),
        ("no Host in HTTP/1.0", "GET / HTTP/1.0\r\n\r\n".into(), Rejected(400)),
        ("two Hosts", get_with_host_lines("Host: a\r\nHost: b\r\n"), Rejected(400)),
        ("two equal Hosts", get_with_host_lines("Host: a\r\nHost: a\r\n"), Rejected(400)),
        ("Host a@b", get_with_host_lines("Host: a@b\r\n"), Rejected(400)),
        ("Host a:8x", get_with_host_lines("Host: a:8x\r\n"), Rejected(400)),
        ("Host a/b", get_with_host_lines("Host: a/b\r\n"), Rejected(400)),
        (
            "absolute target of another host",
            "GET http://b/x HTTP/1.1\r\nHost: a\r\n\r\n".into(),
            Rejected(400),
        ),
        (
            "absolute target of the same host",
            "GET http://a/x?y HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".into(),
            Forwarded("GET /x?y\n"),
        ),
        ("Host is passed on", get_with_host_lines("Host: a:81\r\n"), Forwarded("\nhost: a:81\n")),
    ])
    .await;
}

#[tokio::test]
async fn normalizes_paths() {
    check(&[
        ("dot segments", get_with_target("/a/../admin"), Forwarded("GET /admin\n")),
        ("encoded dot segments", get_with_target("/a/%2e%2e/admin"), Forwarded("GET /admin\n")),
        ("double slash", get_with_target("//admin"), Forwarded("GET /admin\n")),
        (
            "an address in a path",
            get_with_target("/x/https://a.b/c"),
            Forwarded("GET /x/https://a.b/c\n"),
        ),
        ("backslash", get_with_target("/a\\..\\admin"), Forwarded("GET /admin\n")),
        ("encoded slash to elsewhere", get_with_target("/a%2f..%2fadmin"), Rejected(400)),
        ("encoded slash in a name", get_with_target("/@a%2fb"), Forwarded("GET /@a%2fb\n")),
        ("encoded backslash", get_with_target("/a%5c..%5cadmin"), Rejected(400)),
        ("encoded NUL", get_with_target("/a%00"), Rejected(400)),
        ("dots with a parameter", get_with_target("/a/..;/admin"), Forwarded("GET /admin\n")),
        ("parameter", get_with_target("/admin;x=1"), Forwarded("GET /admin;x=1\n")),
        ("fragment", get_with_target("/admin#f"), Rejected(400)),
        ("encoded letter", get_with_target("/%61dmin"), Forwarded("GET /%61dmin\n")),
        ("broken escape", get_with_target("/a%zz"), Rejected(400)),
        (
            "the query stays as it is",
            get_with_target("/a/../b?c=/../%zz"),
            Forwarded("GET /b?c=/../%zz\n"),
        ),
    ])
    .await;
}

#[tokio::test]
async fn filters_and_limits_headers() {
    let huge = format!("X: {}\r\n", "y".repeat(70 * 1024));
    let many: String = (0..200).map(|n| format!("X-{n}: y\r\n")).collect();
    let within_limit: String = (0..95).map(|n| format!("X-{n}: y\r\n")).collect();
    let nominating = |token: &str, lines: &str| {
        format!("GET /x HTTP/1.1\r\nHost: a\r\nConnection: close, {token}\r\n{lines}\r\n")
    };
    check(&[
        ("nominated", nominating("X-Id", "X-Id: 7\r\n"), Stripped("x-id")),
        (
            "identity is not stripped",
            nominating("Authorization", "Authorization: me\r\n"),
            Forwarded("authorization: me"),
        ),
        (
            "forwarding is not stripped",
            nominating("X-Forwarded-For", ""),
            Forwarded("x-forwarded-for: 127.0.0.1"),
        ),
        ("Host nominated", nominating("Host", ""), Rejected(400)),
        ("Keep-Alive", get("Keep-Alive: timeout=5\r\n"), Stripped("keep-alive")),
        ("Proxy-Connection", get("Proxy-Connection: close\r\n"), Stripped("proxy-connection")),
        ("Proxy-Authorization", get("Proxy-Authorization: x\r\n"), Stripped("proxy-auth")),
        ("TE gzip", get("TE: gzip\r\n"), Stripped("te: ")),
        ("TE trailers", get("TE: gzip, trailers\r\n"), Forwarded("\nte: trailers\n")),
        ("Upgrade foo", nominating("Upgrade", "Upgrade: foo\r\n"), Stripped("upgrade")),
        (
            "Upgrade h2c",
            nominating("Upgrade, HTTP2-Settings", "Upgrade: h2c\r\nHTTP2-Settings: AAMA\r\n"),
            Stripped("http2-settings"),
        ),
        ("underscore", get("X_Id: 7\r\n"), Stripped("x_id")),
        ("obs-text passes", get("X: caf\u{e9}\r\n"), Forwarded("x: caf\u{e9}")),
        ("200 headers", get(&many), Rejected(431)),
        ("97 headers", get(&within_limit), Forwarded("x-94: y")),
        ("70 KB header", get(&huge), Rejected(431)),
        ("CONNECT", "CONNECT a:80 HTTP/1.1\r\nHost: a\r\n\r\n".into(), Rejected(405)),
        (
            "spoofed address",
            get("X-Forwarded-For: 8.8.8.8\r\n"),
            Forwarded("x-forwarded-for: 127.0.0.1\n"),
        ),
        ("spoofed host", get("X-Forwarded-Host: evil\r\n"), Forwarded("x-forwarded-host: a\n")),
        (
            "spoofed protocol",
            get("X-Forwarded-Proto: https\r\n"),
            Forwarded("x-forwarded-proto: http\n"),
        ),
        ("Forwarded", get("Forwarded: for=8.8.8.8\r\n"), Stripped("8.8.8.8")),
        ("X-Real-IP", get("X-Real-IP: 8.8.8.8\r\n"), Stripped("8.8.8.8")),
    ])
    .await;
}

#[tokio::test]
async fn rejection_keeps_pipeline_order() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let good = "POST /one HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab";
    let response =
        fixture.send_raw(format!("{good}{good}GET / HTTP/1.1\r\n\r\n{good}").as_bytes()).await;
    let order: Vec<_> = response.matches("HTTP/1.1 ").collect();
    assert_eq!(order.len(), 3, "{response}");
    assert_eq!(response.matches("HTTP/1.1 200").count(), 2, "{response}");
    assert!(response.rfind("HTTP/1.1 400") > response.rfind("HTTP/1.1 200"), "{response}");
    assert!(response.contains("the host header is missing"), "{response}");
}

#[tokio::test]
async fn client_cannot_forge_placeholder_request() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let (status, body) = fixture.get("refused", "/").await;
    assert_eq!(status, 200);
    assert!(body.contains("host: refused"), "{body}");
}

#[tokio::test]
async fn times_out_slow_head() {
    let options = synod_proxy::ProxyOptions {
        head_timeout: std::time::Duration::from_millis(50),
        ..Default::default()
    };
    let config = crate::support::config(&[], synod_routing::UpstreamProtocol::Http1, None);
    let fixture = TestProxy::with_config(config, options);
    let mut socket = fixture.connect().await;
    socket.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n").await.unwrap();
    let response = read_to_end(&mut socket).await;
    assert!(response.starts_with("HTTP/1.1 408"), "{response}");
}

#[tokio::test]
async fn idle_timeout_ignores_pending_request() {
    let (release, released) = tokio::sync::watch::channel(false);
    let upstream = crate::support::serve(move |_| {
        let mut released = released.clone();
        async move {
            released.wait_for(|open| *open).await.unwrap();
            http::Response::new(http_body_util::Full::from("late"))
        }
    })
    .await;
    let options = synod_proxy::ProxyOptions {
        idle_timeout: std::time::Duration::from_millis(30),
        ..Default::default()
    };
    let fixture =
        TestProxy::with_config(crate::support::config_for_host("a", &[upstream]), options);
    let mut waiting = fixture.connect().await;
    waiting.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    // This connection opens later, so when it times out, the waiting one has been quiet for even
    // longer.
    let mut idle = fixture.connect().await;
    idle.write_all(b"OPTIONS /none HTTP/1.1\r\nHost: b\r\n\r\n").await.unwrap();
    assert!(read_to_end(&mut idle).await.starts_with("HTTP/1.1 404"));
    release.send(true).unwrap();
    read_until(&mut waiting, "late").await;
    assert_eq!(read_to_end(&mut waiting).await, "", "should close once idle");
}
