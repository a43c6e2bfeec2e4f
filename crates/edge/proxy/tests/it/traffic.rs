//! Tests the proxy's request statistics and spans.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use synod_base::hex;
use synod_proxy::{NO_RESPONSE, ProxyOptions, RequestSpan, RouteStats};
use synod_routing::UpstreamProtocol;
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;

use crate::support::{
    FrozenClock, OK_RESPONSE, TEST_TIMEOUT, TestProxy, config, config_for_host, echo_endpoint,
    gated_endpoint, read_until, scripted_endpoint,
};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Takes exactly `N` spans. No wait is needed, because a request is recorded before its response is
/// sent.
fn take_spans<const N: usize>(fixture: &TestProxy) -> [RequestSpan; N] {
    fixture.proxy.take_spans().try_into().expect("one span per request")
}

fn statuses(stats: &RouteStats) -> Vec<(u16, u64)> {
    stats.responses.clone().into_iter().collect()
}

#[tokio::test]
async fn counts_by_route_across_config_changes() {
    let endpoint = echo_endpoint().await;
    let fixture = TestProxy::new(&[endpoint]);
    fixture.get("shop.localhost", "/").await;
    fixture.proxy.apply(config_for_host("shop.localhost", &[endpoint]));
    fixture.get("shop.localhost", "/").await;
    fixture.get("other.localhost", "/").await;
    let stats = fixture.proxy.take_route_stats();
    let by_service: BTreeMap<_, _> = stats.iter().map(|route| (&*route.service, route)).collect();
    assert_eq!(statuses(by_service["shop/stock"]), [(200, 2)]);
    assert_eq!(
        (&*by_service["shop/stock"].route, statuses(by_service[""])),
        ("all", vec![(404, 1)])
    );
    assert_eq!(by_service["shop/stock"].latencies.iter().sum::<u64>(), 2);
    assert_eq!(fixture.proxy.take_route_stats(), []);
}

#[tokio::test]
async fn starts_trace_if_missing() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let (_, echoed) = fixture.get("shop.localhost", "/orders/7?secret=1").await;
    let [span] = take_spans(&fixture);
    let header = format!("traceparent: 00-{}-{}-01\n", hex(&span.trace), hex(&span.span));
    assert!(echoed.contains(&header), "{echoed}");
    assert_eq!((&*span.service, &*span.route, &*span.path), ("shop/stock", "all", "/orders/7"));
    assert_eq!((&*span.method, span.status, span.parent), ("GET", 200, None));
    assert_eq!(span.instance.as_deref(), Some("stock-0"));
}

#[tokio::test]
async fn joins_sampled_trace_and_forwards_unsampled_one() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    let send = async |trace_headers: &str| {
        let request = format!(
            "GET / HTTP/1.1\r\n\
             Host: a\r\n\
             Connection: close\r\n\
             {trace_headers}tracestate: some=thing\r\n\r\n"
        );
        fixture.send_raw(request.as_bytes()).await
    };
    let sampled = send(&format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\n")).await;
    assert!(sampled.contains(TRACE) && sampled.contains("some=thing"), "{sampled}");
    let [span] = take_spans(&fixture);
    assert_eq!(span.parent.map(u64::from_be_bytes), Some(0x00f0_67aa_0ba9_02b7));
    assert!(sampled.contains(&format!("-{:016x}-01", u64::from_be_bytes(span.span))), "{sampled}");

    let unsampled = format!("00-{TRACE}-00f067aa0ba902b7-00");
    let response = send(&format!("traceparent: {unsampled}\r\n")).await;
    assert!(response.contains(&unsampled), "{response}");
    assert_eq!(fixture.proxy.take_spans(), []);

    // A repeated `traceparent` is invalid, so `tracestate` is dropped too.
    let twice = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\n").repeat(2);
    let response = send(&twice).await;
    assert!(!response.contains(TRACE) && !response.contains("some=thing"), "{response}");
}

