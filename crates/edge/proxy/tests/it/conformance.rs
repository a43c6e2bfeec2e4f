//! Table-driven tests of routes and policies, from a manifest to the request that a service sees.
//!
//! A [`Harness`] runs a gateway for the app `shop`, whose services `web`, `api` and `canary` echo
//! their requests. A [`Row`] is one request and the expectations about it.

mod aggregation;
mod attached;
mod auth;
mod client_certificates;
mod limits;
mod listeners;
mod resilience;
mod rollouts;
mod routing;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use synod_jobs::{AppRecord, AppState, keys};
use synod_manifest::ManifestOptions;
use synod_proxy::{Gateway, GatewayCredentials, GatewayOptions, GatewaySecret};
use synod_registry::{AddressKey, InstanceHealth, Protocol, RegisteredPort, Registration};
use synod_spec::{App, EndpointPart, Template, TemplateSegment};
use synod_store::{Op, Put, SYNOD, Store, Txn};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::support::{any_port, serve, with_timeout};

const NODE: &str = "n1";
const SERVICES: [&str; 3] = ["web", "api", "canary"];

struct Harness {
    store: Arc<dyn Store>,
    gateway: Gateway,
}

impl Harness {
    async fn start(manifest: &str) -> Self {
        Self::with_secrets(manifest, &[]).await
    }

    /// Declares the secrets, and gives the gateway their values.
    async fn with_secrets(manifest: &str, secrets: &[(&str, &str)]) -> Self {
        let mut manifest = manifest.to_owned();
        let mut credentials = GatewayCredentials::default();
        for (name, value) in secrets {
            manifest += &format!("\n[secret.{name}]\n");
            credentials.insert_secret("shop", name, GatewaySecret::new(*value));
        }
        Self::with_options(&manifest, |options| options.proxy.credentials = credentials.into())
            .await
    }

    async fn with_options(manifest: &str, configure: impl FnOnce(&mut GatewayOptions)) -> Self {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let mut options = GatewayOptions::new(NODE, any_port());
        configure(&mut options);
        let gateway = Gateway::start(store.clone(), options, Tasks::new()).await.unwrap();
        let harness = Self { store, gateway };
        for service in SERVICES {
            harness.register(service, 0, echo_backend(service).await).await;
        }
        harness.apply(parse_app(manifest)).await;
        harness
    }

    /// Also refers to every route, so that each gets a stable address.
    async fn apply(&self, mut app: App) {
        let reference = |route| TemplateSegment::Route { route, part: EndpointPart::Url };
        let segments = app.routes.keys().cloned().map(reference).collect();
        app.services.values_mut().next().unwrap().run.push(Template { segments });
        self.put(&keys::app(&app.name), encode_app(app)).await;
    }

    /// Adds or replaces an instance. The echo backends have slot 0.
    async fn register(&self, service: &str, slot: u32, address: SocketAddr) {
        let port = RegisteredPort { number: address.port(), protocol: Protocol::Http };
        let registration = Registration {
            app: "shop".into(),
            service: service.into(),
            instance: format!("{service}-{slot}-1"),
            node: NODE.into(),
            version: "v1".into(),
            address: address.ip(),
            ports: BTreeMap::from([("http".to_owned(), port)]),
            health: InstanceHealth::Passing,
            since_ms: 0,
        };
        let key = format!("registry/shop/{service}/{}", registration.instance);
        self.put(&key, serde_json::to_string(&registration).unwrap()).await;
    }

    /// Writes a value, and waits until the gateway routes by it.
    async fn put(&self, key: &str, value: String) {
        let txn = Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))]);
        let revision = self.store.txn(txn).await.unwrap().changed[0].1;
        with_timeout(self.gateway.routed().wait_for(|routed| *routed >= revision)).await.unwrap();
    }

    fn address(&self, listener: &str) -> SocketAddr {
        self.gateway.listeners().borrow()[listener]
    }

    /// Sends the rows in order, and reports all that fail.
    async fn check(&self, rows: impl IntoIterator<Item = Row>) {
        let mut failures = Vec::new();
        for row in rows {
            failures.extend(row.failure(&self.send(&row).await));
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    }

    /// Sends a row's request, without checking its expectations.
    async fn send(&self, row: &Row) -> Response<Bytes> {
        row.send_on(TcpStream::connect(self.address(&row.listener)).await.unwrap()).await
    }
}

/// Parses a manifest, after adding its name and the echo services that it does not declare.
fn parse_app(manifest: &str) -> App {
    let mut text = format!("app = \"shop\"\n{manifest}\n");
    for table in SERVICES.map(|name| format!("[service.{name}]")) {
        if !manifest.contains(&table) {
            text += &format!("{table}\nrun = \"true\"\nports = {{ http = \"auto\" }}\n");
        }
    }
    synod_manifest::parse(&text, Path::new("/shop/app.toml"), &ManifestOptions::default()).unwrap()
}

