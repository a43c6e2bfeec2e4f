//! An admin API on real sockets, and a low-level HTTP client for it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use synod_agent::{EnvironmentStore, UsageReader};
use synod_api::{DaemonInfo, RejectedObject};
use synod_certificates::Certificates;
use synod_controller::ControlKeyspace;
use synod_deploy::Deployer;
use synod_events::{AppKeyspaces, Subscriptions};
use synod_http::{AdminApi, AdminDependencies, ClusterApi};
use synod_jobs::Jobs;
use synod_logs::LogReader;
use synod_manifest::ManifestOptions;
use synod_member::Member;
use synod_proxy::{RouteStats, TrafficTotals};
use synod_registry::{AddressStore, Registry};
use synod_rest::AdminToken;
use synod_sagas::Sagas;
use synod_secrets::SecretStore;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_store::{DeleteRange, KeyRange, Op, SYNOD, Store, Txn};
use synod_task::{AbortedTasks, Tasks};
use synod_telemetry::Telemetry;
use synod_testkit::MemoryStore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// Long enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct ApiFixture {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) store: MemoryStore,
    pub(crate) api: AdminApi,
    pub(crate) tasks: Tasks,
    pub(crate) telemetry: Telemetry,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) sagas: Sagas,
    /// The port of the TCP listener.
    pub(crate) port: u16,
    /// The member behind the cluster routes.
    _member: Member,
}

impl ApiFixture {
    /// Starts the API of a daemon that exits when idle.
    pub(crate) async fn new() -> Self {
        Self::with_idle_exit(true).await
    }

    pub(crate) async fn with_idle_exit(exits_when_idle: bool) -> Self {
        Self::on_node("here", exits_when_idle).await
    }

    pub(crate) async fn on_node(node: &str, exits_when_idle: bool) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (store, tasks) = (MemoryStore::new(), Tasks::new());
        let shared_store: Arc<dyn Store> = Arc::new(store.clone());
        let mut options = synod_member::MemberOptions::new(dir.path().join("member"));
        options.replica.segment_bytes = 64 << 10;
        let member = Member::open(options).expect("an empty directory");
        let telemetry = Telemetry::open(&dir.path().join("telemetry"), Default::default());
        let telemetry = telemetry.expect("an empty directory");
        let control = ControlKeyspace::new(shared_store.clone());
        let secrets = SecretStore::new(control.clone(), dir.path());
        let deps = AdminDependencies {
            catalog: None,
            kube: None,
            kube_metrics: None,
            extra_metrics: Arc::new(|_| {}),
            cluster_view: None,
            certificates: Certificates::new(control.clone(), secrets.clone(), Default::default()),
            deployer: Deployer::new(control, secrets),
            store: shared_store.clone(),
            cluster: ClusterApi::new(Arc::new(member.cluster()), "1.2.3")
                .with_client_keyspace(Arc::new(member.store()), SYNOD),
            jobs: Jobs::new(shared_store.clone()),
            subscriptions: Subscriptions::new(
                shared_store.clone(),
                AppKeyspaces::new(shared_store.clone()),
                Arc::new(|| 1),
            ),
            sagas: Sagas::new(shared_store.clone(), Arc::new(|| 1)),
            registry: Registry::new(shared_store.clone()),
            addresses: AddressStore::for_node(shared_store, "local"),
            logs: LogReader::new(&dir.path().join("data")),
            telemetry: telemetry.clone(),
            environments: EnvironmentStore::new(&dir.path().join("data")),
            daemon_info: DaemonInfo {
                version: "1.2.3".into(),
                pid: 4711,
                node: node.into(),
                gateway_port: 8080,
                gateway_listen: Vec::new(),
                consul_listen: Vec::new(),
                dns_listen: Vec::new(),
                zookeeper_listen: Vec::new(),
                api_port: None,
                started_ms: 1,
                kubernetes: None,
            },
            gateway: None,
            rejected_objects: Arc::new(|| {
                let (object, reason) = ("route shop/web".into(), "its host is taken".into());
                vec![RejectedObject { object, reason }]
            }),
            request_stats: Arc::new(|| {
                let responses = [(200, 2), (499, 1), (503, 1)].into();
                let latencies = vec![1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
                let (service, route) = ("shop/web".into(), "site".into());
                let route_stats = RouteStats {
                    service,
                    route,
                    responses,
                    latencies,
                    sum_us: 12_500_000,
                    ..RouteStats::default()
                };
                TrafficTotals { services: vec![route_stats], updated_at: UNIX_EPOCH }
            }),
            usage_reader: UsageReader::new(&dir.path().join("data")),
            connections: ConnectionMetrics::default(),
            exits_when_idle,
            extra_routes: Router::new().route("/api/greeting", get("hello")),
        };
        let (subscriptions, sagas) = (deps.subscriptions.clone(), deps.sagas.clone());
        let api = AdminApi::new(deps, tasks.clone());
        let unix = FrontListener::unix(&dir.path().join("data/api.sock")).expect("a socket");
        let tcp = FrontListener::tcp(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let shared_store = tcp.address().expect("TCP address").port();
        let token = AdminToken::new(SECRET).expect("long enough");
        let limit = ConnectionLimit::new(synod_http::CONNECTIONS_MAX);
        for (listener, front) in [(unix, api.unix_front()), (tcp, api.token_front(token))] {
            let server = FrontServer::new("api", [listener], &limit, front);
            server.start(&ConnectionMetrics::default(), &tasks);
        }
        Self {
            dir,
            store,
            api,
            tasks,
            telemetry,
            subscriptions,
            sagas,
            port: shared_store,
            _member: member,
        }
    }

    pub(crate) fn jobs(&self) -> Jobs {
        Jobs::new(Arc::new(self.store.clone()))
    }

    pub(crate) fn registry(&self) -> Registry {
        Registry::new(Arc::new(self.store.clone()))
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("data/api.sock")
    }

    /// Sends a request over the unix socket and waits for the response headers.
    pub(crate) async fn open(&self, request: Request<Full<Bytes>>) -> StreamingResponse {
        let stream = UnixStream::connect(self.socket()).await.expect("the API listens");
        send(stream, request).await
    }

    /// Sends a request over TCP.
    pub(crate) async fn open_tcp(&self, request: Request<Full<Bytes>>) -> StreamingResponse {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await.expect("the API listens");
        send(stream, request).await
    }

    pub(crate) async fn get(&self, target: &str) -> BufferedResponse {
        self.open(empty_request(Method::GET, target)).await.read_to_end().await
    }

    pub(crate) async fn send(&self, method: Method, target: &str) -> BufferedResponse {
        self.open(empty_request(method, target)).await.read_to_end().await
    }

    pub(crate) async fn post(&self, target: &str, body: &Value) -> BufferedResponse {
        self.post_text(target, &body.to_string()).await
    }

    pub(crate) async fn post_text(&self, target: &str, body: &str) -> BufferedResponse {
        let request = Request::post(target)
            .header("host", "localhost")
            .header("content-type", "application/json")
            .body(Full::from(body.to_owned()));
        self.open(request.expect("well-formed")).await.read_to_end().await
    }

    /// Applies a manifest of two services.
    pub(crate) async fn apply_shop(&self) {
        let applied = self.post("/v1/apply", &json!({ "app": shop() })).await;
        assert_eq!(applied.status, StatusCode::OK, "{applied:?}");
    }

    /// Deletes an app and its jobs, as the control loop does after all instances stop.
    pub(crate) async fn delete_app(&self, app: &str) {
        let ops = [format!("apps/{app}"), format!("jobs/{app}/")]
            .map(|prefix| Op::Delete(DeleteRange::new(SYNOD, KeyRange::prefix(prefix))));
        self.store.txn(Txn::new(ops.into())).await.expect("deleted");
    }

    pub(crate) async fn shutdown(&self) -> AbortedTasks {
        self.tasks.shutdown(TIMEOUT).await
    }
}

/// Returns the JSON of an app with two services, `stock` and `web`.
pub(crate) fn shop() -> Value {
    let text = r#"
app = "shop"
[service.stock]
run = "stock"
ports = { http = "auto" }
[service.web]
run = "web"
needs = ["stock"]
ports = { http = "auto" }
[route.main]
to = "web"
"#;
    app_json(text)
}

/// Converts a manifest to an app's JSON.
pub(crate) fn app_json(text: &str) -> Value {
    let app =
        synod_manifest::parse(text, Path::new("/srv/shop/app.toml"), &ManifestOptions::default());
    let app = app.expect("a good manifest");
    synod_jobs::format::serialize(&app, serde_json::value::Serializer).expect("JSON")
}

pub(crate) fn empty_request(method: Method, target: &str) -> Request<Full<Bytes>> {
    let request = Request::builder().method(method).uri(target).header("host", "localhost");
    request.body(Full::default()).expect("well-formed")
}

pub(crate) async fn send<I>(io: I, request: Request<Full<Bytes>>) -> StreamingResponse
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(io)).await.expect("a connection");
    tokio::spawn(connection);
    let response = tokio::time::timeout(TIMEOUT, sender.send_request(request)).await;
    let (head, body) = response.expect("a response in time").expect("a response").into_parts();
    StreamingResponse { status: head.status, headers: head.headers, body, buffer: Vec::new() }
}

