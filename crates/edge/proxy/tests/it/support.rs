//! Test fixtures: a proxy, raw clients and scripted endpoints.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use synod_proxy::{Proxy, ProxyOptions};
use synod_routing::{
    ClusterIndex, HostPattern, HttpRoute, ListenerConfig, RouteTable, RouteTarget, RouteTimeout,
    RoutingConfig, UpstreamCluster, UpstreamEndpoint, UpstreamProtocol,
};
use synod_task::Tasks;
use synod_testkit::reserved_address;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The timeout for any expected event.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) const OK_RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// A proxy with one HTTP listener.
pub(crate) struct TestProxy {
    pub(crate) proxy: Proxy,
    pub(crate) address: SocketAddr,
}

impl TestProxy {
    /// Starts a proxy in front of HTTP/1.1 endpoints.
    pub(crate) fn new(endpoints: &[SocketAddr]) -> Self {
        Self::with_config(config(endpoints, UpstreamProtocol::Http1, None), ProxyOptions::default())
    }

    pub(crate) fn with_config(config: RoutingConfig, options: ProxyOptions) -> Self {
        let listeners = [("main", reserved_address())];
        let proxy = Proxy::start(listeners, config, options, &Tasks::new()).unwrap();
        let address = proxy.address("main").unwrap();
        Self { proxy, address }
    }

    pub(crate) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends bytes and reads until the proxy closes.
    pub(crate) async fn send_raw(&self, bytes: &[u8]) -> String {
        let mut socket = self.connect().await;
        socket.write_all(bytes).await.unwrap();
        read_to_end(&mut socket).await
    }

    /// Sends one request and returns the status and the body.
    pub(crate) async fn get(&self, host: &str, path: &str) -> (u16, String) {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        parse_response(&self.send_raw(request.as_bytes()).await)
    }
}

/// Keeps tokio's paused clock from auto-advancing while all tasks wait for sockets.
pub(crate) struct FrozenClock(
    #[expect(dead_code, reason = "dropping it lets the clock auto-advance")] mpsc::Sender<()>,
);

impl FrozenClock {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || receiver.recv());
        Self(sender)
    }

    pub(crate) async fn advance(&self, duration: Duration) {
        tokio::time::advance(duration).await;
    }
}

pub(crate) fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Returns the status and body of a raw response.
pub(crate) fn parse_response(response: &str) -> (u16, String) {
    let status = response.get(9..12).and_then(|code| code.parse().ok());
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    let status = status.unwrap_or_else(|| panic!("not an HTTP response: {response:?}"));
    (status, body.unwrap_or_default())
}

/// Reads until the peer closes or resets the connection.
pub(crate) async fn read_to_end(socket: &mut TcpStream) -> String {
    let mut received = Vec::new();
    with_timeout(async { drop(socket.read_to_end(&mut received).await) }).await;
    String::from_utf8_lossy(&received).into_owned()
}

/// Reads until the received text contains `needle`.
pub(crate) async fn read_until(socket: &mut TcpStream, needle: &str) -> String {
    let mut received = Vec::new();
    with_timeout(async {
        while !String::from_utf8_lossy(&received).contains(needle) {
            let mut buffer = [0; 512];
            let count = socket.read(&mut buffer).await.unwrap();
            assert!(count > 0, "closed after {:?}", String::from_utf8_lossy(&received));
            received.extend_from_slice(&buffer[..count]);
        }
    })
    .await;
    String::from_utf8_lossy(&received).into_owned()
}

pub(crate) async fn with_timeout<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TEST_TIMEOUT, future).await.expect("timed out")
}

/// Returns a configuration with one listener, one catch-all route and one cluster.
pub(crate) fn config(
    endpoints: &[SocketAddr],
    protocol: UpstreamProtocol,
    timeout: Option<Duration>,
) -> RoutingConfig {
    config_with_timeout(endpoints, protocol, timeout.map(RouteTimeout::Idle))
}

/// Like [`config`], but with any kind of timeout.
pub(crate) fn config_with_timeout(
    endpoints: &[SocketAddr],
    protocol: UpstreamProtocol,
    timeout: Option<RouteTimeout>,
) -> RoutingConfig {
    let cluster = cluster("shop/stock", endpoints, protocol);
    let target = RouteTarget { cluster: ClusterIndex(0), weight: 1 };
    let route = HttpRoute { timeout, ..route("*", "/", vec![target]) };
    let listeners =
        BTreeMap::from([("main".to_owned(), ListenerConfig::Http(RouteTable::new([route])))]);
    RoutingConfig::new(1, listeners, vec![cluster]).unwrap()
}

