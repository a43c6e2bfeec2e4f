//! Serves connections: identifies the caller, refuses web pages, and reads request bodies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use synod_catalog::{Caller, CallerLocation};
use synod_checks::AgentInfo;
use synod_serve::{
    ConnectionIo, Front, FrontConnection, Http2Options, HttpOptions, HttpService, HttpStream,
    OriginGuard, RequestExecutor, ResponseBody, serve_http,
};
use synod_task::{BoxFuture, TaskKind, Tasks};

use crate::error::ConsulError;
use crate::response::ConsulResponse;

/// The size limit of a request body. It fits the largest value in base64.
pub const BODY_BYTES_MAX: usize = 1 << 20;

const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Exceeds the idle timeouts of common clients, so that they close a connection first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Clients such as Prometheus keep one query blocked for each service.
const STREAMS_MAX: u32 = 4096;

const REQUEST_TASK: TaskKind = TaskKind::transient("consul-request").graceful();

/// Handles the requests that a front receives. A server responds itself, and a worker relays them.
pub trait ConsulBackend: Send + Sync + 'static {
    /// Responds to a request that `caller` sent to `agent`.
    fn handle(
        &self,
        request: Request<Bytes>,
        agent: Arc<AgentInfo>,
        caller: Caller,
    ) -> BoxFuture<'_, Response<ResponseBody>>;
}

/// Serves Consul's API as one agent.
#[derive(Clone)]
pub struct ConsulFront {
    backend: Arc<dyn ConsulBackend>,
    agent: Arc<AgentInfo>,
    guard: OriginGuard,
    tasks: Tasks,
}

impl ConsulFront {
    #[must_use]
    pub fn new(backend: Arc<dyn ConsulBackend>, agent: AgentInfo, tasks: &Tasks) -> Self {
        Self {
            backend,
            agent: Arc::new(agent),
            guard: OriginGuard::default(),
            tasks: tasks.clone(),
        }
    }

    /// Accepts these host names on loopback, besides `localhost` and IP addresses.
    #[must_use]
    pub fn with_host_names(self, names: &[String]) -> Self {
        Self { guard: OriginGuard::new(names), ..self }
    }
}

impl Front for ConsulFront {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let client = Arc::new(ClientConnection {
            front: self.clone(),
            caller: Caller {
                node: self.agent.node.as_str().into(),
                location: locate(&connection.io),
            },
            checks_host: connection.is_local && !matches!(connection.io, ConnectionIo::Tls(_)),
        });
        let service = HttpService::new(move |request| {
            let client = client.clone();
            Box::pin(async move {
                let response = match Box::pin(client.receive(request)).await {
                    Ok(request) => client.front.backend.handle(
                        request,
                        client.front.agent.clone(),
                        client.caller.clone(),
                    ),
                    Err(error) => return Ok(ConsulResponse::from(error).into_http()),
                };
                Ok(response.await)
            })
        });
        let http2 = connection.negotiated_http2.then(|| Http2Options {
            streams_max: STREAMS_MAX,
            ping_interval: Some(IDLE_TIMEOUT),
            ..Http2Options::new(RequestExecutor::spawning(&self.tasks, REQUEST_TASK))
        });
        let options = HttpOptions { head_timeout: Some(IDLE_TIMEOUT), http2 };
        let tasks = self.tasks.clone();
        let shutdown = Box::pin(async move { tasks.cancelled().await });
        serve_http(HttpStream::new(connection.io), service, options, shutdown)
    }
}

struct ClientConnection {
    front: ConsulFront,
    caller: Caller,
    /// Whether to refuse unknown host names, which prevents DNS rebinding.
    checks_host: bool,
}

impl ClientConnection {
    async fn receive(&self, request: Request<Incoming>) -> Result<Request<Bytes>, ConsulError> {
        let guard = &self.front.guard;
        let allowed =
            if self.checks_host { guard.check(&request) } else { guard.check_origin(&request) };
        allowed.map_err(|error| ConsulError::forbidden(error.to_string()))?;
        let (head, body) = request.into_parts();
        match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await
        {
            Ok(Ok(body)) => Ok(Request::from_parts(head, body.to_bytes())),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(ConsulError::too_large(
                format!("Request body too large, max size: {BODY_BYTES_MAX} bytes"),
            )),
            Ok(Err(error)) => {
                Err(ConsulError::bad_request(format!("Failed to read the request body: {error}")))
            }
            Err(_) => Err(ConsulError::new(
                StatusCode::REQUEST_TIMEOUT,
                format!("The request body did not arrive within {BODY_TIMEOUT:?}"),
            )),
        }
    }
}

fn locate(io: &ConnectionIo) -> CallerLocation {
    let socket = match io {
        ConnectionIo::Tcp(socket) => socket,
        ConnectionIo::Tls(stream) => stream.get_ref().0,
        ConnectionIo::Pipe(_) | ConnectionIo::Unix(_) => return CallerLocation::SameMachine,
    };
    match (socket.peer_addr(), socket.local_addr()) {
        (Ok(peer), Ok(local)) => CallerLocation::of(peer.ip(), local.ip()),
        _ => CallerLocation::OtherMachine,
    }
}
