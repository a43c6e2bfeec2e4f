//! Requests and connections that wait while the only instance of a service is replaced.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use synod_proxy::ProxyOptions;
use synod_routing::{
    ClusterIndex, ListenerConfig, RouteTable, RouteTarget, RoutingConfig, UpstreamProtocol,
};
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::support::{
    OK_RESPONSE, TestProxy, cluster, config, gated_endpoint, parse_response, read_to_end,
    read_until, route, scripted_endpoint, text_endpoint, with_timeout,
};

const POST: &[u8] =
    b"POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 2\r\n\r\nhi";

/// Returns a configuration in which the service's only instance is being replaced.
fn replacing_config(protocol: UpstreamProtocol, timeout: Option<Duration>) -> RoutingConfig {
    let target = RouteTarget { cluster: ClusterIndex(0), weight: 1 };
    let listener = match protocol {
        UpstreamProtocol::Tcp => ListenerConfig::Tcp(ClusterIndex(0)),
        UpstreamProtocol::Http1 | UpstreamProtocol::Http2 => {
            let timeout = timeout.map(synod_routing::RouteTimeout::Idle);
            let all = synod_routing::HttpRoute { timeout, ..route("*", "/", vec![target]) };
            ListenerConfig::Http(RouteTable::new([all]))
        }
    };
    let mut cluster = cluster("shop/stock", &[], protocol);
    cluster.is_being_replaced = true;
    RoutingConfig::new(1, BTreeMap::from([("main".to_owned(), listener)]), vec![cluster]).unwrap()
}

/// Returns a configuration with a ready instance at `address`.
fn ready_config(protocol: UpstreamProtocol, address: SocketAddr) -> RoutingConfig {
    let listener = ListenerConfig::Tcp(ClusterIndex(0));
    match protocol {
        UpstreamProtocol::Tcp => {
            let cluster = cluster("shop/stock", &[address], protocol);
            RoutingConfig::new(2, BTreeMap::from([("main".to_owned(), listener)]), vec![cluster])
                .unwrap()
        }
        UpstreamProtocol::Http1 | UpstreamProtocol::Http2 => config(&[address], protocol, None),
    }
}

/// Starts a proxy whose service has just lost its only instance.
async fn proxy_during_replacement(
    protocol: UpstreamProtocol,
    timeout: Option<Duration>,
    options: ProxyOptions,
) -> TestProxy {
    let fixture =
        TestProxy::with_config(ready_config(protocol, text_endpoint("before").await), options);
    fixture.proxy.apply(replacing_config(protocol, timeout));
    fixture
}

