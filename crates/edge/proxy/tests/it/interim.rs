//! Tests interim (1xx) responses (RFC 9110 §15.2).

use http::Response;
use http_body_util::Full;
use synod_proxy::ProxyOptions;
use synod_routing::UpstreamProtocol;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

use crate::support::{
    FrozenClock, OK_RESPONSE, TestProxy, config, echo_endpoint, read_to_end, read_until,
    scripted_endpoint, serve,
};

const HINTS: &[u8] = b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\
    Connection: x-id\r\nX-Id: 7\r\nContent-Length: 9\r\n\r\n";
const FORWARDED_HINTS: &str = "HTTP/1.1 103 Early Hints\r\nlink: </a.css>; rel=preload\r\n\r\n";

#[tokio::test]
async fn forwards_early_hints_immediately() {
    let (release, released) = watch::channel(false);
    let upstream = scripted_endpoint(move |_, mut socket| {
        let mut released = released.clone();
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            socket.write_all(HINTS).await.unwrap();
            released.wait_for(|is_released| *is_released).await.unwrap();
            socket.write_all(OK_RESPONSE).await.unwrap();
        }
    });
    let fixture = TestProxy::new(&[upstream.await]);
    let mut client = fixture.connect().await;
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n").await, FORWARDED_HINTS);
    release.send_replace(true);
    assert!(read_until(&mut client, "ok").await.starts_with("HTTP/1.1 200"));
}

/// Starts a proxy whose service sends two interim responses and a body of `size` bytes in one
/// write.
async fn proxy_with_interim_responses(size: usize) -> TestProxy {
    let upstream = scripted_endpoint(move |_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let head =
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {size}\r\n\r\n");
        let processing = b"HTTP/1.1 102 Processing\r\n\r\n";
        let all = [processing, HINTS, head.as_bytes(), &vec![b'~'; size]].concat();
        socket.write_all(&all).await.unwrap();
    });
    TestProxy::new(&[upstream.await])
}

#[tokio::test]
async fn interim_responses_keep_pipeline_order() {
    let get = "GET / HTTP/1.1\r\nHost: a\r\n";
    let requests = format!("{get}\r\n{get}\r\n{get}Connection: close\r\n\r\n");
    for size in [1, 3_000_000] {
        let all = proxy_with_interim_responses(size).await.send_raw(requests.as_bytes()).await;
        let start = format!("HTTP/1.1 102 Processing\r\n\r\n{FORWARDED_HINTS}HTTP/1.1 200 OK\r\n");
        let responses: Vec<_> = all.split(&start).skip(1).collect();
        assert_eq!(responses.len(), 3, "{size}");
        for response in responses {
            assert!(response.split_once("\r\n\r\n").unwrap().1 == "~".repeat(size), "{size}");
        }
    }
}

#[tokio::test]
async fn http_1_0_client_gets_no_interim_response() {
    let response =
        proxy_with_interim_responses(1).await.send_raw(b"GET / HTTP/1.0\r\nHost: a\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.0 200"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn http2_service_can_reject_before_body() {
    let _clock = FrozenClock::new();
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n";
    let rejecting =
        serve(|_| async { Response::builder().status(417).body(Full::default()).unwrap() });
    let fixture = TestProxy::with_config(
        config(&[rejecting.await], UpstreamProtocol::Http2, None),
        ProxyOptions::default(),
    );
    let mut client = fixture.connect().await;
    client.write_all(head).await.unwrap();
    let response = read_until(&mut client, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 417"), "{response}");
}

#[tokio::test]
async fn http2_service_gets_body_after_continue_timeout() {
    let fixture = TestProxy::with_config(
        config(&[echo_endpoint().await], UpstreamProtocol::Http2, None),
        ProxyOptions::default(),
    );
    let mut client = fixture.connect().await;
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\
        Connection: close\r\n\r\n";
    client.write_all(head).await.unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(b"hello").await.unwrap();
    assert!(read_to_end(&mut client).await.ends_with("\n\nhello"));
}
