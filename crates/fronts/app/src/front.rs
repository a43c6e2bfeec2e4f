//! The front that apps reach at `$SYNOD_URL`.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Router};
use bytes::BytesMut;
use http::header::CONNECTION;
use http::{HeaderValue, Version};
use synod_agent::{TokenOwner, TokenRegistry};
use synod_jobs::Jobs;
use synod_rest::{Problem, ProblemKind, bearer_token, with_defaults};
use synod_serve::{
    ConnectionIo, FrontConnection, Http2Options, HttpOptions, HttpService, HttpStream,
    RequestExecutor, serve_http,
};
use synod_task::{BoxFuture, TaskKind, Tasks};
use synod_telemetry::TelemetrySource;
use tokio::time::sleep;

use crate::events::batcher::PublishBatcher;
use crate::events::fast_path;
use crate::pod_callers::{CallingPod, PodCallers};
use crate::relay::{AppRelay, CallTarget};
use crate::router::front_routes;
use crate::scope::TokenIdentity;
use crate::state::AppApi;

const REQUEST_TASK: TaskKind = TaskKind::transient("api-request").graceful();

/// Bytes that an HTTP/2 client may send ahead per connection.
const CONNECTION_WINDOW: u32 = 4 << 20;

const DRAIN_PERIOD: Duration = Duration::from_secs(2);

/// Builds the response to a request without a valid token, from the request and the reason. `None`
/// selects the usual problem document.
type RejectToken = fn(&Request, &'static str) -> Option<Response>;

/// Serves the app API to an app's own processes. It needs no guard against web pages, because they
/// cannot know a token.
#[derive(Clone)]
pub struct AppFront {
    /// `None` on a worker.
    api: Option<AppApi>,
    tasks: Tasks,
    tokens: TokenRegistry,
    batcher: PublishBatcher,
    router: Router,
    /// Set on Kubernetes.
    pods: Option<PodCallers>,
    /// Cancelled to ask clients to reconnect after their next response.
    closing: Tasks,
}

impl AppFront {
    /// Serves the Pods of a Kubernetes installation.
    #[must_use]
    pub fn with_pods(self, pods: PodCallers) -> Self {
        Self { pods: Some(pods), ..self }
    }

    /// Moves busy Pods to other servers before this one stops.
    pub async fn drain(&self) {
        self.closing.cancel();
        // HTTP/1.1 can announce a close only in a response, so wait for the next requests.
        sleep(DRAIN_PERIOD).await;
    }
}

impl AppApi {
    /// Creates a front that serves the app API and `extra_routes` to the holders of `tokens`. Each
    /// request carries its telemetry source as an extension. `reject` lets those routes refuse a
    /// token in their own protocol.
    #[must_use]
    pub fn front(
        &self,
        tokens: TokenRegistry,
        extra_routes: Router,
        reject: RejectToken,
    ) -> AppFront {
        let router = with_defaults(front_routes(self).merge(extra_routes))
            .layer(from_fn_with_state((tokens.clone(), self.jobs().clone(), reject), authenticate))
            .with_state(());
        AppFront {
            api: Some(self.clone()),
            tasks: self.tasks().clone(),
            tokens,
            batcher: PublishBatcher::default(),
            router,
            pods: None,
            closing: self.tasks().child(),
        }
    }
}

impl AppRelay {
    /// Like [`AppApi::front`], for a worker. It serves only `extra_routes` itself.
    #[must_use]
    pub fn front(
        &self,
        tokens: TokenRegistry,
        jobs: Jobs,
        extra_routes: Router,
        reject: RejectToken,
    ) -> AppFront {
        let routes = Router::new().route("/v1/{*path}", any(forward)).with_state(self.clone());
        let router = with_defaults(routes.merge(extra_routes))
            .layer(from_fn_with_state((tokens.clone(), jobs, reject), authenticate))
            .with_state(());
        let (tasks, batcher) = (self.tasks().clone(), PublishBatcher::default());
        AppFront { api: None, pods: None, closing: tasks.child(), tasks, tokens, batcher, router }
    }
}

async fn forward(
    State(relay): State<AppRelay>,
    Extension(TokenIdentity { app, instance }): Extension<TokenIdentity>,
    request: Request,
) -> Response {
    let path = request.uri().path().strip_prefix("/v1").unwrap_or_default().to_owned();
    relay.call(CallTarget { app, instance, path }, request, None).await
}

impl synod_serve::Front for AppFront {
    fn serve(&self, FrontConnection { mut io, .. }: FrontConnection) -> BoxFuture<'static, ()> {
        let Self { api, tasks, tokens, batcher, router, pods, closing } = self.clone();
        Box::pin(async move {
            let received = match &api {
                Some(api) => fast_path::serve(&mut io, api, &tokens, &batcher, &closing).await,
                None => Some(BytesMut::new()),
            };
            let Some(received) = received else {
                return;
            };
            let executor = RequestExecutor::spawning(&tasks, REQUEST_TASK);
            let http2 = Http2Options {
                connection_window: CONNECTION_WINDOW,
                ..Http2Options::new(executor)
            };
            // Programs keep idle connections, so request heads have no timeout.
            let options = HttpOptions { head_timeout: None, http2: Some(http2) };
            let service = match (pods, &io) {
                (Some(pods), ConnectionIo::Tcp(socket)) => {
                    let Ok(peer) = socket.peer_addr() else { return };
                    let pod = CallingPod { pods, address: peer.ip().to_canonical() };
                    // A layer on the router itself would copy every route for each connection.
                    let layer = from_fn_with_state((pod, closing), serve_pod);
                    HttpService::from_router(Router::new().fallback_service(router).layer(layer))
                }
                _ => HttpService::from_router(router),
            };
            let stream = HttpStream::with_prefix(received.into(), io);
            serve_http(stream, service, options, Box::pin(tasks.cancelled())).await;
        })
    }
}

