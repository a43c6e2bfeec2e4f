//! What lasts long and moves lives; what is silent for too long ends. The clock is turned by hand.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use synod_proxy::Options;
use synod_routing::{RouteTimeout, RoutingConfig, UpstreamProtocol};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::world::{StillClock, World, cluster, limited, read_to_end, read_until, scripted};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Not too long by itself.
const A_WHILE: Duration = Duration::from_secs(20);

/// An endpoint that says what it is told to, and tells what it hears.
struct Endpoint {
    address: SocketAddr,
    says: UnboundedSender<&'static str>,
    hears: UnboundedReceiver<String>,
}

impl Endpoint {
    async fn new() -> Self {
        let (says, said) = unbounded_channel::<&'static str>();
        let (heard, hears) = unbounded_channel();
        let ends = Mutex::new(Some((said, heard)));
        let address = scripted(move |_, mut socket| {
            let (mut said, heard) = ends.lock().take().expect("one connection");
            async move {
                let mut bytes = [0; 1024];
                loop {
                    tokio::select! {
                        Some(part) = said.recv() => socket.write_all(part.as_bytes()).await.unwrap(),
                        count = socket.read(&mut bytes) => match count {
                            Ok(count @ 1..) => {
                                let text = String::from_utf8_lossy(&bytes[..count]).into_owned();
                                drop(heard.send(text));
                            }
                            _ => return,
                        },
                    }
                }
            }
        })
        .await;
        Self { address, says, hears }
    }

    fn say(&self, part: &'static str) {
        self.says.send(part).unwrap();
    }

    async fn hear(&mut self, end: &str) {
        let mut all = String::new();
        while !all.ends_with(end) {
            all += &self.hears.recv().await.expect("more is heard");
        }
    }

    /// A client behind a route with a timeout, whose request has arrived.
    async fn asked(&mut self, request: &str) -> (World, TcpStream) {
        self.asked_within(RouteTimeout::Idle(TIMEOUT), request).await
    }

