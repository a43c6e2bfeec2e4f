//! Who may connect.

use http::{Method, Request};
use http_body_util::Full;
use synod_rest::Token;
use synod_serve::{ConnectionIo, Front as _, FrontConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::home::{Home, SECRET};

/// What the TCP listener answers to these headers: a status and a code.
async fn tcp(home: &Home, headers: &[(&str, &str)]) -> (u16, String) {
    let mut request = Request::builder().method(Method::GET).uri("/v1/version");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::default()).expect("well-formed");
    let answer = home.open_tcp(request).await.whole().await;
    let body: serde_json::Value = serde_json::from_slice(&answer.body).expect("JSON");
    (answer.status.as_u16(), body["code"].as_str().unwrap_or("").to_owned())
}

#[tokio::test]
async fn tcp_asks_for_the_token_the_host_and_the_origin() {
    let home = Home::new().await;
    let (bearer, port) = (format!("Bearer {SECRET}"), home.port);
    let token = ("authorization", bearer.as_str());
    let ours = format!("localhost:{port}");
    let host = ("host", ours.as_str());
    let origin = format!("http://{ours}");
    let said = |status: u16, code: &str| (status, code.to_owned());
    assert_eq!(tcp(&home, &[host, token]).await, said(200, ""));
    assert_eq!(tcp(&home, &[host, token, ("origin", &origin)]).await, said(200, ""));
    assert_eq!(tcp(&home, &[host]).await, said(401, "unauthorized"));
    let wrong = ("authorization", "Bearer 0123456789abcdef0123456789abcdee");
    assert_eq!(tcp(&home, &[host, wrong]).await, said(401, "unauthorized"));
    let rebound = format!("evil.example:{port}");
    let refused = tcp(&home, &[("host", &rebound), token]).await;
    assert_eq!(refused, said(403, "host-not-allowed"));
    let refused = tcp(&home, &[host, token, ("origin", "http://evil.example")]).await;
    assert_eq!(refused, said(403, "origin-not-allowed"));
}

#[tokio::test]
async fn what_is_served_beside_asks_for_the_same() {
    let home = Home::new().await;
    let request = || Request::get("/api/greeting").header("host", "localhost");
    let send = |request: http::request::Builder| async {
        home.open_tcp(request.body(Full::default()).expect("well-formed")).await.whole().await
    };
    send(request()).await.problem(401, "unauthorized");
    let answer = send(request().header("authorization", format!("Bearer {SECRET}"))).await;
    assert_eq!(&answer.body[..], b"hello");
}

#[tokio::test]
async fn who_connects_beyond_loopback_is_hung_up_on() {
    let home = Home::new().await;
    let (mut client, server) = tokio::io::duplex(4096);
    client.write_all(b"GET /v1/version HTTP/1.1\r\nhost: localhost\r\n\r\n").await.expect("room");
    let front = home.api.for_holders(Token::new(SECRET).expect("long enough"));
    tokio::spawn(front.serve(FrontConnection::new(ConnectionIo::Pipe(server))));
    let read = tokio::time::timeout(crate::home::PATIENCE, client.read(&mut [0])).await;
    assert_eq!(read.expect("it is hung up on").expect("a clean end"), 0, "nothing is answered");
}

#[tokio::test]
async fn the_unix_socket_checks_host_and_origin_too() {
    let home = Home::new().await;
    let send = async |headers: &[(&str, &str)]| {
        let mut request = Request::get("/v1/version");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::default()).expect("well-formed");
        home.open(request).await.whole().await
    };
    assert_eq!(send(&[("host", "localhost")]).await.status.as_u16(), 200);
    send(&[("host", "evil.example")]).await.problem(403, "host-not-allowed");
    let foreign = [("host", "localhost"), ("origin", "null")];
    send(&foreign).await.problem(403, "origin-not-allowed");
}

#[tokio::test]
async fn asking_for_the_end_is_answered_and_heard() {
    let home = Home::new().await;
    let answer = home.send(Method::POST, "/v1/shutdown").await;
    assert_eq!(answer.status.as_u16(), 202);
    let heard = tokio::time::timeout(crate::home::PATIENCE, home.api.shutdown_requested()).await;
    heard.expect("the daemon hears it");
    assert_eq!(home.shutdown().await.0, Vec::<&str>::new());
}

#[tokio::test]
async fn an_idle_end_waits_for_the_last_app() {
    let home = Home::new().await;
    home.apply_shop().await;
    let answer = home.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(answer, serde_json::json!({ "stopping": false }));
    home.forget("shop").await;
    let answer = home.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(answer, serde_json::json!({ "stopping": true }));
    let heard = tokio::time::timeout(crate::home::PATIENCE, home.api.shutdown_requested()).await;
    heard.expect("the daemon hears it");
}

#[tokio::test]
async fn an_idle_end_comes_when_an_app_that_is_going_has_gone() {
    let home = Home::new().await;
    home.apply_shop().await;
    home.send(Method::DELETE, "/v1/apps/shop").await.json();
    let answer = home.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(answer, serde_json::json!({ "stopping": false }));
    home.forget("shop").await;
    let heard = tokio::time::timeout(crate::home::PATIENCE, home.api.shutdown_requested()).await;
    heard.expect("the daemon ends by itself");
}

#[tokio::test]
async fn a_daemon_that_ends_for_want_of_apps_takes_none() {
    let home = Home::new().await;
    home.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    let apply = serde_json::json!({ "app": crate::home::shop() });
    // It is answered when another daemon can be started. Connections are served in turn.
    let (answer, _) = tokio::join!(home.post("/v1/apply", &apply), async {
        home.get("/v1/version").await.json();
        home.shutdown().await
    });
    answer.problem(503, "ended");
    assert!(home.jobs().apps().await.expect("the store is there").is_empty());
}

#[tokio::test]
async fn a_daemon_started_by_hand_stays_when_idle() {
    let home = Home::with(false).await;
    let answer = home.send(Method::POST, "/v1/shutdown?if_idle=true").await.json();
    assert_eq!(answer, serde_json::json!({ "stopping": false }));
    let answer = home.send(Method::POST, "/v1/shutdown").await.json();
    assert_eq!(answer, serde_json::json!({ "stopping": true }));
}