fn encode_app(app: App) -> String {
    let (builds, sources, state) = (BTreeMap::new(), BTreeMap::new(), AppState::Run);
    let record = AppRecord {
        app,
        builds,
        sources,
        orphan_after_ms: None,
        generation: 1,
        state,
        retired_rules: Vec::new(),
    };
    String::from_utf8(keys::encode("app", &record).unwrap().to_vec()).unwrap()
}

/// Starts a backend that describes each request in JSON, and names itself in `x-backend`.
async fn echo_backend(name: &'static str) -> SocketAddr {
    serve(move |request| async move {
        let (parts, body) = request.into_parts();
        let body = body.collect().await.unwrap_or_default().to_bytes();
        let echo = json!({
            "backend": name,
            "path": parts.uri.to_string(),
            "headers": joined_headers(&parts.headers),
            "body": String::from_utf8_lossy(&body),
        });
        let response = Response::builder().header("content-type", "application/json");
        response.header("x-backend", name).body(Full::from(echo.to_string())).unwrap()
    })
    .await
}

/// Returns the headers as a JSON object. Repeated headers are joined with a comma and a space.
fn joined_headers(headers: &http::HeaderMap) -> Value {
    let join = |name| {
        let values = headers.get_all(name).iter();
        values.map(|value| String::from_utf8_lossy(value.as_bytes())).collect::<Vec<_>>().join(", ")
    };
    headers.keys().map(|name| (name.as_str(), join(name))).collect()
}

#[derive(Clone, Debug)]
struct Row {
    request: Request<Bytes>,
    listener: String,
    /// By JSON pointer into the outcome that [`Row::failure`] builds.
    expected: BTreeMap<String, Value>,
}

/// Creates a row from `METHOD [host]/path`, which expects status 200. The default host is the app's.
fn row(line: &str) -> Row {
    let (method, url) = line.split_once(' ').unwrap();
    let (host, target) = url.split_at(url.find('/').unwrap());
    let request = Request::builder().method(method).uri(target).body(Bytes::new()).unwrap();
    let row = Row { request, listener: "gateway".into(), expected: BTreeMap::new() };
    row.header("host", if host.is_empty() { "shop.localhost" } else { host }).status(200)
}

impl Row {
    fn header(mut self, name: &str, value: &str) -> Self {
        let name: http::HeaderName = name.parse().unwrap();
        self.request.headers_mut().append(name, value.parse().unwrap());
        self
    }

    fn body(mut self, body: impl Into<Bytes>) -> Self {
        *self.request.body_mut() = body.into();
        self
    }

    /// Sends the request to another listener than the loopback gateway.
    fn via(self, listener: &str) -> Self {
        Self { listener: listener.to_owned(), ..self }
    }

    /// Sends the request to a route's stable address.
    fn via_route(self, route: &str) -> Self {
        self.via(&AddressKey::route("shop", route).to_string())
    }

    fn status(self, status: u16) -> Self {
        self.expect("/status", status)
    }

    fn backend(self, service: &str) -> Self {
        self.returns("x-backend", service)
    }

    /// Expects the backend to see this path and query.
    fn path(self, path: &str) -> Self {
        self.expect("/json/path", path)
    }

    /// Expects the backend to see a header, or with `None` not to see it.
    fn forwards<'a>(self, name: &str, value: impl Into<Option<&'a str>>) -> Self {
        self.expect(&format!("/json/headers/{name}"), value.into())
    }

    /// Expects a response header, or with `None` its absence.
    fn returns<'a>(self, name: &str, value: impl Into<Option<&'a str>>) -> Self {
        self.expect(&format!("/headers/{name}"), value.into())
    }

    /// Expects a value at `/text`, the response body, or below `/json`, the parsed body.
    fn expect(mut self, pointer: &str, value: impl Into<Value>) -> Self {
        self.expected.insert(pointer.to_owned(), value.into());
        self
    }

    async fn send_on(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Response<Bytes> {
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(io));
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let response = with_timeout(sender.send_request(self.request.clone().map(Full::new))).await;
        let (parts, body) = response.unwrap().into_parts();
        Response::from_parts(parts, with_timeout(body.collect()).await.unwrap().to_bytes())
    }

    /// Describes how `response` differs from the expectations.
    fn failure(&self, response: &Response<Bytes>) -> Option<String> {
        let outcome = json!({
            "status": response.status().as_u16(),
            "headers": joined_headers(response.headers()),
            "text": String::from_utf8_lossy(response.body()),
            "json": serde_json::from_slice::<Value>(response.body()).ok(),
        });
        let actual = |pointer: &str| outcome.pointer(pointer).unwrap_or(&Value::Null);
        let (pointer, value) = self.expected.iter().find(|(at, value)| actual(at) != *value)?;
        Some(format!("{:?}\nexpected {pointer} = {value}, but got {response:?}", self.request))
    }
}