    async fn asked_within(&mut self, timeout: RouteTimeout, request: &str) -> (World, TcpStream) {
        let config = limited(&[self.address], UpstreamProtocol::Http1, Some(timeout));
        let world = World::with(config, Options::default());
        let mut client = world.connect().await;
        client.write_all(request.as_bytes()).await.unwrap();
        self.hear(request.rsplit("\r\n").next().filter(|body| !body.is_empty()).unwrap_or("\r\n"))
            .await;
        (world, client)
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_lives_while_it_moves() {
    let clock = StillClock::new();
    let mut endpoint = Endpoint::new().await;
    let (_world, mut client) = endpoint.asked("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    clock.pass(A_WHILE).await;
    endpoint.say("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
    read_until(&mut client, "\r\n\r\n").await;
    for _ in 0..4 {
        clock.pass(A_WHILE).await;
        endpoint.say("4\r\npart\r\n");
        read_until(&mut client, "part\r\n").await;
    }
    clock.pass(TIMEOUT).await;
    assert_eq!(read_to_end(&mut client).await, "", "it was silent for too long");
}

#[tokio::test(start_paused = true)]
async fn a_request_may_take_as_long_as_it_moves_and_its_answer_has_the_time_after() {
    let clock = StillClock::new();
    let mut endpoint = Endpoint::new().await;
    let post = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n.";
    let (_world, mut client) = endpoint.asked(post).await;
    for _ in 0..4 {
        clock.pass(A_WHILE).await;
        client.write_all(b".").await.unwrap();
        endpoint.hear(".").await;
    }
    clock.pass(A_WHILE).await;
    endpoint.say("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
    read_until(&mut client, "ok").await;
}

#[tokio::test(start_paused = true)]
async fn a_request_that_stops_half_way_is_given_up() {
    let clock = StillClock::new();
    let mut endpoint = Endpoint::new().await;
    let post = "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\n.";
    let (_world, mut client) = endpoint.asked(post).await;
    clock.pass(TIMEOUT).await;
    let answer = read_until(&mut client, "}\n").await;
    assert!(answer.starts_with("HTTP/1.1 504"), "{answer}");
    assert!(answer.contains("shop/stock did not answer within 30s"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn a_timeout_for_the_whole_ends_what_still_moves() {
    let clock = StillClock::new();
    let mut endpoint = Endpoint::new().await;
    let post = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n.";
    let (_world, mut client) = endpoint.asked_within(RouteTimeout::Total(TIMEOUT), post).await;
    clock.pass(A_WHILE).await;
    client.write_all(b".").await.unwrap();
    endpoint.hear(".").await;
    endpoint.say("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\npart");
    read_until(&mut client, "part").await;
    clock.pass(A_WHILE).await;
    endpoint.say("rest");
    assert_eq!(read_to_end(&mut client).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_timeout_for_uploads_leaves_the_answer_any_time() {
    let chunked = "Transfer-Encoding: chunked\r\n\r\n1\r\n.\r\n0\r\nx: y\r\n\r\n";
    for rest in ["\r\n", "Content-Length: 1\r\n\r\n.", chunked] {
        let clock = StillClock::new();
        let mut endpoint = Endpoint::new().await;
        let config = limited(
            &[endpoint.address],
            UpstreamProtocol::Http1,
            Some(RouteTimeout::Upload(TIMEOUT)),
        );
        let world = World::with(config, Options::default());
        let mut client = world.connect().await;
        client.write_all(format!("POST / HTTP/1.1\r\nHost: a\r\n{rest}").as_bytes()).await.unwrap();
        endpoint.hear(&rest[rest.len().saturating_sub(5)..]).await;
        clock.pass(TIMEOUT * 10).await;
        endpoint.say("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\npart");
        read_until(&mut client, "part").await;
        clock.pass(TIMEOUT * 10).await;
        endpoint.say("rest");
        read_until(&mut client, "rest").await;
    }
}

/// Many servers send the head of an event stream, or of an answer by gRPC, with the first message.
#[tokio::test(start_paused = true)]
async fn streams_may_be_silent() {
    let headers = ["Accept: text/event-stream", "Content-Type: application/grpc", "X: y"];
    let timeouts = [RouteTimeout::Idle(TIMEOUT), RouteTimeout::Total(TIMEOUT)];
    for (header, timeout) in headers.into_iter().flat_map(|one| timeouts.map(|other| (one, other)))
    {
        let clock = StillClock::new();
        let mut endpoint = Endpoint::new().await;
        let get = format!("GET / HTTP/1.1\r\nHost: a\r\n{header}\r\n\r\n");
        let (_world, mut client) = endpoint.asked_within(timeout, &get).await;
        if header != "X: y" {
            clock.pass(TIMEOUT * 10).await;
        }
        endpoint.say(
            "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n",
        );
        read_until(&mut client, "\r\n\r\n").await;
        clock.pass(TIMEOUT * 10).await;
        endpoint.say("5\r\nevent\r\n");
        read_until(&mut client, "event").await;
    }
}

#[tokio::test(start_paused = true)]
async fn events_end_when_their_instance_is_to_end_and_not_when_it_is_only_withdrawn() {
    let clock = StillClock::new();
    let mut endpoint = Endpoint::new().await;
    let (world, mut client) = endpoint.asked("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    endpoint.say(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n",
    );
    read_until(&mut client, "\r\n\r\n").await;
    let mut cluster = cluster("shop/stock", &[], UpstreamProtocol::Http1);
    world.proxy.apply(RoutingConfig::new(2, BTreeMap::new(), vec![cluster.clone()]).unwrap());
    clock.pass(TIMEOUT * 10).await;
    endpoint.say("5\r\nevent\r\n");
    read_until(&mut client, "event\r\n").await;

    cluster.draining.push(endpoint.address);
    world.proxy.apply(RoutingConfig::new(3, BTreeMap::new(), vec![cluster]).unwrap());
    endpoint.say("5\r\nevent\r\n");
    read_until(&mut client, "event\r\n").await;
    let Options { withdrawal_max, last_words, .. } = Options::default();
    clock.pass(withdrawal_max).await;
    endpoint.say("4\r\nlast\r\n");
    read_until(&mut client, "last\r\n").await;
    clock.pass(last_words).await;
    read_until(&mut client, "0\r\n\r\n").await;
    assert_eq!(endpoint.hears.recv().await, None, "its connection has ended");
}

#[tokio::test(start_paused = true)]
async fn a_websocket_may_be_silent() {
    let clock = StillClock::new();
    let mut endpoint = Endpoint::new().await;
    let upgrade = "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let (_world, mut client) = endpoint.asked(upgrade).await;
    endpoint.say(
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    );
    read_until(&mut client, "\r\n\r\n").await;
    for _ in 0..5 {
        clock.pass(Options::default().idle_timeout).await;
    }
    client.write_all(b"hello").await.unwrap();
    endpoint.hear("hello").await;
    for _ in 0..5 {
        clock.pass(Options::default().idle_timeout).await;
    }
    endpoint.say("bye");
    read_until(&mut client, "bye").await;
}
