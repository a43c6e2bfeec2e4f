//! What the proxy tells of the requests that it served.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use synod_base::hex;
use synod_proxy::{Options, RequestSpan, Served, UNANSWERED};
use synod_routing::UpstreamProtocol;
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;

use crate::world::{
    OK, SOON, StillClock, World, config, echo, holding, only_for, read_until, scripted,
};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// The spans of requests, as soon as there are so many: a request is counted before its answer leaves.
fn spans<const N: usize>(world: &World) -> [RequestSpan; N] {
    world.proxy.take_spans().try_into().expect("one for each request")
}

fn statuses(served: &Served) -> Vec<(u16, u64)> {
    served.answers.clone().into_iter().collect()
}

#[tokio::test]
async fn each_service_and_route_is_counted_also_when_the_configuration_is_replaced() {
    let endpoint = echo().await;
    let world = World::new(&[endpoint]);
    world.get("shop.localhost", "/").await;
    world.proxy.apply(only_for("shop.localhost", &[endpoint]));
    world.get("shop.localhost", "/").await;
    world.get("other.localhost", "/").await;
    let served = world.proxy.take_served();
    let by_service: BTreeMap<_, _> = served.iter().map(|one| (&*one.service, one)).collect();
    assert_eq!(statuses(by_service["shop/stock"]), [(200, 2)]);
    assert_eq!(
        (&*by_service["shop/stock"].route, statuses(by_service[""])),
        ("all", vec![(404, 1)])
    );
    assert_eq!(by_service["shop/stock"].latencies.iter().sum::<u64>(), 2);
    assert_eq!(world.proxy.take_served(), []);
}

#[tokio::test]
async fn a_request_without_a_trace_begins_one() {
    let world = World::new(&[echo().await]);
    let (_, echoed) = world.get("shop.localhost", "/orders/7?secret=1").await;
    let [span] = spans(&world);
    let header = format!("traceparent: 00-{}-{}-01\n", hex(&span.trace), hex(&span.span));
    assert!(echoed.contains(&header), "{echoed}");
    assert_eq!((&*span.service, &*span.route, &*span.path), ("shop/stock", "all", "/orders/7"));
    assert_eq!((&*span.method, span.status, span.parent), ("GET", 200, None));
    assert_eq!(span.instance.as_deref(), Some("stock-0"));
}