#[tokio::test]
async fn records_failed_and_slow_requests_of_unsampled_traces() {
    let unreachable = reserved_address();
    let fixture = TestProxy::new(&[unreachable]);
    let request = format!(
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\ntraceparent: 00-{TRACE}-00f067aa0ba902b7-00\r\n\r\n"
    );
    tokio::time::pause();
    let response = fixture.send_raw(request.as_bytes()).await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    let [span] = take_spans(&fixture);
    let (cause, reason) = span.cause.expect("a proxy error has a cause");
    assert_eq!(cause, "connect_failed");
    assert!(reason.contains("failed to connect to stock-0 of shop/stock"), "{reason}");
    assert!(span.held_us > 0 && span.held_us <= span.took_us, "{} {}", span.held_us, span.took_us);

    let clock = FrozenClock::new();
    let slow = scripted_endpoint(async |_, mut socket| {
        read_until(&mut socket, "\r\n\r\n").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        drop(socket.write_all(OK_RESPONSE).await);
    });
    let fixture = TestProxy::with_config(
        config(&[slow.await], UpstreamProtocol::Http1, None),
        ProxyOptions::default(),
    );
    let advance_clock = async {
        loop {
            clock.advance(Duration::from_millis(100)).await;
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = fixture.send_raw(request.as_bytes()) => {}
        () = advance_clock => {}
    }
    let [span] = take_spans(&fixture);
    assert_eq!((span.status, span.cause), (200, None));
    assert!(span.took_us >= 1_000_000, "{}", span.took_us);
}

#[tokio::test]
async fn span_limit_does_not_clear_sampled_flag() {
    let fixture = TestProxy::new(&[echo_endpoint().await]);
    tokio::time::pause();
    let _clock = FrozenClock::new();
    for _ in 0..250 {
        let (_, echoed) = fixture.get("shop.localhost", "/").await;
        let header = echoed.lines().find(|line| line.starts_with("traceparent: "));
        assert!(header.is_some_and(|header| header.ends_with("-01")), "{echoed}");
    }
    let (stats, spans) = (fixture.proxy.take_route_stats(), fixture.proxy.take_spans());
    assert_eq!(statuses(&stats[0]), [(200, 250)]);
    assert_eq!(spans.len(), 100);

    // The gateway records no span, so the caller's span stays the parent.
    let header = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01");
    let request = format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{header}\r\n\r\n");
    let response = fixture.send_raw(request.as_bytes()).await;
    assert!(response.contains(&header), "{response}");
}

#[tokio::test(start_paused = true)]
async fn reserves_failure_spans_per_service() {
    let _clock = FrozenClock::new();
    let fixture =
        TestProxy::with_config(config_for_host("shop.localhost", &[]), ProxyOptions::default());
    for _ in 0..250 {
        fixture.get("other.localhost", "/").await;
    }
    assert_eq!(fixture.proxy.take_spans().len(), 205);
    assert_eq!(fixture.get("shop.localhost", "/").await.0, 503);
    let [span] = take_spans(&fixture);
    assert_eq!(span.service, "shop/stock");
}

/// Waits until the proxy abandons the only request. Returns its span and the status counts.
async fn wait_until_abandoned(fixture: &TestProxy) -> (RequestSpan, Vec<(u16, u64)>) {
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    while fixture.proxy.listener_stats()["main"].requests_in_flight > 0 {
        assert!(std::time::Instant::now() < deadline, "the request is still in flight");
        tokio::task::yield_now().await;
    }
    let [span] = take_spans(fixture);
    (span, statuses(&fixture.proxy.take_route_stats()[0]))
}

#[tokio::test(start_paused = true)]
async fn abandoned_slow_request_counts_as_failure() {
    let clock = FrozenClock::new();
    let (endpoint, mut has_request, _release) = gated_endpoint().await;
    let fixture = TestProxy::new(&[endpoint]);
    let mut client = fixture.connect().await;
    client.write_all(b"GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    has_request.wait_for(|received| *received).await.unwrap();
    clock.advance(Duration::from_secs(3)).await;
    drop(client);
    // This round trip ensures that the proxy has seen the disconnect.
    assert!(fixture.send_raw(b"what?\r\n\r\n").await.starts_with("HTTP/1.1 400"));
    drop((fixture.proxy.take_spans(), fixture.proxy.take_route_stats()));
    clock.advance(ProxyOptions::default().half_close_timeout + Duration::from_secs(1)).await;
    let (span, counts) = wait_until_abandoned(&fixture).await;
    assert_eq!((span.status, counts), (NO_RESPONSE, vec![(NO_RESPONSE, 1)]));
    let line = "the client disconnected after 3.0 s, and stock-0 of shop/stock had not responded";
    assert_eq!(span.cause, Some(("client_left".into(), line.into())));
}

#[tokio::test(start_paused = true)]
async fn early_or_stream_disconnect_is_not_failure() {
    let grpc = ("content-type", "application/grpc");
    for (headers, wait_ms, status) in [
        (&[][..], 1000, NO_RESPONSE),
        (&[], 200, 499),
        (&[("accept", "text/event-stream")], 5000, 499),
        (&[grpc], 5000, 499),
        (&[grpc, ("grpc-timeout", "5S")], 5000, NO_RESPONSE),
    ] {
        let clock = FrozenClock::new();
        let (endpoint, mut has_request, _release) = gated_endpoint().await;
        let fixture = TestProxy::new(&[endpoint]);
        let io = TokioIo::new(fixture.connect().await);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        let request = headers.iter().fold(Request::get("http://a/"), |request, (name, value)| {
            request.header(*name, *value)
        });
        let response = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap());
        has_request.wait_for(|received| *received).await.unwrap();
        clock.advance(Duration::from_millis(wait_ms)).await;
        drop(response);
        let (span, counts) = wait_until_abandoned(&fixture).await;
        assert_eq!((span.status, counts), (status, vec![(status, 1)]), "{headers:?}");
    }
}

#[tokio::test]
async fn truncated_response_has_failed_span() {
    let endpoint = scripted_endpoint(async |_, mut socket| {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart").await.unwrap();
    });
    let fixture = TestProxy::new(&[endpoint.await]);
    fixture.send_raw(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let [head_span, truncation_span] = take_spans(&fixture);
    assert_eq!(
        (head_span.has_failed(), truncation_span.has_failed(), truncation_span.parent),
        (false, true, Some(head_span.span))
    );
    assert_ne!(head_span.span, truncation_span.span);
    let (_, message) = truncation_span.cause.expect("the span has a cause");
    assert!(message.starts_with("the response from shop/stock was cut off: "), "{message}");
    assert_eq!(statuses(&fixture.proxy.take_route_stats()[0]), [(200, 1)]);

    let unsampled = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-00");
    fixture.send_raw(format!("GET / HTTP/1.1\r\nHost: a\r\n{unsampled}\r\n\r\n").as_bytes()).await;
    let [only] = take_spans(&fixture);
    assert_eq!(only.parent.map(u64::from_be_bytes), Some(0x00f0_67aa_0ba9_02b7));
}

#[tokio::test]
async fn error_response_includes_trace_id() {
    let request = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let fixture = TestProxy::new(&[]);
    let response = fixture.send_raw(request).await;
    let [span] = take_spans(&fixture);
    let header = format!("x-synod-trace: {:032x}\r\n", u128::from_be_bytes(span.trace));
    assert!(response.contains(&header), "{response}");
    let response = TestProxy::new(&[echo_endpoint().await]).send_raw(request).await;
    assert!(!response.contains("x-synod-trace"), "{response}");
}
