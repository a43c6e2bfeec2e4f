//! Tests route timeouts on long-lived requests and streams, with a manually advanced clock.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use synod_proxy::ProxyOptions;
use synod_routing::{RouteTimeout, RoutingConfig, UpstreamProtocol};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::support::{
    FrozenClock, TestProxy, cluster, config_with_timeout, read_to_end, read_until,
    scripted_endpoint,
};

const TIMEOUT: Duration = Duration::from_secs(30);
const BELOW_TIMEOUT: Duration = Duration::from_secs(20);

/// An endpoint whose single connection the test reads and writes directly.
struct ManualEndpoint {
    address: SocketAddr,
    outgoing: UnboundedSender<&'static str>,
    incoming: UnboundedReceiver<String>,
}

impl ManualEndpoint {
    async fn new() -> Self {
        let (outgoing, outgoing_rx) = unbounded_channel::<&'static str>();
        let (incoming_tx, incoming) = unbounded_channel();
        let channels = Mutex::new(Some((outgoing_rx, incoming_tx)));
        let address = scripted_endpoint(move |_, mut socket| {
            let (mut outgoing_rx, incoming_tx) = channels.lock().take().expect("one connection");
            async move {
                let mut bytes = [0; 1024];
                loop {
                    tokio::select! {
                        Some(part) = outgoing_rx.recv() => socket.write_all(part.as_bytes()).await.unwrap(),
                        count = socket.read(&mut bytes) => match count {
                            Ok(count @ 1..) => {
                                let text = String::from_utf8_lossy(&bytes[..count]).into_owned();
                                drop(incoming_tx.send(text));
                            }
                            _ => return,
                        },
                    }
                }
            }
        })
        .await;
        Self { address, outgoing, incoming }
    }

    fn send(&self, part: &'static str) {
        self.outgoing.send(part).unwrap();
    }

    async fn receive_until(&mut self, suffix: &str) {
        let mut received = String::new();
        while !received.ends_with(suffix) {
            received += &self.incoming.recv().await.expect("the connection should stay open");
        }
    }

    /// Sends `request` through a proxy with an idle timeout, and waits until it arrives. Returns
    /// the proxy and the client's socket.
    async fn start_request(&mut self, request: &str) -> (TestProxy, TcpStream) {
        self.start_request_with_timeout(RouteTimeout::Idle(TIMEOUT), request).await
    }

    async fn start_request_with_timeout(
        &mut self,
        timeout: RouteTimeout,
        request: &str,
    ) -> (TestProxy, TcpStream) {
        let config = config_with_timeout(&[self.address], UpstreamProtocol::Http1, Some(timeout));
        let fixture = TestProxy::with_config(config, ProxyOptions::default());
        let mut client = fixture.connect().await;
        client.write_all(request.as_bytes()).await.unwrap();
        self.receive_until(
            request.rsplit("\r\n").next().filter(|body| !body.is_empty()).unwrap_or("\r\n"),
        )
        .await;
        (fixture, client)
    }
}

