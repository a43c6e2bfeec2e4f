//! Routes that join the responses of several services.

use std::future::pending;
use std::sync::Arc;

use http::Response;
use http_body_util::Full;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{Barrier, mpsc};

use super::{Harness, row};
use crate::support::{read_to_end, read_until, scripted_endpoint, serve, with_timeout};

const ORDER: &str = r#"{"buyer": 12345678901234567890123, "note": "a&b/..", "total": 1.10}"#;

const MANIFEST: &str = r#"
[route.page]
path = "/page/{id}"
aggregate.order = "web:/{id}"
aggregate.buyer = "api:/users/{order.buyer}?note={order.note}"

[route.one]
path = "/one/{id}"
aggregate.it = "web:/{id}"
retry.attempts = 2

[route.partial]
path = "/partial"
aggregate.echo = "api:/"
aggregate.tips = { call = "web:/hang", optional = true, timeout = "20ms" }
aggregate.offers = "api:/{tips.id}"

[route.both]
path = "/both"
aggregate.a = "web:/barrier"
aggregate.b = "web:/barrier"

[route.private]
path = "/private/{id}"
auth.keys.consumers.acme = "secret.key"
aggregate.echo = "canary:/items/{id}"
"#;
const KEY: &str = "0123456789abcdef0123456789abcdef";

async fn start() -> Harness {
    let harness = Harness::with_secrets(MANIFEST, &[("key", KEY)]).await;
    let barrier = Arc::new(Barrier::new(2));
    let backend = serve(move |request| {
        let barrier = barrier.clone();
        async move {
            let (status, body) = match &request.uri().path()[1..] {
                "barrier" => ("200", barrier.wait().await.is_leader().to_string()),
                "dots" => ("200", r#"{"buyer": "..", "note": ""}"#.to_owned()),
                "hang" => pending().await,
                "large" => ("200", format!("\"{}\"", "x".repeat(1 << 20))),
                "order" => ("200", ORDER.to_owned()),
                "trailing" => ("200", r#"1,"admin":true"#.to_owned()),
                status => (status, String::new()),
            };
            Response::builder().status(status).body(Full::from(body)).unwrap()
        }
    });
    harness.register("web", 0, backend.await).await;
    harness
}

#[tokio::test]
async fn joins_parts_and_reports_failures() {
    start()
        .await
        .check([
            row("GET /one/order")
                .expect("/text", format!("{{\"it\":{ORDER}}}"))
                .returns("content-type", "application/json")
                .returns("synod-missing-parts", None),
            row("GET /page/order?x=1")
                .expect("/json/buyer/path", "/users/12345678901234567890123?note=a%26b%2F.."),
            row("GET /x/..//one;v=1/%6Frder").expect("/json/it/note", "a&b/.."),
            row("GET /both"),
            row("GET /partial")
                .returns("synod-missing-parts", "offers, tips")
                .expect("/json/echo/backend", "api"),
            row("GET /one/204").expect("/text", r#"{"it":null}"#),
            row("HEAD /one/204").returns("content-length", "11").expect("/text", ""),
            row("POST /one/order").status(405).returns("allow", "GET, HEAD"),
            row("GET /one/404").status(404).returns("x-synod-cause", "part_failed"),
            row("GET /one/500").status(502),
            row("GET /one/302").status(502),
            row("GET /one/200").status(502),
            row("GET /one/large").status(502),
            row("GET /one/trailing").status(502),
            row("GET /one/hang").header("synod-timeout-ms", "20").status(504),
            row("GET /one/a%2Fb").status(400),
            row("GET /one/a%0Ab").status(400),
            row("GET /page/dots").status(502),
            row("GET /private/1").status(401),
            row("GET /private/a%3Fb")
                .header("x-api-key", KEY)
                .header("synod-consumer", "other")
                .header("if-none-match", "*")
                .header("range", "bytes=0-1")
                .header("accept-encoding", "gzip")
                .expect("/json/echo/path", "/items/a%3Fb")
                .expect("/json/echo/headers/synod-consumer", "acme")
                .expect("/json/echo/headers/x-forwarded-for", "127.0.0.1")
                .expect("/json/echo/headers/if-none-match", Value::Null)
                .expect("/json/echo/headers/range", Value::Null)
                .expect("/json/echo/headers/accept-encoding", "identity"),
        ])
        .await;
}

#[tokio::test]
async fn calls_are_child_spans_with_their_retries() {
    let harness = start().await;
    let response = harness.send(&row("GET /page/order")).await;
    let [order, buyer, page] = harness.gateway.take_traffic().1.try_into().unwrap();
    for (child, service) in [(&order, "shop/web"), (&buyer, "shop/api")] {
        assert_eq!(
            (child.trace, child.parent, &*child.service),
            (page.trace, Some(page.span), service)
        );
    }
    let (trace, span) = (u128::from_be_bytes(page.trace), u64::from_be_bytes(buyer.span));
    let body: Value = serde_json::from_slice(response.body()).unwrap();
    assert_eq!(body["buyer"]["headers"]["traceparent"], format!("00-{trace:032x}-{span:016x}-01"));

    harness.check([row("GET /one/503").status(503)]).await;
    assert_eq!(harness.gateway.take_traffic().1[0].retries, 1);
}

#[tokio::test]
async fn disconnect_cancels_the_calls() {
    let harness = start().await;
    let (sender, mut calls) = mpsc::channel(2);
    let backend = scripted_endpoint(move |_, mut socket| {
        let sender = sender.clone();
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            sender.send(socket).await.unwrap();
        }
    });
    harness.register("web", 0, backend.await).await;
    let mut client = TcpStream::connect(harness.address("gateway")).await.unwrap();
    client.write_all(b"GET /both HTTP/1.1\r\nHost: shop.localhost\r\n\r\n").await.unwrap();
    let calls = [with_timeout(calls.recv()).await, with_timeout(calls.recv()).await];
    client.set_zero_linger().unwrap();
    drop(client);
    for call in calls {
        read_to_end(&mut call.unwrap()).await;
    }
}