#[tokio::test]
async fn a_trace_goes_on_and_one_that_nobody_records_is_left_alone() {
    let world = World::new(&[echo().await]);
    let ask = async |traces: &str| {
        let request = format!(
            "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{traces}tracestate: some=thing\r\n\r\n"
        );
        world.raw(request.as_bytes()).await
    };
    let sampled = ask(&format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\n")).await;
    assert!(sampled.contains(TRACE) && sampled.contains("some=thing"), "{sampled}");
    let [span] = spans(&world);
    assert_eq!(span.parent.map(u64::from_be_bytes), Some(0x00f0_67aa_0ba9_02b7));
    assert!(sampled.contains(&format!("-{:016x}-01", u64::from_be_bytes(span.span))), "{sampled}");

    let unsampled = format!("00-{TRACE}-00f067aa0ba902b7-00");
    let answer = ask(&format!("traceparent: {unsampled}\r\n")).await;
    assert!(answer.contains(&unsampled), "{answer}");
    assert_eq!(world.proxy.take_spans(), []);

    // Two are none, and what belongs to them means nothing.
    let twice = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\n").repeat(2);
    let answer = ask(&twice).await;
    assert!(!answer.contains(TRACE) && !answer.contains("some=thing"), "{answer}");
}

#[tokio::test]
async fn failures_and_slow_requests_are_told_also_of_traces_that_nobody_records() {
    let free = reserved_address();
    let world = World::new(&[free]);
    let request = format!(
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\ntraceparent: 00-{TRACE}-00f067aa0ba902b7-00\r\n\r\n"
    );
    tokio::time::pause();
    let answer = world.raw(request.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    let [span] = spans(&world);
    let (cause, reason) = span.cause.expect("the answer is the proxy's own");
    assert_eq!(cause, "connect_failed");
    assert!(reason.contains("stock-0 of shop/stock took no connection"), "{reason}");
    assert!(span.held_us > 0 && span.held_us <= span.took_us, "{} {}", span.held_us, span.took_us);

    let clock = StillClock::new();
    let slow = scripted(async |_, mut socket| {
        read_until(&mut socket, "\r\n\r\n").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        drop(socket.write_all(OK).await);
    });
    let world =
        World::with(config(&[slow.await], UpstreamProtocol::Http1, None), Options::default());
    let passing = async {
        loop {
            clock.pass(Duration::from_millis(100)).await;
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = world.raw(request.as_bytes()) => {}
        () = passing => {}
    }
    let [span] = spans(&world);
    assert_eq!((span.status, span.cause), (200, None));
    assert!(span.took_us >= 1_000_000, "{}", span.took_us);
}

#[tokio::test]
async fn no_more_than_a_sample_is_recorded_here_and_services_may_record_all() {
    let world = World::new(&[echo().await]);
    tokio::time::pause();
    let _clock = StillClock::new();
    for _ in 0..250 {
        let (_, echoed) = world.get("shop.localhost", "/").await;
        let header = echoed.lines().find(|line| line.starts_with("traceparent: "));
        assert!(header.is_some_and(|header| header.ends_with("-01")), "{echoed}");
    }
    let (served, spans) = (world.proxy.take_served(), world.proxy.take_spans());
    assert_eq!(statuses(&served[0]), [(200, 250)]);
    assert_eq!(spans.len(), 100);

    // The service's span is a part of the caller's, since there will be none between them.
    let header = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01");
    let request = format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{header}\r\n\r\n");
    let answer = world.raw(request.as_bytes()).await;
    assert!(answer.contains(&header), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn the_failures_of_others_leave_a_service_some_spans() {
    let _clock = StillClock::new();
    let world = World::with(only_for("shop.localhost", &[]), Options::default());
    for _ in 0..250 {
        world.get("other.localhost", "/").await;
    }
    assert_eq!(world.proxy.take_spans().len(), 205);
    assert_eq!(world.get("shop.localhost", "/").await.0, 503);
    let [span] = spans(&world);
    assert_eq!(span.service, "shop/stock");
}

/// The span of the only request, and how it was counted, once the proxy has given it up.
async fn given_up(world: &World) -> (RequestSpan, Vec<(u16, u64)>) {
    let give_up = std::time::Instant::now() + SOON;
    while world.proxy.counts()["main"].requests_in_flight > 0 {
        assert!(std::time::Instant::now() < give_up, "the request goes on");
        tokio::task::yield_now().await;
    }
    let [span] = spans(world);
    (span, statuses(&world.proxy.take_served()[0]))
}

#[tokio::test(start_paused = true)]
async fn a_request_that_hangs_until_its_client_leaves_counts_against_the_service() {
    let clock = StillClock::new();
    let (endpoint, mut has_request, _release) = holding().await;
    let world = World::new(&[endpoint]);
    let mut client = world.connect().await;
    client.write_all(b"GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    has_request.wait_for(|has| *has).await.unwrap();
    clock.pass(Duration::from_secs(3)).await;
    drop(client);
    // By its answer the proxy has seen what came before.
    assert!(world.raw(b"what?\r\n\r\n").await.starts_with("HTTP/1.1 400"));
    drop((world.proxy.take_spans(), world.proxy.take_served()));
    clock.pass(Options::default().half_closed_max + Duration::from_secs(1)).await;
    let (span, counted) = given_up(&world).await;
    assert_eq!((span.status, counted), (UNANSWERED, vec![(UNANSWERED, 1)]));
    let line = "the client left after 3.0 s, and stock-0 of shop/stock had not answered";
    assert_eq!(span.cause, Some(("client_left".into(), line.into())));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_early_or_leaves_a_stream_is_no_failure_of_the_service() {
    let grpc = ("content-type", "application/grpc");
    for (headers, waits_ms, status) in [
        (&[][..], 1000, UNANSWERED),
        (&[], 200, 499),
        (&[("accept", "text/event-stream")], 5000, 499),
        (&[grpc], 5000, 499),
        (&[grpc, ("grpc-timeout", "5S")], 5000, UNANSWERED),
    ] {
        let clock = StillClock::new();
        let (endpoint, mut has_request, _release) = holding().await;
        let world = World::new(&[endpoint]);
        let io = TokioIo::new(world.connect().await);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        let request = headers.iter().fold(Request::get("http://a/"), |request, (name, value)| {
            request.header(*name, *value)
        });
        let answer = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap());
        has_request.wait_for(|has| *has).await.unwrap();
        clock.pass(Duration::from_millis(waits_ms)).await;
        drop(answer);
        let (span, counted) = given_up(&world).await;
        assert_eq!((span.status, counted), (status, vec![(status, 1)]), "{headers:?}");
    }
}

#[tokio::test]
async fn an_answer_that_is_cut_off_has_a_failed_span() {
    let endpoint = scripted(async |_, mut socket| {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart").await.unwrap();
    });
    let world = World::new(&[endpoint.await]);
    world.raw(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let [head, rest] = spans(&world);
    assert_eq!((head.has_failed(), rest.has_failed(), rest.parent), (false, true, Some(head.span)));
    assert_ne!(head.span, rest.span);
    let (_, line) = rest.cause.expect("it says why");
    assert!(line.starts_with("the answer of shop/stock was cut off: "), "{line}");
    assert_eq!(statuses(&world.proxy.take_served()[0]), [(200, 1)]);

    let unsampled = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-00");
    world.raw(format!("GET / HTTP/1.1\r\nHost: a\r\n{unsampled}\r\n\r\n").as_bytes()).await;
    let [only] = spans(&world);
    assert_eq!(only.parent.map(u64::from_be_bytes), Some(0x00f0_67aa_0ba9_02b7));
}

#[tokio::test]
async fn a_failure_names_its_trace_to_the_client() {
    let request = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let world = World::new(&[]);
    let answer = world.raw(request).await;
    let [span] = spans(&world);
    let header = format!("x-synod-trace: {:032x}\r\n", u128::from_be_bytes(span.trace));
    assert!(answer.contains(&header), "{answer}");
    let answer = World::new(&[echo().await]).raw(request).await;
    assert!(!answer.contains("x-synod-trace"), "{answer}");
}