/// A response whose body has not been read yet.
#[derive(Debug)]
pub(crate) struct StreamingResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    body: Incoming,
    buffer: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyEnd {
    Clean,
    Aborted,
}

impl StreamingResponse {
    pub(crate) async fn read_to_end(self) -> BufferedResponse {
        let body = tokio::time::timeout(TIMEOUT, self.body.collect()).await;
        let body = body.expect("a body in time").expect("a whole body").to_bytes();
        BufferedResponse { status: self.status, headers: self.headers, body }
    }

    /// Reads the next line as JSON.
    pub(crate) async fn next_json(&mut self) -> Result<Value, BodyEnd> {
        let line = self.next_line().await?;
        Ok(serde_json::from_str(&line).expect("a line is JSON"))
    }

    /// Reads the next line, without its newline.
    pub(crate) async fn next_line(&mut self) -> Result<String, BodyEnd> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Ok(String::from_utf8_lossy(&line[..end]).into_owned());
            }
            let frame = tokio::time::timeout(TIMEOUT, self.body.frame()).await;
            match frame.expect("a frame in time") {
                None => return Err(BodyEnd::Clean),
                Some(Err(_)) => return Err(BodyEnd::Aborted),
                Some(Ok(frame)) => {
                    self.buffer.extend_from_slice(frame.data_ref().expect("only data"));
                }
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct BufferedResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl BufferedResponse {
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        assert!(self.status.is_success(), "{self:?}");
        serde_json::from_slice(&self.body).expect("the body is JSON")
    }

    /// Asserts that the response is a problem document with this status and code, and returns it.
    #[track_caller]
    pub(crate) fn problem(&self, status: u16, code: &str) -> Value {
        assert_eq!(self.status.as_u16(), status, "{self:?}");
        assert_eq!(self.headers["content-type"], "application/problem+json");
        let problem: Value = serde_json::from_slice(&self.body).expect("the body is JSON");
        assert_eq!((&problem["status"], &problem["code"]), (&json!(status), &json!(code)));
        for text in ["type", "title", "detail"] {
            assert!(problem[text].as_str().is_some_and(|text| !text.is_empty()), "{problem}");
        }
        problem
    }
}
