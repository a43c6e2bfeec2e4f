//! Tests configuration changes, listener changes and shutdown with requests in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_proxy::ProxyOptions;
use synod_routing::{ClusterIndex, ListenerConfig, RoutingConfig, UpstreamProtocol};
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::support::{
    OK_RESPONSE, TestProxy, cluster, config, gated_endpoint, read_to_end, read_until,
    scripted_endpoint, text_endpoint, with_timeout,
};

/// Longer than any test.
const LONG_TIMEOUT: Duration = Duration::from_secs(3600);
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";

#[tokio::test]
async fn request_keeps_its_original_config() {
    let (old, mut has_request, release) = gated_endpoint().await;
    let fixture = TestProxy::new(&[old]);
    let mut socket = fixture.connect().await;
    socket.write_all(GET).await.unwrap();
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    fixture.proxy.apply(config(&[text_endpoint("new").await], UpstreamProtocol::Http1, None));
    release.send(true).unwrap();
    assert!(read_until(&mut socket, "ok").await.starts_with("HTTP/1.1 200"));
    socket.write_all(GET).await.unwrap();
    read_until(&mut socket, "new").await;
}

#[tokio::test]
async fn withdrawal_completes_with_last_request() {
    let [(old, mut old_has_request, old_release), (kept, mut kept_has_request, kept_release)] =
        [gated_endpoint().await, gated_endpoint().await];
    let options = ProxyOptions { drain_timeout: LONG_TIMEOUT, ..ProxyOptions::default() };
    let fixture =
        TestProxy::with_config(config(&[old, kept], UpstreamProtocol::Http1, None), options);
    let mut clients = [fixture.connect().await, fixture.connect().await];
    for client in &mut clients {
        client.write_all(GET).await.unwrap();
    }
    with_timeout(old_has_request.wait_for(|received| *received)).await.unwrap();
    with_timeout(kept_has_request.wait_for(|received| *received)).await.unwrap();

    let withdrawal = fixture.proxy.apply(config(&[kept], UpstreamProtocol::Http1, None));
    assert!(!withdrawal.is_drained());
    assert!(fixture.proxy.apply(config(&[kept], UpstreamProtocol::Http1, None)).is_drained());
    // The request to the remaining endpoint does not delay the withdrawal, although it uses the old
    // configuration.
    old_release.send(true).unwrap();
    with_timeout(withdrawal.drained()).await;
    kept_release.send(true).unwrap();
    for client in &mut clients {
        read_until(client, "ok").await;
    }
    // An idle connection does not delay a withdrawal either.
    assert!(fixture.proxy.apply(config(&[], UpstreamProtocol::Http1, None)).is_drained());
}

