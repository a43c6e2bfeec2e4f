//! Who answers on a port of the etcd API, from the first moment on.
//!
//! Members that wait for each other live, and whoever restarts them for their silence has them wait for
//! ever. So probes are answered before the store works, and operators can ask who is missing. Everybody else
//! is kept waiting until then: many would take an error for the last word.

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

/// How long a client is kept waiting for the store. Whether it is still there can't be seen before it is served.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a single request waits: the front would look for a leader as long.
const ANSWER_MAX: Duration = Duration::from_secs(7);

/// Both ends of a request that is passed on.
const PASSED_ON: TaskKind = TaskKind::transient("early-request").graceful();

/// An HTTP/2 request that arrives before the store works.
const EARLY_STREAM: TaskKind = TaskKind::transient("early-stream").graceful();

/// What it may be ahead of its reader.
const PIPE_BYTES: usize = 64 << 10;

const TEXT: &str = "text/plain; charset=utf-8";

/// How far the member has come, which decides who answers.
#[derive(Clone, Default)]
pub(crate) enum Stage {
    /// It lives, and nothing else is known.
    #[default]
    Opening,
    /// It has no quorum, and can say how it stands. Clients know its machine by these names.
    Waiting(ClusterApi, Arc<[String]>),
    /// It serves clients.
    Serving(Arc<Serving>),
}

/// The fronts that need a store.
pub(crate) struct Serving {
    pub(crate) etcd: EtcdFront,
    pub(crate) native: synod_native::NativeFront,
}

impl Stage {
    pub(crate) fn is_serving(&self) -> bool {
        matches!(self, Self::Serving(_))
    }
}

/// A port of the etcd API.
#[derive(Clone)]
pub(crate) struct Port {
    /// Whether clients come here, and not probes alone.
    pub(crate) is_for_clients: bool,
    pub(crate) stage: watch::Receiver<Stage>,
    pub(crate) tasks: Tasks,
}

/// A port of the native protocol, whose clients are kept waiting until there is a store.
#[derive(Clone)]
pub(crate) struct Native(pub(crate) watch::Receiver<Stage>);

impl synod_serve::Front for Native {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        if let Stage::Serving(serving) = &*self.0.borrow() {
            return serving.native.serve(connection);
        }
        let mut stage = self.0.clone();
        Box::pin(async move {
            if let Some(serving) = serving(&mut stage).await {
                serving.native.serve(connection).await;
            }
        })
    }
}

/// The fronts, if they are there in time.
async fn serving(stage: &mut watch::Receiver<Stage>) -> Option<Arc<Serving>> {
    let stage = tokio::time::timeout(WAIT_MAX, stage.wait_for(Stage::is_serving)).await;
    match &*stage.ok()?.ok()? {
        Stage::Serving(serving) => Some(Arc::clone(serving)),
        Stage::Opening | Stage::Waiting(..) => None,
    }
}

impl synod_serve::Front for Port {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        // The front's future is returned unwrapped, so no code of this crate runs per request.
        if let Stage::Serving(serving) = &*self.stage.borrow() {
            return self.front(serving).serve(connection);
        }
        Box::pin(self.clone().serve_during_start(connection))
    }
}

impl Port {
    async fn serve_during_start(mut self, connection: FrontConnection) {
        // gRPC needs HTTP/2, and probes do without it where they can choose.
        if !self.stage.borrow().is_serving()
            && self.is_for_clients
            && self.speaks_http2(&connection).await
            && serving(&mut self.stage).await.is_none()
        {
            return;
        }
        let stage = self.stage.borrow_and_update().clone();
        match stage {
            Stage::Serving(serving) => self.front(&serving).serve(connection).await,
            _ => self.serve_early(connection).await,
        }
    }

    fn front(&self, serving: &Serving) -> EtcdFront {
        let front = serving.etcd.clone();
        if self.is_for_clients { front } else { front.probes_only() }
    }

