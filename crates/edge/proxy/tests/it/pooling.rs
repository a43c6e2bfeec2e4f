//! Tests the reuse of upstream connections, and retries when they close.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use synod_proxy::ProxyOptions;
use synod_routing::UpstreamProtocol;
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::support::{
    TestProxy, config, read_to_end, read_until, scripted_endpoint, text_endpoint, with_timeout,
};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

async fn exchange(socket: &mut TcpStream, request: &str) -> String {
    socket.write_all(request.as_bytes()).await.unwrap();
    read_until(socket, "\r\n\r\n").await
}

fn get() -> &'static str {
    "GET / HTTP/1.1\r\nHost: a\r\n\r\n"
}

#[tokio::test]
async fn connections_are_reused() {
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = connections.clone();
    let upstream = scripted_endpoint(move |number, mut socket| {
        counter.store(number + 1, Ordering::Relaxed);
        async move {
            loop {
                read_until(&mut socket, "\r\n\r\n").await;
                socket.write_all(OK).await.unwrap();
            }
        }
    })
    .await;
    let fixture = TestProxy::new(&[upstream]);
    for _ in 0..3 {
        let mut socket = fixture.connect().await;
        for _ in 0..3 {
            socket.write_all(get().as_bytes()).await.unwrap();
            read_until(&mut socket, "ok").await;
        }
    }
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

/// Starts an endpoint that responds to a connection's first request, and closes it after reading
/// the second.
async fn endpoint_closing_on_second_request(
    requests: watch::Sender<usize>,
) -> std::net::SocketAddr {
    scripted_endpoint(move |_, mut socket| {
        let requests = requests.clone();
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            requests.send_modify(|count| *count += 1);
            socket.write_all(OK).await.unwrap();
            read_until(&mut socket, "\r\n\r\n").await;
            requests.send_modify(|count| *count += 1);
        }
    })
    .await
}

#[tokio::test]
async fn retries_safe_request_after_close() {
    let (requests, request_count) = watch::channel(0);
    let fixture = TestProxy::new(&[endpoint_closing_on_second_request(requests).await]);
    let mut socket = fixture.connect().await;
    socket.write_all(get().as_bytes()).await.unwrap();
    read_until(&mut socket, "ok").await;
    socket.write_all(get().as_bytes()).await.unwrap();
    let response = read_until(&mut socket, "ok").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(*request_count.borrow(), 3, "the second request was sent twice");
    assert_eq!(fixture.proxy.listener_stats()["main"].retries, 1);
}

#[tokio::test]
async fn does_not_retry_unsafe_request() {
    let (requests, request_count) = watch::channel(0);
    let fixture = TestProxy::new(&[endpoint_closing_on_second_request(requests).await]);
    let mut socket = fixture.connect().await;
    socket.write_all(get().as_bytes()).await.unwrap();
    read_until(&mut socket, "ok").await;
    let post = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab";
    let response = exchange(&mut socket, post).await;
    assert!(response.starts_with("HTTP/1.1 502"), "{response}");
    assert_eq!(*request_count.borrow(), 2);
}

#[tokio::test]
async fn unsafe_request_avoids_closed_connection() {
    let (closed, mut is_closed) = watch::channel(false);
    let upstream = scripted_endpoint(move |number, mut socket| {
        let closed = closed.clone();
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            socket.write_all(OK).await.unwrap();
            if number == 0 {
                drop(socket);
                closed.send_replace(true);
            } else {
                read_to_end(&mut socket).await;
            }
        }
    })
    .await;
    let fixture = TestProxy::new(&[upstream]);
    let mut socket = fixture.connect().await;
    socket.write_all(get().as_bytes()).await.unwrap();
    read_until(&mut socket, "ok").await;
    with_timeout(is_closed.wait_for(|closed| *closed)).await.unwrap();
    let post = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab";
    socket.write_all(post.as_bytes()).await.unwrap();
    let response = read_until(&mut socket, "ok").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[tokio::test]
async fn skips_unreachable_endpoint() {
    let unreachable = reserved_address();
    let fixture = TestProxy::new(&[unreachable, text_endpoint("here").await]);
    for _ in 0..4 {
        assert_eq!(fixture.get("a", "/").await, (200, "here".to_owned()));
    }
    let options = ProxyOptions { listen_timeout: Duration::ZERO, ..ProxyOptions::default() };
    let single_endpoint =
        TestProxy::with_config(config(&[unreachable], UpstreamProtocol::Http1, None), options);
    let response = single_endpoint
        .send_raw(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.contains("x-synod-cause: connect_failed"), "{response}");
    assert!(response.contains("failed to connect to stock-0 of shop/stock"), "{response}");
}

#[tokio::test]
async fn rejects_requests_over_concurrency_limit() {
    let upstream =
        scripted_endpoint(|_, mut socket| async move { drop(read_to_end(&mut socket).await) });
    let options = ProxyOptions {
        upstream_requests_max: 1,
        connect_timeout: Duration::from_millis(50),
        ..ProxyOptions::default()
    };
    let fixture =
        TestProxy::with_config(config(&[upstream.await], UpstreamProtocol::Http1, None), options);
    let mut first = fixture.connect().await;
    first.write_all(get().as_bytes()).await.unwrap();
    with_timeout(async {
        while fixture.proxy.listener_stats()["main"].requests_in_flight == 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let (status, body) = fixture.get("a", "/").await;
    assert_eq!(status, 503);
    assert!(body.contains("overloaded"), "{body}");
}
