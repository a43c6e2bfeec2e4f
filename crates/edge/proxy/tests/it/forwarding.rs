//! Tests the routing and forwarding of valid requests and their responses.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_proxy::ProxyOptions;
use synod_routing::{
    ClusterIndex, ListenerConfig, RouteTable, RouteTarget, RoutingConfig, UpstreamCluster,
    UpstreamProtocol,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

use crate::support::{
    TestProxy, cluster, config, echo_endpoint, read_to_end, read_until, route, scripted_endpoint,
    serve, text_endpoint,
};

const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";

fn http_config(table: RouteTable, clusters: Vec<UpstreamCluster>) -> RoutingConfig {
    let listeners = BTreeMap::from([("main".to_owned(), ListenerConfig::Http(table))]);
    RoutingConfig::new(1, listeners, clusters).unwrap()
}

fn target(cluster: usize) -> Vec<RouteTarget> {
    vec![RouteTarget { cluster: ClusterIndex(cluster), weight: 1 }]
}

#[tokio::test]
async fn routes_by_host_and_path() {
    let clusters = vec![
        cluster("shop/web", &[text_endpoint("web").await], UpstreamProtocol::Http1),
        cluster("shop/stock", &[text_endpoint("stock").await], UpstreamProtocol::Http1),
    ];
    let table = RouteTable::new([
        route("shop.localhost", "/", target(0)),
        route("shop.localhost", "/stock", target(1)),
        route("shop.localhost", "/stock/old", target(0)),
        route("stock.shop.localhost", "/", target(1)),
    ]);
    let fixture = TestProxy::with_config(http_config(table, clusters), ProxyOptions::default());
    for (host, path, expected) in [
        ("shop.localhost", "/", "web"),
        ("SHOP.localhost:8080", "/stocks", "web"),
        ("shop.localhost", "/stock;x=1/7", "stock"),
        ("shop.localhost", "/x/%2e%2e/stock", "stock"),
        ("shop.localhost", "/%73tock", "stock"),
        ("shop.localhost", "/stock/a%2fb", "stock"),
        ("shop.localhost", "/stock//old/7", "web"),
        ("stock.shop.localhost", "/", "stock"),
    ] {
        assert_eq!(fixture.get(host, path).await, (200, expected.to_owned()), "{host}{path}");
    }
    assert_eq!(fixture.get("shop.localhost", "/x%2fstock").await, (200, "web".to_owned()));
    for ambiguous in ["/stock%2f7", "/stock%2fold"] {
        assert_eq!(
            fixture.get("shop.localhost", ambiguous).await.0,
            400,
            "{ambiguous} is ambiguous"
        );
    }
    let (status, body) = fixture.get("other.localhost", "/x").await;
    assert_eq!(status, 404);
    assert!(body.contains("no route matches http://other.localhost/x"), "{body}");
}

#[tokio::test]
async fn balances_by_weight_and_round_robin() {
    let clusters = vec![
        cluster(
            "shop/old",
            &[text_endpoint("old0").await, text_endpoint("old1").await],
            UpstreamProtocol::Http1,
        ),
        cluster("shop/new", &[text_endpoint("new").await], UpstreamProtocol::Http1),
    ];
    let targets = vec![
        RouteTarget { cluster: ClusterIndex(0), weight: 90 },
        RouteTarget { cluster: ClusterIndex(1), weight: 10 },
    ];
    let table = RouteTable::new([route("*", "/", targets)]);
    let options = ProxyOptions { seed: Some(7), ..ProxyOptions::default() };
    let fixture = TestProxy::with_config(http_config(table, clusters), options);
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    let mut socket = fixture.connect().await;
    for _ in 0..400 {
        socket.write_all(GET).await.unwrap();
        let response = read_until(&mut socket, "\r\n\r\n").await;
        let body = if response.ends_with("\r\n\r\n") {
            let mut rest = [0; 4];
            let length = if response.contains("content-length: 3") { 3 } else { 4 };
            socket.read_exact(&mut rest[..length]).await.unwrap();
            String::from_utf8_lossy(&rest[..length]).into_owned()
        } else {
            response.split_once("\r\n\r\n").unwrap().1.to_owned()
        };
        *counts.entry(body).or_default() += 1;
    }
    let (old, new) = (counts["old0"] + counts["old1"], counts["new"]);
    assert_eq!(old + new, 400);
    assert!((25..=55).contains(&new), "about a tenth is new: {counts:?}");
    assert!(counts["old0"].abs_diff(counts["old1"]) <= 1, "round-robin should be even: {counts:?}");
}

#[tokio::test]
async fn explains_missing_instances() {
    let fixture = TestProxy::new(&[]);
    let request = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let response = fixture.send_raw(request).await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.contains("x-synod-cause: no_endpoints"), "{response}");
    assert!(response.contains("content-type: application/problem+json"), "{response}");
    let body: serde_json::Value =
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!(body["status"], 503);
    assert_eq!(body["cause"], "no_endpoints");
    assert_eq!(body["service"], "shop/stock");
    assert_eq!(
        body["detail"],
        "no ready instance of shop/stock: stock-0-3 restarts in 4s: exited with code 3"
    );
}

