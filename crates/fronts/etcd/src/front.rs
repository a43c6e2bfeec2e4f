//! Serves connections, and dispatches requests to the gRPC, JSON and plain HTTP APIs.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, Version};
use hyper::body::Incoming;
use synod_access::{AccessControl, AccessOptions};
use synod_serve::{
    FrontConnection, Http2Options, HttpOptions, HttpService, HttpStream, OriginGuard,
    RequestExecutor, ResponseBody, serve_http,
};
use synod_store::{BoxFuture, Cluster, Error as StoreError, KeyspaceId, Store};
use synod_task::{TaskKind, Tasks};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;

use crate::alarm::NoSpaceAlarm;
use crate::authority::LenientAuthority;
use crate::buffered_socket::BufferedSocket;
use crate::call::{CallContext, FrontState};
use crate::caller::CertifiedName;
use crate::connection::{ConnectionDriver, SpawnQueue};
use crate::metrics::GrpcMetrics;
use crate::status_cache::StatusCache;
use crate::watchers::WatchHub;
use crate::{EtcdFrontOptions, admin_auth, gzip, http_api, json_api, routes, unverified};

const STATUS_POLLER: TaskKind = TaskKind::long_running("etcd-standing");

/// HTTP/2 flow-control windows, sized for a few of the largest requests.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// The maximum number of concurrent calls per connection. Clients use one connection for all calls,
/// and their watches stay open.
const STREAMS_MAX: u32 = 1 << 20;

/// Handles requests under `/v1/`, a prefix that etcd does not use.
type AdminHandler =
    Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// The etcd API over a store. Clones share their state.
#[derive(Clone)]
pub struct EtcdFront {
    ctx: Arc<CallContext>,
    tasks: Tasks,
    mode: ServeMode,
}

/// Selects the APIs that a front serves.
#[derive(Clone)]
enum ServeMode {
    Full(Option<AdminHandler>),
    ProbesOnly,
}

impl EtcdFront {
    /// Creates a front over `store` and `cluster`, and its keyspace if that is missing. Background
    /// work runs under `tasks`.
    ///
    /// # Errors
    /// Fails if a request to the store fails.
    pub fn new(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        options: EtcdFrontOptions,
        tasks: &Tasks,
    ) -> BoxFuture<'static, Result<Self, StoreError>> {
        // A public `async fn` would be compiled in its caller, together with the tasks that it spawns.
        Box::pin(Self::start(store, cluster, options, tasks.child()))
    }

    async fn start(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        options: EtcdFrontOptions,
        tasks: Tasks,
    ) -> Result<Self, StoreError> {
        let keyspace = store.create_keyspace(&options.keyspace, options.quota_bytes).await?;
        let status_cache = Arc::new(StatusCache::new(&*cluster).await?);
        let hub = WatchHub::start(&store, keyspace, Arc::clone(&status_cache), &tasks).await?;
        tasks.spawn(STATUS_POLLER, Arc::clone(&status_cache).refresh_loop(Arc::clone(&cluster)));
        let access = AccessOptions {
            data_keyspace: keyspace,
            records_keyspace: format!("{}-auth", options.keyspace),
            token_ttl: options.token_ttl,
        };
        let auth = AccessControl::start(&store, &access, &tasks).await?;
        let state = FrontState {
            origin_guard: OriginGuard::new(&options.host_names),
            store,
            cluster,
            keyspace,
            options,
            status_cache,
            hub,
            auth,
            alarm: NoSpaceAlarm::default(),
            metrics: GrpcMetrics::new(routes::CALLS),
            tasks: tasks.clone(),
        };
        let (state, mode) = (Arc::new(CallContext::new(state)), ServeMode::Full(None));
        Ok(Self { ctx: state, tasks, mode })
    }

    /// Also serves an admin API under `/v1/`, a prefix that etcd does not use. While authentication
    /// is enabled, only root may call it.
    #[must_use]
    pub fn with_admin_api<F, A, B>(self, handler: F) -> Self
    where
        F: Fn(Request<Incoming>) -> A + Send + Sync + 'static,
        A: Future<Output = Response<B>> + Send + 'static,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let handler: AdminHandler = Arc::new(move |request| {
            let response = handler(request);
            Box::pin(async { response.await.map(Body::new) })
        });
        Self { mode: ServeMode::Full(Some(handler)), ..self }
    }

    /// Restricts the front to probes and metrics, for a port that must not expose the data.
    #[must_use]
    pub fn probes_only(self) -> Self {
        Self { mode: ServeMode::ProbesOnly, ..self }
    }

    /// Returns the keyspace that holds the etcd data.
    #[must_use]
    pub fn keyspace(&self) -> KeyspaceId {
        self.ctx.keyspace
    }
}