#[tokio::test(start_paused = true)]
async fn response_progress_resets_idle_timeout() {
    let clock = FrozenClock::new();
    let mut endpoint = ManualEndpoint::new().await;
    let (_fixture, mut client) = endpoint.start_request("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    clock.advance(BELOW_TIMEOUT).await;
    endpoint.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
    read_until(&mut client, "\r\n\r\n").await;
    for _ in 0..4 {
        clock.advance(BELOW_TIMEOUT).await;
        endpoint.send("4\r\npart\r\n");
        read_until(&mut client, "part\r\n").await;
    }
    clock.advance(TIMEOUT).await;
    assert_eq!(read_to_end(&mut client).await, "", "the idle response should time out");
}

#[tokio::test(start_paused = true)]
async fn upload_progress_resets_idle_timeout() {
    let clock = FrozenClock::new();
    let mut endpoint = ManualEndpoint::new().await;
    let post = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n.";
    let (_fixture, mut client) = endpoint.start_request(post).await;
    for _ in 0..4 {
        clock.advance(BELOW_TIMEOUT).await;
        client.write_all(b".").await.unwrap();
        endpoint.receive_until(".").await;
    }
    clock.advance(BELOW_TIMEOUT).await;
    endpoint.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
    read_until(&mut client, "ok").await;
}

#[tokio::test(start_paused = true)]
async fn stalled_upload_times_out() {
    let clock = FrozenClock::new();
    let mut endpoint = ManualEndpoint::new().await;
    let post = "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\n.";
    let (_fixture, mut client) = endpoint.start_request(post).await;
    clock.advance(TIMEOUT).await;
    let response = read_until(&mut client, "}\n").await;
    assert!(response.starts_with("HTTP/1.1 504"), "{response}");
    assert!(response.contains("shop/stock did not respond within 30s"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn total_timeout_ignores_progress() {
    let clock = FrozenClock::new();
    let mut endpoint = ManualEndpoint::new().await;
    let post = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n.";
    let (_fixture, mut client) =
        endpoint.start_request_with_timeout(RouteTimeout::Total(TIMEOUT), post).await;
    clock.advance(BELOW_TIMEOUT).await;
    client.write_all(b".").await.unwrap();
    endpoint.receive_until(".").await;
    endpoint.send("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\npart");
    read_until(&mut client, "part").await;
    clock.advance(BELOW_TIMEOUT).await;
    endpoint.send("rest");
    assert_eq!(read_to_end(&mut client).await, "");
}

#[tokio::test(start_paused = true)]
async fn upload_timeout_does_not_limit_response() {
    let chunked = "Transfer-Encoding: chunked\r\n\r\n1\r\n.\r\n0\r\nx: y\r\n\r\n";
    for rest in ["\r\n", "Content-Length: 1\r\n\r\n.", chunked] {
        let clock = FrozenClock::new();
        let mut endpoint = ManualEndpoint::new().await;
        let config = config_with_timeout(
            &[endpoint.address],
            UpstreamProtocol::Http1,
            Some(RouteTimeout::Upload(TIMEOUT)),
        );
        let fixture = TestProxy::with_config(config, ProxyOptions::default());
        let mut client = fixture.connect().await;
        client.write_all(format!("POST / HTTP/1.1\r\nHost: a\r\n{rest}").as_bytes()).await.unwrap();
        endpoint.receive_until(&rest[rest.len().saturating_sub(5)..]).await;
        clock.advance(TIMEOUT * 10).await;
        endpoint.send("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\npart");
        read_until(&mut client, "part").await;
        clock.advance(TIMEOUT * 10).await;
        endpoint.send("rest");
        read_until(&mut client, "rest").await;
    }
}

/// Many servers send the head of an event stream or gRPC response only with the first message.
#[tokio::test(start_paused = true)]
async fn streams_never_time_out() {
    let headers = ["Accept: text/event-stream", "Content-Type: application/grpc", "X: y"];
    let timeouts = [RouteTimeout::Idle(TIMEOUT), RouteTimeout::Total(TIMEOUT)];
    for (header, timeout) in
        headers.into_iter().flat_map(|header| timeouts.map(|timeout| (header, timeout)))
    {
        let clock = FrozenClock::new();
        let mut endpoint = ManualEndpoint::new().await;
        let get = format!("GET / HTTP/1.1\r\nHost: a\r\n{header}\r\n\r\n");
        let (_fixture, mut client) = endpoint.start_request_with_timeout(timeout, &get).await;
        if header != "X: y" {
            clock.advance(TIMEOUT * 10).await;
        }
        endpoint.send(
            "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n",
        );
        read_until(&mut client, "\r\n\r\n").await;
        clock.advance(TIMEOUT * 10).await;
        endpoint.send("5\r\nevent\r\n");
        read_until(&mut client, "event").await;
    }
}

#[tokio::test(start_paused = true)]
async fn event_stream_closes_only_when_instance_drains() {
    let clock = FrozenClock::new();
    let mut endpoint = ManualEndpoint::new().await;
    let (fixture, mut client) = endpoint.start_request("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    endpoint.send(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n",
    );
    read_until(&mut client, "\r\n\r\n").await;
    let mut cluster = cluster("shop/stock", &[], UpstreamProtocol::Http1);
    fixture.proxy.apply(RoutingConfig::new(2, BTreeMap::new(), vec![cluster.clone()]).unwrap());
    clock.advance(TIMEOUT * 10).await;
    endpoint.send("5\r\nevent\r\n");
    read_until(&mut client, "event\r\n").await;

    cluster.draining.push(endpoint.address.into());
    fixture.proxy.apply(RoutingConfig::new(3, BTreeMap::new(), vec![cluster]).unwrap());
    endpoint.send("5\r\nevent\r\n");
    read_until(&mut client, "event\r\n").await;
    let ProxyOptions { drain_timeout, stream_grace_period, .. } = ProxyOptions::default();
    clock.advance(drain_timeout).await;
    endpoint.send("4\r\nlast\r\n");
    read_until(&mut client, "last\r\n").await;
    clock.advance(stream_grace_period).await;
    read_until(&mut client, "0\r\n\r\n").await;
    assert_eq!(endpoint.incoming.recv().await, None, "the upstream connection should be closed");
}

#[tokio::test(start_paused = true)]
async fn idle_websocket_stays_open() {
    let clock = FrozenClock::new();
    let mut endpoint = ManualEndpoint::new().await;
    let upgrade = "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let (_fixture, mut client) = endpoint.start_request(upgrade).await;
    endpoint.send(
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    );
    read_until(&mut client, "\r\n\r\n").await;
    for _ in 0..5 {
        clock.advance(ProxyOptions::default().idle_timeout).await;
    }
    client.write_all(b"hello").await.unwrap();
    endpoint.receive_until("hello").await;
    for _ in 0..5 {
        clock.advance(ProxyOptions::default().idle_timeout).await;
    }
    endpoint.send("bye");
    read_until(&mut client, "bye").await;
}