#[tokio::test]
async fn bodies_stream_both_ways() {
    // The endpoint responds to each chunk before the next is sent, so buffering would deadlock.
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "one").await;
        let head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nONE\r\n";
        socket.write_all(head).await.unwrap();
        read_until(&mut socket, "two").await;
        socket.write_all(b"3\r\nTWO\r\n0\r\n\r\n").await.unwrap();
        read_to_end(&mut socket).await;
    })
    .await;
    let fixture = TestProxy::new(&[upstream]);
    let mut socket = fixture.connect().await;
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n";
    socket.write_all(head).await.unwrap();
    read_until(&mut socket, "ONE").await;
    socket.write_all(b"3\r\ntwo\r\n0\r\n\r\n").await.unwrap();
    read_until(&mut socket, "0\r\n\r\n").await;
}

#[tokio::test]
async fn forwards_only_allowed_trailers() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        let head = read_until(&mut socket, "x-sum: 7\r\n\r\n").await;
        assert!(!head.contains("content-length"), "{head}");
        let response =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum, Host\r\n\r\n\
            2\r\nab\r\n0\r\nX-Sum: 8\r\nHost: evil\r\n\r\n";
        socket.write_all(response).await.unwrap();
        read_to_end(&mut socket).await;
    })
    .await;
    let fixture = TestProxy::new(&[upstream]);
    let request = b"POST / HTTP/1.1\r\nHost: a\r\nTE: trailers\r\nTrailer: X-Sum\r\n\
        Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nX-Sum: 7\r\n\r\n";
    let mut socket = fixture.connect().await;
    socket.write_all(request).await.unwrap();
    let response = read_until(&mut socket, "x-sum: 8\r\n\r\n").await;
    assert!(!response.contains("evil"), "{response}");
}

#[tokio::test]
async fn strips_hop_by_hop_response_headers() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: x-id\r\nX-Id: 7\r\n\
            Keep-Alive: timeout=5\r\nProxy-Authenticate: x\r\nX-Kept: 1\r\n\r\nok";
        socket.write_all(response).await.unwrap();
    })
    .await;
    let fixture = TestProxy::new(&[upstream]);
    let response =
        fixture.send_raw(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
    for stripped_header in ["x-id", "keep-alive", "proxy-authenticate"] {
        assert!(!response.contains(stripped_header), "{response}");
    }
    assert!(response.contains("x-kept: 1") && response.ends_with("ok"), "{response}");
}

const UPGRADE: &str =
    "GET /chat HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";