impl synod_serve::Front for EtcdFront {
    /// Serves HTTP/2 and HTTP/1.1. A call without a token runs as the common name of the client's
    /// certificate, except in the JSON API.
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let FrontConnection { io, common_name: certified_name, is_local, .. } = connection;
        let certified_name = certified_name.map(|name| CertifiedName(name.into()));
        let (socket, spawn_queue) =
            (BufferedSocket::new(LenientAuthority::new(io)), SpawnQueue::default());
        let mut driver = ConnectionDriver::new(socket.clone(), spawn_queue.clone());
        let http2 = Http2Options {
            executor: RequestExecutor::new(move |call| spawn_queue.push(call)),
            stream_window: STREAM_WINDOW,
            connection_window: CONNECTION_WINDOW,
            streams_max: STREAMS_MAX,
            ping_interval: self.ctx.options.ping_interval,
            ping_timeout: self.ctx.options.ping_timeout,
            // gRPC does not need the `Date` header, which would be sent with every response.
            sends_date: false,
        };
        // Clients may keep idle connections open indefinitely.
        let options = HttpOptions { head_timeout: None, http2: Some(http2) };
        let Self { ctx, mode, tasks } = self.clone();
        let service = HttpService::new(move |mut request: Request<Incoming>| {
            // The JSON API ignores this name, as in etcd, where JSON requests pass through a gRPC
            // gateway that has its own certificate.
            if let Some(name) = certified_name.clone() {
                request.extensions_mut().insert(name);
            }
            Box::pin(dispatch(Arc::clone(&ctx), mode.clone(), is_local, request))
        });
        Box::pin(async move {
            // `driver` polls the connection several times per wake-up. Polling the cancellation
            // token that often would contend on its lock, so a channel relays the cancellation.
            let (drain, draining) = oneshot::channel::<()>();
            let shutdown = Box::pin(async { draining.await.unwrap_or_default() });
            let mut connection =
                pin!(serve_http(HttpStream::new(socket), service, options, shutdown));
            tokio::select! {
                () = driver.run(connection.as_mut()) => {}
                () = tasks.cancelled() => {
                    drop(drain);
                    driver.run(connection).await;
                }
            }
        })
    }
}

async fn dispatch(
    ctx: Arc<CallContext>,
    mode: ServeMode,
    is_local: bool,
    request: Request<Incoming>,
) -> io::Result<Response<ResponseBody>> {
    let (path, mark_unverified) = (request.uri().path(), unverified::marker(&*ctx.cluster));
    let response = match mode {
        ServeMode::Full(_) if is_grpc(&request) => {
            let GrpcMetrics { received, sent, .. } = &ctx.metrics;
            let (received, sent) = (received.clone(), sent.clone());
            let request = request.map(|body| Body::new(received.count(body)));
            let max_len = ctx.message_bytes_max();
            let respond =
                gzip::with_compression(request, max_len, |request| routes::handle(ctx, request));
            return Ok(
                mark_unverified(respond.await).map(|body| ResponseBody::new(sent.count(body)))
            );
        }
        // The admin API has its own guard, which admits its own web pages.
        ServeMode::Full(Some(respond)) if path.starts_with("/v1/") => {
            let caller = admin_auth::caller(&request);
            match admin_auth::authorize(&ctx, &caller).await {
                Ok(()) => respond(request).await,
                Err(rejection) => rejection,
            }
        }
        mode => match check_guard(&ctx.origin_guard, is_local, &request) {
            Ok(()) if matches!(mode, ServeMode::Full(_)) && json_api::is_json_api_path(path) => {
                Box::pin(json_api::handle(ctx, request)).await
            }
            Ok(()) => Box::pin(http_api::handle(&ctx, &request)).await,
            Err(status) => json_api::error_response(&status),
        },
    };
    Ok(mark_unverified(response).map(ResponseBody::new))
}

/// Returns whether a request is gRPC. HTTP/2 is required: a web page can send this content type
/// over HTTP/1.1, but cannot use HTTP/2 without TLS.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && content_type
            .is_some_and(|content_type| content_type.as_bytes().starts_with(b"application/grpc"))
}

/// Rejects requests from web pages. The host is checked only on loopback: other listeners are
/// reachable without DNS rebinding, and a load balancer may send any host.
fn check_guard<B>(guard: &OriginGuard, is_local: bool, request: &Request<B>) -> Result<(), Status> {
    let checked = if is_local { guard.check(request) } else { guard.check_origin(request) };
    checked.map_err(|rejection| Status::permission_denied(rejection.to_string()))
}
