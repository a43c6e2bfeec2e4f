//! The server: connections, and who answers which path.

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
use crate::call::{CallContext, FrontState};
use crate::caller::CertifiedName;
use crate::connection::{ConnectionDriver, SpawnQueue};
use crate::metrics::GrpcMetrics;
use crate::status_cache::StatusCache;
use crate::watchers::WatchHub;
use crate::wire::BufferedSocket;
use crate::{EtcdFrontOptions, admin_auth, gzip, http_api, json_api, routes, unverified};

const STATUS_POLLER: TaskKind = TaskKind::long_running("etcd-standing");

/// Bytes that a client may send ahead per stream and per connection: a few of the longest requests.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Calls that one connection may have under way. Clients share one connection for everything, and a
/// watch lasts as long as they do.
const STREAMS_MAX: u32 = 1 << 20;

/// Who answers requests below `/v1/`, which etcd has nothing at.
type AdminHandler =
    Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// The etcd API over a store. Clones are the same front.
#[derive(Clone)]
pub struct EtcdFront {
    ctx: Arc<CallContext>,
    tasks: Tasks,
    mode: ServeMode,
}

/// What is served to whoever connects.
#[derive(Clone)]
enum ServeMode {
    Full(Option<AdminHandler>),
    ProbesOnly,
}

impl EtcdFront {
    /// A front over `store`, whose members `cluster` speaks for. It makes its keyspace unless that
    /// exists, and runs below `tasks`.
    ///
    /// # Errors
    /// When the store can't be asked.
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
            data: keyspace,
            records_keyspace: format!("{}-auth", options.keyspace),
            token_ttl: options.token_ttl,
        };
        let auth = AccessControl::start(&store, &access, &tasks).await?;
        let ctx = FrontState {
            guard: OriginGuard::new(&options.names),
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
        let (ctx, mode) = (Arc::new(CallContext::new(ctx)), ServeMode::Full(None));
        Ok(Self { ctx, tasks, mode })
    }

    /// The same front, with another API on its port: that answers what is below `/v1/`, where etcd
    /// has nothing. While authentication is on, only root is let through to it.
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

    /// The same front, which answers probes and tells metrics and no more: its port may be open to
    /// those who must not see the data.
    #[must_use]
    pub fn probes_only(self) -> Self {
        Self { mode: ServeMode::ProbesOnly, ..self }
    }

    /// The keyspace that is shown.
    #[must_use]
    pub fn keyspace(&self) -> KeyspaceId {
        self.ctx.keyspace
    }
}

impl synod_serve::Front for EtcdFront {
    /// Serves HTTP/2 and HTTP/1.1. The common name of the client's certificate is the user of calls that
    /// bring no token, but for those in JSON.
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let FrontConnection { io, common_name: certified, is_local, .. } = connection;
        let certified = certified.map(|name| CertifiedName(name.into()));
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
            // gRPC has no use for it, and it would be sent with every response.
            sends_date: false,
        };
        // Clients keep a connection for their next request as long as they like.
        let options = HttpOptions { head_timeout: None, http2: Some(http2) };
        let Self { ctx, mode, tasks } = self.clone();
        let service = HttpService::new(move |mut request: Request<Incoming>| {
            // The JSON API does not pass it on: the certificate would be the gateway's.
            if let Some(name) = certified.clone() {
                request.extensions_mut().insert(name);
            }
            Box::pin(dispatch(Arc::clone(&ctx), mode.clone(), is_local, request))
        });
        Box::pin(async move {
            // `calls` polls the connection several times per wake-up. Polling the cancellation token
            // that often would contend on its lock, so a channel relays the cancellation.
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
    let (path, mark) = (request.uri().path(), unverified::marker(&*ctx.cluster));
    let response = match mode {
        ServeMode::Full(_) if is_grpc(&request) => {
            let GrpcMetrics { received, sent, .. } = &ctx.metrics;
            let (received, sent) = (received.clone(), sent.clone());
            let request = request.map(|body| Body::new(received.count(body)));
            let max_len = ctx.message_bytes_max();
            let respond =
                gzip::with_compression(request, max_len, |request| routes::handle(ctx, request));
            return Ok(mark(respond.await).map(|body| ResponseBody::new(sent.count(body))));
        }
        // It has a guard of its own, which lets its own pages in.
        ServeMode::Full(Some(respond)) if path.starts_with("/v1/") => {
            let caller = admin_auth::caller(&request);
            match admin_auth::authorize(&ctx, &caller).await {
                Ok(()) => respond(request).await,
                Err(rejection) => rejection,
            }
        }
        mode => match check_guard(&ctx.guard, is_local, &request) {
            Ok(()) if matches!(mode, ServeMode::Full(_)) && json_api::is_path(path) => {
                Box::pin(json_api::handle(ctx, request)).await
            }
            Ok(()) => Box::pin(http_api::handle(&ctx, &request)).await,
            Err(status) => json_api::error_response(&status),
        },
    };
    Ok(mark(response).map(ResponseBody::new))
}

/// Web pages can send this content type over HTTP/1.1, but not speak HTTP/2 without TLS.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && content_type
            .is_some_and(|content_type| content_type.as_bytes().starts_with(b"application/grpc"))
}

/// Keeps web pages out. Listeners beyond loopback can be reached without tricks by whoever reaches them at
/// all, and a load balancer before them may name any host.
fn check_guard<B>(guard: &OriginGuard, is_local: bool, request: &Request<B>) -> Result<(), Status> {
    let checked = if is_local { guard.check(request) } else { guard.check_origin(request) };
    checked.map_err(|rejection| Status::permission_denied(rejection.to_string()))
}
