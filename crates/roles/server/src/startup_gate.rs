//! Serves the client and probe ports while the member is starting.
//!
//! Members that wait for a quorum are alive, and restarting them for failed probes could keep the
//! quorum from ever forming. Probes and diagnostics are therefore served before the store is ready.
//! Other clients are held until then, because many would treat an error as final.

use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use synod_etcd::{Error, EtcdFront};
use synod_http::ClusterApi;
use synod_http_client::{ClientBody, HttpConnection};
use synod_serve::{
    ConnectionIo, Front as _, FrontConnection, Http2Options, HttpOptions, HttpService, HttpStream,
    RequestExecutor, ResponseBody, serve_http,
};
use synod_task::{BoxFuture, TaskKind, Tasks};
use tokio::io::DuplexStream;
use tokio::sync::watch;

/// The longest that a connection is held. The limit frees abandoned connections, since a disconnect
/// is not detected while one is held.
const CONNECTION_WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest that a request is held. It matches the front's wait for a leader.
const REQUEST_WAIT_TIMEOUT: Duration = Duration::from_secs(7);

/// The task kind for both ends of the pipe that forwards a held request.
const FORWARD_TASK: TaskKind = TaskKind::transient("early-request").graceful();

/// The task kind for an HTTP/2 request that arrives before the store is ready.
const EARLY_STREAM_TASK: TaskKind = TaskKind::transient("early-stream").graceful();

/// The buffer size of the forwarding pipe.
const PIPE_BYTES: usize = 64 << 10;

const TEXT_PLAIN: &str = "text/plain; charset=utf-8";

/// The member's startup progress, which selects the handler for a connection.
#[derive(Clone, Default)]
pub(crate) enum StartupStage {
    /// Only probes are served.
    #[default]
    Opening,
    /// There is no quorum yet, but diagnostics are served under these host names.
    WaitingForQuorum(ClusterApi, Arc<[String]>),
    /// Clients are served.
    Serving(Arc<StoreFronts>),
}

/// The fronts that need a store.
pub(crate) struct StoreFronts {
    pub(crate) etcd: EtcdFront,
    pub(crate) native: synod_native::NativeFront,
}

impl StartupStage {
    pub(crate) fn is_serving(&self) -> bool {
        matches!(self, Self::Serving(_))
    }
}

/// A port of the etcd API.
#[derive(Clone)]
pub(crate) struct EtcdPort {
    /// `false` for a port that serves only probes and metrics.
    pub(crate) is_for_clients: bool,
    pub(crate) stage: watch::Receiver<StartupStage>,
    pub(crate) tasks: Tasks,
}

/// A port of the native protocol, whose clients are kept waiting until there is a store.
#[derive(Clone)]
pub(crate) struct NativePort(pub(crate) watch::Receiver<StartupStage>);

impl synod_serve::Front for NativePort {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        if let StartupStage::Serving(fronts) = &*self.0.borrow() {
            return fronts.native.serve(connection);
        }
        let mut stage = self.0.clone();
        Box::pin(async move {
            if let Some(fronts) = wait_for_fronts(&mut stage).await {
                fronts.native.serve(connection).await;
            }
        })
    }
}

/// Waits for the fronts. Returns `None` on timeout or shutdown.
async fn wait_for_fronts(stage: &mut watch::Receiver<StartupStage>) -> Option<Arc<StoreFronts>> {
    let stage =
        tokio::time::timeout(CONNECTION_WAIT_TIMEOUT, stage.wait_for(StartupStage::is_serving))
            .await;
    match &*stage.ok()?.ok()? {
        StartupStage::Serving(fronts) => Some(Arc::clone(fronts)),
        StartupStage::Opening | StartupStage::WaitingForQuorum(..) => None,
    }
}

impl synod_serve::Front for EtcdPort {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        // The front's future is returned unwrapped, so no code of this crate runs per request.
        if let StartupStage::Serving(fronts) = &*self.stage.borrow() {
            return self.front(fronts).serve(connection);
        }
        Box::pin(self.clone().serve_during_start(connection))
    }
}

impl EtcdPort {
    async fn serve_during_start(mut self, connection: FrontConnection) {
        // Hold HTTP/2 connections: gRPC needs HTTP/2, while probes use HTTP/1.1 if they can.
        if !self.stage.borrow().is_serving()
            && self.is_for_clients
            && self.is_http2(&connection).await
            && wait_for_fronts(&mut self.stage).await.is_none()
        {
            return;
        }
        let stage = self.stage.borrow_and_update().clone();
        match stage {
            StartupStage::Serving(fronts) => self.front(&fronts).serve(connection).await,
            _ => self.serve_early(connection).await,
        }
    }

    fn front(&self, fronts: &StoreFronts) -> EtcdFront {
        let front = fronts.etcd.clone();
        if self.is_for_clients { front } else { front.probes_only() }
    }