#[tokio::test]
async fn buffers_websocket_bytes_until_upgrade() {
    let (grant, granted) = watch::channel(false);
    let upstream = scripted_endpoint(move |_, mut socket| {
        let mut granted = granted.clone();
        async move {
            let head = read_until(&mut socket, "\r\n\r\n").await;
            assert!(head.contains("connection: upgrade"), "{head}");
            assert!(head.contains("upgrade: websocket"), "{head}");
            assert!(head.ends_with("\r\n\r\n"), "nothing is sent ahead: {head:?}");
            granted.wait_for(|open| *open).await.unwrap();
            let response = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n\
                Upgrade: websocket\r\nSec-WebSocket-Accept: x\r\n\r\nhello";
            socket.write_all(response).await.unwrap();
            read_until(&mut socket, "early and late").await;
            socket.write_all(b"bye").await.unwrap();
        }
    })
    .await;
    let fixture = TestProxy::new(&[upstream]);
    let mut socket = fixture.connect().await;
    socket.write_all(format!("{UPGRADE}early").as_bytes()).await.unwrap();
    grant.send(true).unwrap();
    let response = read_until(&mut socket, "hello").await;
    assert!(response.contains("sec-websocket-accept: x"), "{response}");
    assert!(response.contains("upgrade: websocket"), "{response}");
    socket.write_all(b" and late").await.unwrap();
    assert_eq!(read_to_end(&mut socket).await, "bye");
}

#[tokio::test]
async fn bytes_after_a_declined_upgrade_are_the_next_request() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let next = "GET /next HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let response = fixture.send_raw(format!("{UPGRADE}{next}").as_bytes()).await;
    assert!(response.contains("GET /chat"), "{response}");
    assert!(response.contains("GET /next"), "{response}");
    let response = fixture.send_raw(format!("{UPGRADE}GET / HTTP/1.1\r\n\r\n").as_bytes()).await;
    assert!(response.contains("HTTP/1.1 400"), "the next one is inspected too: {response}");
}

#[tokio::test]
async fn rejects_unrequested_upgrade() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let response = b"HTTP/1.1 101 Switching\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n";
        socket.write_all(response).await.unwrap();
        read_to_end(&mut socket).await;
    })
    .await;
    let (status, _) = TestProxy::new(&[upstream]).get("a", "/").await;
    assert_eq!(status, 502);
}

#[tokio::test]
async fn times_out_unresponsive_endpoint() {
    let upstream =
        scripted_endpoint(|_, mut socket| async move { drop(read_to_end(&mut socket).await) });
    let timeout = Some(Duration::from_millis(50));
    let config = config(&[upstream.await], UpstreamProtocol::Http1, timeout);
    let (status, body) =
        TestProxy::with_config(config, ProxyOptions::default()).get("localhost", "/").await;
    assert_eq!(status, 504);
    assert!(body.contains("shop/stock did not respond within 50ms"), "{body}");
}

#[tokio::test]
async fn times_out_stalled_response_body() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart").await.unwrap();
        read_to_end(&mut socket).await;
    });
    let timeout = Some(Duration::from_millis(200));
    let config = config(&[upstream.await], UpstreamProtocol::Http1, timeout);
    let fixture = TestProxy::with_config(config, ProxyOptions::default());
    let mut socket = fixture.connect().await;
    socket.write_all(GET).await.unwrap();
    let response = read_to_end(&mut socket).await;
    assert!(response.ends_with("part"), "{response}");
}

#[tokio::test]
async fn propagates_truncated_response() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let part = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\n";
        socket.write_all(part).await.unwrap();
    });
    let fixture = TestProxy::new(&[upstream.await]);
    let mut socket = fixture.connect().await;
    socket.write_all(GET).await.unwrap();
    let response = read_to_end(&mut socket).await;
    assert!(response.contains("part"), "{response}");
    assert!(!response.contains("\r\n0\r\n"), "it must not look complete: {response}");
}

#[tokio::test]
async fn malformed_response_returns_502() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(b"nonsense\r\n\r\n").await.unwrap();
        read_to_end(&mut socket).await;
    });
    let response = TestProxy::new(&[upstream.await])
        .send_raw(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        .await;
    assert!(response.starts_with("HTTP/1.1 502"), "{response}");
    assert!(response.contains("x-synod-cause: upstream_failed"), "{response}");
}

#[tokio::test]
async fn head_response_has_length_but_no_body() {
    let fixture = TestProxy::new(&[serve(|_| async {
        http::Response::new(http_body_util::Full::from("12345"))
    })
    .await]);
    let response =
        fixture.send_raw(b"HEAD / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
    assert!(response.contains("content-length: 5"), "{response}");
    assert!(response.ends_with("\r\n\r\n"), "{response}");
}