    async fn speaks_http2(&mut self, connection: &FrontConnection) -> bool {
        let ConnectionIo::Tcp(socket) = &connection.io else { return connection.negotiated_http2 };
        let mut start = [0; 3];
        tokio::select! {
            _ = socket.peek(&mut start) => start == *b"PRI",
            // Then it makes no difference.
            _ = self.stage.wait_for(Stage::is_serving) => false,
        }
    }

    /// Serves a connection until the member has come further.
    fn serve_early(self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let FrontConnection { io, common_name: certified, is_local, .. } = connection;
        let mut stage = self.stage.clone();
        let http2 = Http2Options::new(RequestExecutor::spawning(&self.tasks, EARLY_STREAM));
        let options = HttpOptions { head_timeout: None, http2: Some(http2) };
        let service = HttpService::new(move |request| {
            let response = self.clone().answer_early(request, certified.clone(), is_local);
            Box::pin(async { Ok(response.await) })
        });
        // The client then reconnects and reaches the next stage.
        let shutdown = Box::pin(async move { stage.changed().await.unwrap_or_default() });
        serve_http(HttpStream::new(io), service, options, shutdown)
    }

    /// Answers probes and how the member stands. Everything else waits for the front, which alone knows
    /// who may do what.
    async fn answer_early(
        mut self,
        request: Request<Incoming>,
        certified: Option<String>,
        is_local: bool,
    ) -> Response<ResponseBody> {
        if let Some(answer) = probe(request.uri()) {
            return answer;
        }
        if !self.is_for_clients {
            return no_leader();
        }
        let asks_for_outlook =
            request.method() == Method::GET && ClusterApi::is_diagnostic_path(request.uri().path());
        let is_due = |stage: &Stage| match stage {
            Stage::Opening => false,
            Stage::Waiting(..) => asks_for_outlook,
            Stage::Serving(_) => true,
        };
        let stage = match tokio::time::timeout(ANSWER_MAX, self.stage.wait_for(is_due)).await {
            Ok(Ok(stage)) => Stage::clone(&stage),
            Ok(Err(_)) | Err(_) => Stage::Opening,
        };
        match stage {
            Stage::Opening => no_leader(),
            Stage::Serving(serving) => {
                let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
                let connection = FrontConnection {
                    common_name: certified,
                    is_local,
                    ..FrontConnection::new(ConnectionIo::Pipe(theirs))
                };
                self.tasks.spawn_boxed(PASSED_ON, self.front(&serving).serve(connection));
                match self.pass_on(ours, request).await {
                    Ok(response) => response.map(ResponseBody::new),
                    Err(_) => no_leader(),
                }
            }
            Stage::Waiting(api, names) => api.service(&names)(request).await,
        }
    }

    /// Has the front behind `pipe` answer a request that came before it, as if its client had connected
    /// only now.
    async fn pass_on(
        &self,
        pipe: DuplexStream,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<Incoming>> {
        let mut connection = HttpConnection::open(Box::new(pipe), &self.tasks, PASSED_ON).await?;
        connection.send(request.map(ClientBody::Forwarded)).await
    }
}

/// What the front says to a probe of a member without a leader.
fn probe(asked: &Uri) -> Option<Response<ResponseBody>> {
    const JSON: &str = "application/json";
    let asks_for_life =
        asked.query().unwrap_or_default().split('&').any(|pair| pair == "serializable=true");
    Some(match asked.path() {
        "/health" if asks_for_life => {
            response(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#)
        }
        "/health" => {
            let body = "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n";
            response(StatusCode::SERVICE_UNAVAILABLE, TEXT, body)
        }
        "/livez" | "/livez/serializable_read" => response(StatusCode::OK, TEXT, "ok\n"),
        "/metrics" => no_leader(),
        "/readyz" | "/readyz/linearizable_read" => {
            let body = format!("[-]linearizable_read failed: {}\n", Error::NoLeader.text());
            response(StatusCode::SERVICE_UNAVAILABLE, TEXT, body)
        }
        _ => return None,
    })
}

fn no_leader() -> Response<ResponseBody> {
    response(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{}\n", Error::NoLeader.text()))
}

fn response(
    status: StatusCode,
    kind: &'static str,
    body: impl Into<ResponseBody>,
) -> Response<ResponseBody> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