    async fn is_http2(&mut self, connection: &FrontConnection) -> bool {
        let ConnectionIo::Tcp(socket) = &connection.io else { return connection.negotiated_http2 };
        let mut preface = [0; 3];
        tokio::select! {
            _ = socket.peek(&mut preface) => preface == *b"PRI",
            // Once the store is ready, the protocol no longer matters.
            _ = self.stage.wait_for(StartupStage::is_serving) => false,
        }
    }

    /// Serves a connection until the stage changes.
    fn serve_early(self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let FrontConnection { io, common_name, is_local, .. } = connection;
        let mut stage = self.stage.clone();
        let http2 = Http2Options::new(RequestExecutor::spawning(&self.tasks, EARLY_STREAM_TASK));
        let options = HttpOptions { head_timeout: None, http2: Some(http2) };
        let service = HttpService::new(move |request| {
            let response =
                self.clone().handle_early_request(request, common_name.clone(), is_local);
            Box::pin(async { Ok(response.await) })
        });
        // Close the connection when the stage changes, so that the client reconnects to the next
        // stage's handler.
        let shutdown = Box::pin(async move { stage.changed().await.unwrap_or_default() });
        serve_http(HttpStream::new(io), service, options, shutdown)
    }

    /// Serves probes and diagnostics. Other requests wait for the front, which performs
    /// authorization.
    async fn handle_early_request(
        mut self,
        request: Request<Incoming>,
        common_name: Option<String>,
        is_local: bool,
    ) -> Response<ResponseBody> {
        if let Some(probe_response) = respond_to_probe(request.uri()) {
            return probe_response;
        }
        if !self.is_for_clients {
            return no_leader_response();
        }
        let is_diagnostic =
            request.method() == Method::GET && ClusterApi::is_diagnostic_path(request.uri().path());
        let can_serve = |stage: &StartupStage| match stage {
            StartupStage::Opening => false,
            StartupStage::WaitingForQuorum(..) => is_diagnostic,
            StartupStage::Serving(_) => true,
        };
        let stage = match tokio::time::timeout(REQUEST_WAIT_TIMEOUT, self.stage.wait_for(can_serve))
            .await
        {
            Ok(Ok(stage)) => StartupStage::clone(&stage),
            Ok(Err(_)) | Err(_) => StartupStage::Opening,
        };
        match stage {
            StartupStage::Opening => no_leader_response(),
            StartupStage::Serving(fronts) => {
                let (client_end, server_end) = tokio::io::duplex(PIPE_BYTES);
                let connection = FrontConnection {
                    common_name,
                    is_local,
                    ..FrontConnection::new(ConnectionIo::Pipe(server_end))
                };
                self.tasks.spawn_boxed(FORWARD_TASK, self.front(&fronts).serve(connection));
                match self.forward(client_end, request).await {
                    Ok(response) => response.map(ResponseBody::new),
                    Err(_) => no_leader_response(),
                }
            }
            StartupStage::WaitingForQuorum(api, names) => api.service(&names)(request).await,
        }
    }

    /// Forwards a held request to the front behind `pipe`, as if its client had just connected.
    async fn forward(
        &self,
        pipe: DuplexStream,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<Incoming>> {
        let mut connection =
            HttpConnection::open(Box::new(pipe), &self.tasks, FORWARD_TASK).await?;
        connection.send(request.map(ClientBody::Forwarded)).await
    }
}

/// Returns the etcd front's response for a member without a leader, or `None` if `uri` is not a
/// probe.
fn respond_to_probe(uri: &Uri) -> Option<Response<ResponseBody>> {
    const JSON: &str = "application/json";
    let is_liveness =
        uri.query().unwrap_or_default().split('&').any(|pair| pair == "serializable=true");
    Some(match uri.path() {
        "/health" if is_liveness => {
            response(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#)
        }
        "/health" => {
            let body = "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n";
            response(StatusCode::SERVICE_UNAVAILABLE, TEXT_PLAIN, body)
        }
        "/livez" | "/livez/serializable_read" => response(StatusCode::OK, TEXT_PLAIN, "ok\n"),
        "/metrics" => no_leader_response(),
        "/readyz" | "/readyz/linearizable_read" => {
            let body = format!("[-]linearizable_read failed: {}\n", Error::NoLeader.text());
            response(StatusCode::SERVICE_UNAVAILABLE, TEXT_PLAIN, body)
        }
        _ => return None,
    })
}

fn no_leader_response() -> Response<ResponseBody> {
    response(StatusCode::SERVICE_UNAVAILABLE, TEXT_PLAIN, format!("{}\n", Error::NoLeader.text()))
}

fn response(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<ResponseBody>,
) -> Response<ResponseBody> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
