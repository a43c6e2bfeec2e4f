//! Tests of access control and shutdown.

use http::{Method, Request};
use http_body_util::Full;
use synod_rest::AdminToken;
use synod_serve::{ConnectionIo, Front as _, FrontConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixture::{ApiFixture, SECRET};

/// Sends `headers` over TCP, and returns the status and problem code.
async fn tcp_status(fixture: &ApiFixture, headers: &[(&str, &str)]) -> (u16, String) {
    let mut request = Request::builder().method(Method::GET).uri("/v1/version");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::default()).expect("well-formed");
    let response = fixture.open_tcp(request).await.read_to_end().await;
    let body: serde_json::Value = serde_json::from_slice(&response.body).expect("JSON");
    (response.status.as_u16(), body["code"].as_str().unwrap_or("").to_owned())
}

#[tokio::test]
async fn tcp_checks_token_host_and_origin() {
    let fixture = ApiFixture::new().await;
    let (bearer, port) = (format!("Bearer {SECRET}"), fixture.port);
    let token = ("authorization", bearer.as_str());
    let local_authority = format!("localhost:{port}");
    let host = ("host", local_authority.as_str());
    let origin = format!("http://{local_authority}");
    let expected = |status: u16, code: &str| (status, code.to_owned());
    assert_eq!(tcp_status(&fixture, &[host, token]).await, expected(200, ""));
    assert_eq!(tcp_status(&fixture, &[host, token, ("origin", &origin)]).await, expected(200, ""));
    assert_eq!(tcp_status(&fixture, &[host]).await, expected(401, "unauthorized"));
    let invalid = ("authorization", "Bearer 0123456789abcdef0123456789abcdee");
    assert_eq!(tcp_status(&fixture, &[host, invalid]).await, expected(401, "unauthorized"));
    let rebound = format!("evil.example:{port}");
    let refused = tcp_status(&fixture, &[("host", &rebound), token]).await;
    assert_eq!(refused, expected(403, "host-not-allowed"));
    let refused = tcp_status(&fixture, &[host, token, ("origin", "http://evil.example")]).await;
    assert_eq!(refused, expected(403, "origin-not-allowed"));
}

#[tokio::test]
async fn extra_routes_require_token() {
    let fixture = ApiFixture::new().await;
    let request = || Request::get("/api/greeting").header("host", "localhost");
    let send = |request: http::request::Builder| async {
        fixture
            .open_tcp(request.body(Full::default()).expect("well-formed"))
            .await
            .read_to_end()
            .await
    };
    send(request()).await.problem(401, "unauthorized");
    let response = send(request().header("authorization", format!("Bearer {SECRET}"))).await;
    assert_eq!(&response.body[..], b"hello");
}

#[tokio::test]
async fn closes_non_loopback_connections() {
    let fixture = ApiFixture::new().await;
    let (mut client, server) = tokio::io::duplex(4096);
    client
        .write_all(b"GET /v1/version HTTP/1.1\r\nhost: localhost\r\n\r\n")
        .await
        .expect("write request");
    let front = fixture.api.token_front(AdminToken::new(SECRET).expect("long enough"));
    tokio::spawn(front.serve(FrontConnection::new(ConnectionIo::Pipe(server))));
    let read = tokio::time::timeout(crate::fixture::TIMEOUT, client.read(&mut [0])).await;
    assert_eq!(read.expect("connection closes").expect("a clean end"), 0, "expected no response");
}

#[tokio::test]
async fn unix_socket_checks_host_and_origin() {
    let fixture = ApiFixture::new().await;
    let send = async |headers: &[(&str, &str)]| {
        let mut request = Request::get("/v1/version");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::default()).expect("well-formed");
        fixture.open(request).await.read_to_end().await
    };
    assert_eq!(send(&[("host", "localhost")]).await.status.as_u16(), 200);
    send(&[("host", "evil.example")]).await.problem(403, "host-not-allowed");
    let cross_origin = [("host", "localhost"), ("origin", "null")];
    send(&cross_origin).await.problem(403, "origin-not-allowed");
}

#[tokio::test]
async fn shutdown_request_notifies_daemon() {
    let fixture = ApiFixture::new().await;
    let response = fixture.send(Method::POST, "/v1/shutdown").await;
    assert_eq!(response.status.as_u16(), 202);
    let notified =
        tokio::time::timeout(crate::fixture::TIMEOUT, fixture.api.shutdown_requested()).await;
    notified.expect("shutdown is requested");
    assert_eq!(fixture.shutdown().await.0, Vec::<&str>::new());
}

#[tokio::test]
async fn idle_shutdown_requires_no_apps() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let response = fixture.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(response, serde_json::json!({ "stopping": false }));
    fixture.delete_app("shop").await;
    let response = fixture.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(response, serde_json::json!({ "stopping": true }));
    let notified =
        tokio::time::timeout(crate::fixture::TIMEOUT, fixture.api.shutdown_requested()).await;
    notified.expect("shutdown is requested");
}

#[tokio::test]
async fn idle_shutdown_waits_for_stopping_app() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    fixture.send(Method::DELETE, "/v1/apps/shop").await.json();
    let response = fixture.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(response, serde_json::json!({ "stopping": false }));
    fixture.delete_app("shop").await;
    let notified =
        tokio::time::timeout(crate::fixture::TIMEOUT, fixture.api.shutdown_requested()).await;
    notified.expect("the daemon exits by itself");
}

#[tokio::test]
async fn exiting_daemon_rejects_apply() {
    let fixture = ApiFixture::new().await;
    fixture.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    let apply = serde_json::json!({ "app": crate::fixture::shop() });
    // The apply blocks until shutdown. Connections are accepted in order, so it arrives first.
    let (response, _) = tokio::join!(fixture.post("/v1/apply", &apply), async {
        fixture.get("/v1/version").await.json();
        fixture.shutdown().await
    });
    response.problem(503, "ended");
    assert!(fixture.jobs().apps().await.expect("the store is there").is_empty());
}

#[tokio::test]
async fn foreground_daemon_ignores_idle_shutdown() {
    let fixture = ApiFixture::with_idle_exit(false).await;
    let response = fixture.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(response, serde_json::json!({ "stopping": false }));
    let response = fixture.send(Method::POST, "/v1/shutdown").await.json();
    assert_eq!(response, serde_json::json!({ "stopping": true }));
}