async fn wait_for_held_requests(fixture: &TestProxy, count: u64) {
    with_timeout(async {
        while fixture.proxy.listener_stats()["main"].requests_in_flight < count {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

async fn wait_for_open_connections(fixture: &TestProxy, count: u64) {
    with_timeout(async {
        while fixture.proxy.listener_stats()["main"].connections_open != count {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn requests_wait_for_the_next_instance() {
    let fixture =
        proxy_during_replacement(UpstreamProtocol::Http1, None, ProxyOptions::default()).await;
    let mut clients = [fixture.connect().await, fixture.connect().await];
    for client in &mut clients {
        client.write_all(POST).await.unwrap();
    }
    wait_for_held_requests(&fixture, 2).await;
    // An unrelated configuration change keeps the requests held.
    fixture.proxy.apply(replacing_config(UpstreamProtocol::Http1, None));
    fixture.proxy.apply(ready_config(UpstreamProtocol::Http1, text_endpoint("back").await));
    for client in &mut clients {
        let (status, body) = parse_response(&read_to_end(client).await);
        assert_eq!((status, &*body), (200, "back"));
    }
}

#[tokio::test]
async fn connections_to_tcp_ports_wait_for_the_next_instance() {
    let fixture =
        proxy_during_replacement(UpstreamProtocol::Tcp, None, ProxyOptions::default()).await;
    let mut client = fixture.connect().await;
    client.write_all(b"ping\n").await.unwrap();
    wait_for_open_connections(&fixture, 1).await;
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "ping\n").await;
        socket.write_all(b"pong\n").await.unwrap();
    });
    fixture.proxy.apply(ready_config(UpstreamProtocol::Tcp, upstream.await));
    assert_eq!(read_to_end(&mut client).await, "pong\n");
}

#[tokio::test]
async fn hold_timeout_starts_when_last_instance_is_lost() {
    let options =
        ProxyOptions { hold_timeout: Duration::from_millis(100), ..ProxyOptions::default() };
    let fixture = proxy_during_replacement(UpstreamProtocol::Http1, None, options).await;
    let (status, body) = parse_response(&fixture.send_raw(POST).await);
    assert_eq!(status, 503);
    assert!(body.contains("no ready instance of shop/stock: stock-0-3 restarts"), "{body}");
    // The hold timeout has passed, so further requests fail immediately.
    fixture.proxy.apply(replacing_config(UpstreamProtocol::Http1, None));
    let start = std::time::Instant::now();
    let attempts = 20;
    for _ in 0..attempts {
        assert_eq!(parse_response(&fixture.send_raw(POST).await).0, 503);
    }
    assert!(start.elapsed() < Duration::from_millis(100) * attempts, "each request was held again");
}

#[tokio::test]
async fn route_timeout_limits_hold() {
    let timeout = Some(Duration::from_millis(50));
    let fixture =
        proxy_during_replacement(UpstreamProtocol::Http1, timeout, ProxyOptions::default()).await;
    let (status, body) = parse_response(&fixture.send_raw(POST).await);
    assert_eq!(status, 503, "no instance was slow: {body}");
    assert!(body.contains("no ready instance of shop/stock"), "{body}");
}

#[tokio::test]
async fn does_not_hold_during_first_start() {
    let fixture = TestProxy::with_config(
        replacing_config(UpstreamProtocol::Http1, None),
        ProxyOptions::default(),
    );
    assert_eq!(parse_response(&fixture.send_raw(POST).await).0, 503);
}

#[tokio::test]
async fn limits_number_of_held_requests() {
    let options = ProxyOptions { held_max: 1, ..ProxyOptions::default() };
    let fixture = proxy_during_replacement(UpstreamProtocol::Http1, None, options).await;
    let mut first = fixture.connect().await;
    first.write_all(POST).await.unwrap();
    wait_for_held_requests(&fixture, 1).await;
    assert_eq!(parse_response(&fixture.send_raw(POST).await).0, 503);
    fixture.proxy.apply(ready_config(UpstreamProtocol::Http1, text_endpoint("back").await));
    assert_eq!(parse_response(&read_to_end(&mut first).await).0, 200);
}

#[tokio::test]
async fn released_request_frees_its_slot() {
    let options = ProxyOptions { held_max: 1, ..ProxyOptions::default() };
    let fixture = proxy_during_replacement(UpstreamProtocol::Http1, None, options).await;
    let (mut first, mut second) = (fixture.connect().await, fixture.connect().await);
    first.write_all(POST).await.unwrap();
    wait_for_held_requests(&fixture, 1).await;
    let (slow, mut has_request, release) = gated_endpoint().await;
    fixture.proxy.apply(ready_config(UpstreamProtocol::Http1, slow));
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    // The instance is replaced before it responds.
    fixture.proxy.apply(replacing_config(UpstreamProtocol::Http1, None));
    second.write_all(POST).await.unwrap();
    wait_for_held_requests(&fixture, 2).await;
    fixture.proxy.apply(ready_config(UpstreamProtocol::Http1, text_endpoint("back").await));
    assert_eq!(parse_response(&read_to_end(&mut second).await), (200, "back".to_owned()));
    release.send_replace(true);
    assert_eq!(parse_response(&read_to_end(&mut first).await).0, 200);
}

#[tokio::test]
async fn closed_connection_frees_its_slot() {
    let options = ProxyOptions { held_max: 1, ..ProxyOptions::default() };
    let fixture = proxy_during_replacement(UpstreamProtocol::Tcp, None, options).await;
    let mut first = fixture.connect().await;
    first.write_all(b"never answered").await.unwrap();
    wait_for_open_connections(&fixture, 1).await;
    drop(first);
    wait_for_open_connections(&fixture, 0).await;
    let mut second = fixture.connect().await;
    wait_for_open_connections(&fixture, 1).await;
    let upstream = scripted_endpoint(|number, mut socket| async move {
        socket.write_all(format!("connection {number}").as_bytes()).await.unwrap();
    });
    fixture.proxy.apply(ready_config(UpstreamProtocol::Tcp, upstream.await));
    assert_eq!(read_to_end(&mut second).await, "connection 0");
}

#[tokio::test]
async fn held_requests_do_not_block_shutdown() {
    let fixture =
        proxy_during_replacement(UpstreamProtocol::Http1, None, ProxyOptions::default()).await;
    let mut client = fixture.connect().await;
    client.write_all(POST).await.unwrap();
    wait_for_held_requests(&fixture, 1).await;
    let shutdown = fixture.proxy.shutdown(Duration::from_secs(3600));
    let ((), response) =
        with_timeout(async { tokio::join!(shutdown, read_to_end(&mut client)) }).await;
    assert_eq!(parse_response(&response).0, 503);
}

#[tokio::test]
async fn waits_for_new_instance_to_listen() {
    let address = reserved_address();
    let fixture = TestProxy::new(&[address]);
    let mut client = fixture.connect().await;
    client.write_all(POST).await.unwrap();
    wait_for_held_requests(&fixture, 1).await;
    let listener = TcpListener::bind(address).await.unwrap();
    let serving = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        read_until(&mut socket, "hi").await;
        socket.write_all(OK_RESPONSE).await.unwrap();
    };
    let ((), response) =
        with_timeout(async { tokio::join!(serving, read_to_end(&mut client)) }).await;
    assert_eq!(parse_response(&response), (200, "ok".to_owned()));
}

#[tokio::test]
async fn retries_refused_request_on_next_instance() {
    let gone = reserved_address();
    let fixture = TestProxy::new(&[gone]);
    let mut client = fixture.connect().await;
    client.write_all(POST).await.unwrap();
    wait_for_held_requests(&fixture, 1).await;
    fixture.proxy.apply(replacing_config(UpstreamProtocol::Http1, None));
    fixture.proxy.apply(ready_config(UpstreamProtocol::Http1, text_endpoint("next").await));
    assert_eq!(parse_response(&read_to_end(&mut client).await), (200, "next".to_owned()));
}