/// Like [`config`], but the route matches only `host`.
pub(crate) fn config_for_host(host: &str, endpoints: &[SocketAddr]) -> RoutingConfig {
    let target = RouteTarget { cluster: ClusterIndex(0), weight: 1 };
    let table = RouteTable::new([route(host, "/", vec![target])]);
    let listeners = BTreeMap::from([("main".to_owned(), ListenerConfig::Http(table))]);
    let cluster = cluster("shop/stock", endpoints, UpstreamProtocol::Http1);
    RoutingConfig::new(1, listeners, vec![cluster]).unwrap()
}

pub(crate) fn cluster(
    service: &str,
    endpoints: &[SocketAddr],
    protocol: UpstreamProtocol,
) -> UpstreamCluster {
    let endpoints = endpoints.iter().enumerate();
    let endpoint = |(n, &address)| UpstreamEndpoint::direct(format!("stock-{n}"), address);
    UpstreamCluster {
        service: service.into(),
        protocol,
        endpoints: endpoints.map(endpoint).collect(),
        draining: Vec::new(),
        unready_reasons: vec!["stock-0-3 restarts in 4s: exited with code 3".into()],
        is_being_replaced: false,
        split: None,
        port: "http".into(),
        resilience: synod_spec::Resilience::default(),
    }
}

pub(crate) fn route(host: &str, path: &str, targets: Vec<RouteTarget>) -> HttpRoute {
    let host = HostPattern::parse(host);
    HttpRoute { name: "all".into(), host, path: path.into(), targets, ..HttpRoute::default() }
}

/// Starts an HTTP/1.1 and HTTP/2 endpoint that echoes each request: `METHOD target`, the headers, a
/// blank line, and the body.
pub(crate) async fn echo_endpoint() -> SocketAddr {
    serve(|request| async move {
        let (parts, body) = request.into_parts();
        let mut text = format!("{} {}\n", parts.method, parts.uri);
        for (name, value) in &parts.headers {
            text += &format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes()));
        }
        let body = body.collect().await.unwrap();
        let trailers = body.trailers().cloned();
        text += &format!("\n{}", String::from_utf8_lossy(&body.to_bytes()));
        for (name, value) in &trailers.unwrap_or_default() {
            text += &format!("\ntrailer {name}: {}", String::from_utf8_lossy(value.as_bytes()));
        }
        Response::new(Full::from(text))
    })
    .await
}

/// Starts an endpoint that always responds with `text`.
pub(crate) async fn text_endpoint(text: &'static str) -> SocketAddr {
    serve(move |_| async move { Response::new(Full::from(text)) }).await
}

pub(crate) async fn serve<F, Fut>(handler: F) -> SocketAddr
where
    F: Fn(Request<Incoming>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let handler = handler.clone();
            let service = service_fn(move |request| {
                let response = handler(request);
                async move { Ok::<_, Infallible>(response.await) }
            });
            tokio::spawn(async move {
                let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                drop(builder.serve_connection(TokioIo::new(socket), service).await);
            });
        }
    });
    address
}

/// Starts an endpoint that calls `script` with each connection and its sequence number.
pub(crate) async fn scripted_endpoint<F, Fut>(script: F) -> SocketAddr
where
    F: Fn(usize, TcpStream) -> Fut + Send + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let mut number = 0;
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(script(number, socket));
            number += 1;
        }
    });
    address
}

/// Starts an endpoint that signals each request on the returned receiver, and responds once `true`
/// is sent on the returned sender.
pub(crate) async fn gated_endpoint() -> (SocketAddr, watch::Receiver<bool>, watch::Sender<bool>) {
    let (received, has_request) = watch::channel(false);
    let (release, released) = watch::channel(false);
    let address = scripted_endpoint(move |_, mut socket| {
        let (received, mut released) = (received.clone(), released.clone());
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            received.send_replace(true);
            released.wait_for(|open| *open).await.unwrap();
            socket.write_all(OK_RESPONSE).await.unwrap();
            read_to_end(&mut socket).await;
        }
    })
    .await;
    (address, has_request, release)
}
