//! Retries, deadlines, ejection and balancing.

use std::future::pending;
use std::net::SocketAddr;

use http::Response;
use http_body_util::{BodyExt, Full};
use synod_registry::AddressKey;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{Harness, echo_backend, row};
use crate::support::{read_to_end, read_until, scripted_endpoint, serve};

/// Starts a gateway with a route to `api`, whose first instance fails as the path says.
async fn start(service: &str, route: &str) -> Harness {
    let harness = Harness::start(&format!(
        "[service.api]\nrun = 'true'\nports = {{ http = 'auto' }}\n{service}\n\
         [route.api]\npath = '/'\nto = 'api'\n{route}"
    ))
    .await;
    harness.register("api", 0, faulty_backend().await).await;
    harness
}

async fn faulty_backend() -> SocketAddr {
    serve(|request| async move {
        let (parts, body) = request.into_parts();
        drop(body.collect().await);
        let response = match &parts.uri.path()[1..] {
            "hang" => pending().await,
            "unavailable" => Response::builder().header("grpc-status", "14"),
            status => Response::builder().status(status),
        };
        response.header("x-backend", "faulty").body(Full::default()).unwrap()
    })
    .await
}

/// Returns the retries and ejections since the last call.
fn take_counts(harness: &Harness) -> (u64, u64) {
    let (stats, _) = harness.gateway.take_traffic();
    (stats.iter().map(|it| it.retries).sum(), stats.iter().map(|it| it.ejections).sum())
}

#[tokio::test]
async fn retries_only_what_the_settings_allow() {
    let harness =
        start("retry.attempts = 2", "retry = { methods = ['GET', 'PUT'], backoff = '1ms' }").await;
    let address = AddressKey::service("shop", "api", "http").to_string();
    for (row, retries) in [
        (row("GET /503").status(503), 2),
        (row("GET /503").via(&address).status(503), 1),
        (row("GET /unavailable"), 2),
        (row("GET /500").status(500), 0),
        (row("POST /503").status(503), 0),
        (row("PUT /503").body("small").status(503), 2),
        (row("PUT /503").body(vec![0; 70_000]).status(503), 0),
    ] {
        harness.check([row.clone().backend("faulty")]).await;
        assert_eq!(take_counts(&harness).0, retries, "{:?}", row.request.into_parts().0);
    }
    harness.check(vec![row("GET /503").status(503); 20]).await;
    assert!(take_counts(&harness).0 <= 20, "the budget limits retries");
}

#[tokio::test]
async fn retry_replays_the_body_on_another_instance() {
    let harness = start("retry = { attempts = 2, methods = ['POST'] }", "").await;
    harness.register("api", 1, echo_backend("good").await).await;
    let rows = vec![row("POST /503").body("order").expect("/json/body", "order"); 4];
    harness.check(rows.clone()).await;
    let closing = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "order").await;
    });
    harness.register("api", 0, closing.await).await;
    harness.check(rows).await;
    let (_, spans) = harness.gateway.take_traffic();
    assert_eq!(spans.iter().filter(|span| span.retries == 1).count(), 4);
}

#[tokio::test]
async fn attempts_time_out_until_the_circuit_opens() {
    let breaker = "breaker = { failures = 2, eject = '1m', max_ejected = '100%' }";
    let harness = start(breaker, "retry = { attempts = 5, timeout = '20ms' }").await;
    harness
        .check([
            row("GET /hang").status(504).returns("x-synod-cause", "timeout"),
            row("GET /200").status(503).returns("x-synod-cause", "circuit_open"),
        ])
        .await;
    let (_, spans) = harness.gateway.take_traffic();
    assert_eq!((spans[0].retries, spans[0].ejections), (1, 1));
}

#[tokio::test]
async fn ejection_ignores_client_faults_and_survives_new_endpoints() {
    let harness =
        start("breaker = { failures = 1, eject = '1m', max_ejected = '100%' }", "deadline = '1m'")
            .await;
    let mut socket = TcpStream::connect(harness.address("gateway")).await.unwrap();
    let head = "POST /hang HTTP/1.1\r\nHost: shop.localhost\r\nTransfer-Encoding: chunked\r\n";
    socket.write_all(format!("{head}Expect: 100-continue\r\n\r\n").as_bytes()).await.unwrap();
    read_until(&mut socket, "100 Continue").await;
    socket.write_all(b"not a chunk\r\n").await.unwrap();
    read_to_end(&mut socket).await;
    harness
        .check([
            row("GET /400").status(400),
            row("GET /hang")
                .header("synod-timeout-ms", "20")
                .status(504)
                .returns("x-synod-cause", "deadline_exceeded"),
            row("GET /200").header("synod-timeout-ms", "0").status(504),
            row("GET /504").header("synod-timeout-ms", "30000").status(504),
            row("POST /hang")
                .header("content-type", "application/grpc")
                .header("grpc-timeout", "20m")
                .returns("grpc-status", "4"),
            row("GET /500").status(500),
            row("GET /200").status(503),
        ])
        .await;
    harness.register("api", 1, echo_backend("good").await).await;
    harness.check(vec![row("GET /200").backend("good"); 4]).await;
    assert_eq!(take_counts(&harness), (0, 1));
}

#[tokio::test]
async fn instance_that_misses_the_deadline_is_ejected() {
    let harness = start(
        "breaker = { failures = 1, eject = '1m', max_ejected = '100%' }",
        "deadline = '100ms'",
    )
    .await;
    // On a busy machine, an instance may get too little of a deadline to be blamed.
    for _ in 0..100 {
        if harness.send(&row("GET /hang")).await.status() == 503 {
            break;
        }
    }
    assert_eq!(take_counts(&harness), (0, 1));
}

#[tokio::test]
async fn caller_can_only_shorten_the_deadline() {
    let harness = Harness::start("[route.api]\npath = '/'\nto = 'api'\ndeadline = '100s'").await;
    for (content_type, name, value, max) in [
        ("text/plain", "synod-timeout-ms", "soon", 100_000),
        ("text/plain", "synod-timeout-ms", "18446744073709551615", 100_000),
        ("text/plain", "synod-timeout-ms", "50000", 50_000),
        ("application/grpc", "grpc-timeout", "1H", 100_000),
        ("application/grpc", "grpc-timeout", "50S", 50_000),
    ] {
        let response = harness
            .send(&row("POST /").header("content-type", content_type).header(name, value))
            .await;
        let echo: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
        let millis: u32 =
            echo["headers"][name].as_str().unwrap().trim_end_matches('m').parse().unwrap();
        assert!((max - 20_000..=max).contains(&millis), "{value} became {millis}");
    }
}

#[tokio::test]
async fn latency_balancing_avoids_fast_failures() {
    let harness = start("balance = 'latency'", "").await;
    harness.register("api", 1, echo_backend("good").await).await;
    let mut failures = 0;
    for _ in 0..40 {
        failures += u32::from(harness.send(&row("GET /503")).await.status() == 503);
    }
    assert!(failures < 10, "{failures}");
}