async fn serve_pod(
    State((pod, closing)): State<(CallingPod, Tasks)>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_http1 = request.version() < Version::HTTP_2;
    request.extensions_mut().insert(pod);
    let mut response = next.run(request).await;
    if is_http1 && closing.is_cancelled() {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Attaches the caller's identity to the request, or rejects the request.
async fn authenticate(
    State((tokens, jobs, reject)): State<(TokenRegistry, Jobs, RejectToken)>,
    mut request: Request,
    next: Next,
) -> Response {
    let unauthorized = |request: &Request, detail| {
        reject(request, detail)
            .unwrap_or_else(|| Problem::new(ProblemKind::Unauthorized, detail).into_response())
    };
    let Some(token) = bearer_token(request.headers()) else {
        let detail = "send the instance's token as `Authorization: Bearer $SYNOD_TOKEN`";
        return unauthorized(&request, detail);
    };
    let pod = request.extensions().get::<CallingPod>();
    let lookup = |token| {
        let owner = tokens.owner(token)?;
        let TokenOwner { app, service, instance } = (*owner).clone();
        let instance = pod.and_then(|pod| pod.instance(&app, &service)).unwrap_or(instance);
        Some(TelemetrySource { app, service, instance })
    };
    let mut source = lookup(token);
    if source.is_none() {
        source = match tokens.verify_app_token(token) {
            Some(app) => {
                let exists = jobs.app_revision(&app).await.is_ok();
                exists.then(|| TelemetrySource { app, ..TelemetrySource::default() })
            }
            None => {
                // After a daemon restart, wait until the running instances have been adopted.
                tokens.wait_recovered().await;
                lookup(token)
            }
        };
    }
    let Some(source) = source else {
        if pod.is_some() {
            return unauthorized(&request, "invalid token: a token expires with its service");
        }
        let detail = "invalid or expired token: a token is valid only on its node, while its instance or \
             command is running";
        return unauthorized(&request, detail);
    };
    let instance = Some(source.instance.clone()).filter(|instance| !instance.is_empty());
    request.extensions_mut().insert(TokenIdentity { app: source.app.clone(), instance });
    request.extensions_mut().insert(source);
    next.run(request).await
}