#[tokio::test]
async fn reroutes_request_queued_for_withdrawn_endpoint() {
    let (old, mut has_request, release) = gated_endpoint().await;
    let options = ProxyOptions {
        upstream_requests_max: 1,
        connect_timeout: LONG_TIMEOUT,
        ..ProxyOptions::default()
    };
    let fixture = TestProxy::with_config(config(&[old], UpstreamProtocol::Http1, None), options);
    let mut first = fixture.connect().await;
    first.write_all(GET).await.unwrap();
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    let mut second = fixture.connect().await;
    second.write_all(GET).await.unwrap();
    with_timeout(async {
        while fixture.proxy.listener_stats()["main"].requests_in_flight < 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    fixture.proxy.apply(config(&[text_endpoint("new").await], UpstreamProtocol::Http1, None));
    read_until(&mut second, "new").await;
    release.send(true).unwrap();
    read_until(&mut first, "ok").await;
}

#[tokio::test]
async fn does_not_retry_on_withdrawn_endpoint() {
    let (received, mut has_second) = watch::channel(false);
    let (close, closed) = watch::channel(false);
    let old = scripted_endpoint(move |_, mut socket| {
        let (received, mut closed) = (received.clone(), closed.clone());
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            socket.write_all(OK_RESPONSE).await.unwrap();
            read_until(&mut socket, "\r\n\r\n").await;
            received.send_replace(true);
            closed.wait_for(|closed| *closed).await.unwrap();
        }
    })
    .await;
    let fixture = TestProxy::new(&[old]);
    let mut client = fixture.connect().await;
    client.write_all(GET).await.unwrap();
    read_until(&mut client, "ok").await;
    client.write_all(GET).await.unwrap();
    with_timeout(has_second.wait_for(|received| *received)).await.unwrap();
    fixture.proxy.apply(config(&[text_endpoint("new").await], UpstreamProtocol::Http1, None));
    close.send(true).unwrap();
    read_until(&mut client, "new").await;
}

#[tokio::test]
async fn retries_on_next_endpoint_after_connection_closes() {
    // The endpoint responds once, and then closes every connection on its next request.
    let dying = scripted_endpoint(|number, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        if number == 0 {
            socket.write_all(OK_RESPONSE).await.unwrap();
            read_until(&mut socket, "\r\n\r\n").await;
        }
    })
    .await;
    let fixture = TestProxy::new(&[dying, text_endpoint("other").await]);
    let mut client = fixture.connect().await;
    for response in ["ok", "other", "other"] {
        client.write_all(GET).await.unwrap();
        read_until(&mut client, response).await;
    }
    assert_eq!(fixture.proxy.listener_stats()["main"].retries, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swaps_under_load_fail_no_request() {
    let endpoints = [text_endpoint("even").await, text_endpoint("odd").await];
    let fixture = TestProxy::new(&endpoints[..1]);
    let (stop, stopped) = watch::channel(false);
    let mut clients = Vec::new();
    for _ in 0..8 {
        let (address, stopped) = (fixture.address, stopped.clone());
        clients.push(tokio::spawn(async move {
            let mut socket = TcpStream::connect(address).await.unwrap();
            let mut served = 0;
            while !*stopped.borrow() {
                socket.write_all(GET).await.unwrap();
                let response = read_until(&mut socket, "\r\n\r\n").await;
                assert!(response.starts_with("HTTP/1.1 200"), "{response}");
                if response.ends_with("\r\n\r\n") {
                    read_until(&mut socket, if response.contains("h: 3") { "odd" } else { "even" })
                        .await;
                }
                served += 1;
            }
            served
        }));
    }
    let served = || fixture.proxy.listener_stats()["main"].responses[1];
    for round in 0..200 {
        let before = served();
        fixture.proxy.apply(config(
            &endpoints[round % 2..=round % 2],
            UpstreamProtocol::Http1,
            None,
        ));
        with_timeout(async {
            while served() < before + 5 {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }
    stop.send(true).unwrap();
    let mut total = 0;
    for client in clients {
        total += client.await.unwrap();
    }
    assert!(total >= 1000, "{total}");
    assert_eq!(served(), total);
}

#[tokio::test]
async fn adds_and_removes_listeners() {
    let fixture = TestProxy::new(&[text_endpoint("ok").await]);
    let address = fixture.proxy.listen("second", reserved_address()).unwrap();
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(GET).await.unwrap();
    let response = read_until(&mut socket, "no_route").await;
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    fixture.proxy.close_listener("second");
    assert_eq!(fixture.proxy.address("second"), None);
    // Both the idle connection and the port are closed.
    read_to_end(&mut socket).await;
    with_timeout(async {
        while TcpStream::connect(address).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(fixture.get("a", "/").await.0, 200);
}

#[tokio::test]
async fn bind_error_names_listener() {
    let fixture = TestProxy::new(&[]);
    let error = fixture.proxy.listen("second", fixture.address).unwrap_err();
    let expected = format!("listener `second` cannot be bound to {}", fixture.address);
    assert!(error.to_string().starts_with(&expected), "{error}");
}

#[tokio::test]
async fn shutdown_finishes_requests_and_stops_accepting() {
    let (upstream, mut has_request, release) = gated_endpoint().await;
    let fixture = TestProxy::new(&[upstream]);
    let mut idle = fixture.connect().await;
    let mut socket = fixture.connect().await;
    socket.write_all(GET).await.unwrap();
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    let clients = async {
        assert_eq!(read_to_end(&mut idle).await, "");
        release.send(true).unwrap();
        let response = read_to_end(&mut socket).await;
        assert!(response.ends_with("ok"), "{response}");
    };
    with_timeout(async {
        tokio::join!(fixture.proxy.shutdown(crate::support::TEST_TIMEOUT), clients)
    })
    .await;
    assert!(TcpStream::connect(fixture.address).await.is_err());
}

#[tokio::test]
async fn shutdown_aborts_requests_after_deadline() {
    let (upstream, mut has_request, _release) = gated_endpoint().await;
    let fixture = TestProxy::new(&[upstream]);
    let mut socket = fixture.connect().await;
    socket.write_all(GET).await.unwrap();
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    with_timeout(fixture.proxy.shutdown(Duration::from_millis(20))).await;
    assert_eq!(read_to_end(&mut socket).await, "");
}

#[tokio::test]
async fn tcp_listeners_copy_bytes() {
    let upstream = scripted_endpoint(|_, mut socket| async move {
        socket.write_all(b"220 hello\n").await.unwrap();
        read_until(&mut socket, "quit\n").await;
        socket.write_all(b"bye\n").await.unwrap();
    })
    .await;
    let listeners = BTreeMap::from([("main".to_owned(), ListenerConfig::Tcp(ClusterIndex(0)))]);
    let clusters = vec![cluster("shop/db", &[upstream], UpstreamProtocol::Tcp)];
    let fixture = TestProxy::with_config(
        RoutingConfig::new(1, listeners, clusters).unwrap(),
        Default::default(),
    );
    let mut socket = fixture.connect().await;
    read_until(&mut socket, "hello\n").await;
    socket.write_all(b"quit\n").await.unwrap();
    assert_eq!(read_to_end(&mut socket).await, "bye\n");
}
