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

use crate::alarm::Alarm;
use crate::authority::LenientAuthority;
use crate::call::{Common, Shared};
use crate::caller::CertifiedName;
use crate::connection::{Begun, Calls};
use crate::metrics::Metrics;
use crate::standing::Standing;
use crate::watchers::Hub;
use crate::wire::Wire;
use crate::{Options, gzip, http_api, json_api, neighbour, routes, unverified};

const STANDING: TaskKind = TaskKind::long_running("etcd-standing");

/// Bytes that a client may send ahead per stream and per connection: a few of the longest requests.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Calls that one connection may have under way. Clients share one connection for everything, and a
/// watch lasts as long as they do.
const STREAMS_MAX: u32 = 1 << 20;

/// Who answers requests below `/v1/`, which etcd has nothing at.
type Neighbour = Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// The etcd API over a store. Clones are the same front.
#[derive(Clone)]
pub struct Front {
    shared: Arc<Shared>,
    tasks: Tasks,
    serves: Serves,
}

/// What is served to whoever connects.
#[derive(Clone)]
enum Serves {
    Everything(Option<Neighbour>),
    Probes,
}

impl Front {
    /// A front over `store`, whose members `cluster` speaks for. It makes its keyspace unless that
    /// exists, and runs below `tasks`.
    ///
    /// # Errors
    /// When the store can't be asked.
    pub fn new(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        options: Options,
        tasks: &Tasks,
    ) -> BoxFuture<'static, Result<Self, StoreError>> {
        // A public `async fn` would be compiled in its caller, together with the tasks that it spawns.
        Box::pin(Self::start(store, cluster, options, tasks.child()))
    }

    async fn start(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        options: Options,
        tasks: Tasks,
    ) -> Result<Self, StoreError> {
        let keyspace = store.create_keyspace(&options.keyspace, options.quota_bytes).await?;
        let standing = Arc::new(Standing::new(&*cluster).await?);
        let hub = Hub::start(&store, keyspace, Arc::clone(&standing), &tasks).await?;
        tasks.spawn(STANDING, Arc::clone(&standing).follow(Arc::clone(&cluster)));
        let access = AccessOptions {
            data: keyspace,
            records_keyspace: format!("{}-auth", options.keyspace),
            token_ttl: options.token_ttl,
        };
        let auth = AccessControl::start(&store, &access, &tasks).await?;
        let shared = Common {
            guard: OriginGuard::new(&options.names),
            store,
            cluster,
            keyspace,
            options,
            standing,
            hub,
            auth,
            alarm: Alarm::default(),
            metrics: Metrics::new(routes::CALLS),
            tasks: tasks.clone(),
        };
        let (shared, serves) = (Arc::new(Shared::new(shared)), Serves::Everything(None));
        Ok(Self { shared, tasks, serves })
    }

    /// The same front, with another API on its port: that answers what is below `/v1/`, where etcd
    /// has nothing. While authentication is on, only root is let through to it.
    #[must_use]
    pub fn beside<F, A, B>(self, neighbour: F) -> Self
    where
        F: Fn(Request<Incoming>) -> A + Send + Sync + 'static,
        A: Future<Output = Response<B>> + Send + 'static,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let neighbour: Neighbour = Arc::new(move |request| {
            let answer = neighbour(request);
            Box::pin(async { answer.await.map(Body::new) })
        });
        Self { serves: Serves::Everything(Some(neighbour)), ..self }
    }

    /// The same front, which answers probes and tells metrics and no more: its port may be open to
    /// those who must not see the data.
    #[must_use]
    pub fn probes_only(self) -> Self {
        Self { serves: Serves::Probes, ..self }
    }

    /// The keyspace that is shown.
    #[must_use]
    pub fn keyspace(&self) -> KeyspaceId {
        self.shared.keyspace
    }
}

impl synod_serve::Front for Front {
    /// Serves HTTP/2 and HTTP/1.1. The common name of the client's certificate is the user of calls that
    /// bring no token, but for those in JSON.
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let FrontConnection { io, common_name: certified, is_local, .. } = connection;
        let certified = certified.map(|name| CertifiedName(name.into()));
        let (wire, begun) = (Wire::new(LenientAuthority::new(io)), Begun::default());
        let mut calls = Calls::new(wire.clone(), begun.clone());
        let http2 = Http2Options {
            executor: RequestExecutor::new(move |call| begun.push(call)),
            stream_window: STREAM_WINDOW,
            connection_window: CONNECTION_WINDOW,
            streams_max: STREAMS_MAX,
            ping_interval: self.shared.options.ping_interval,
            ping_timeout: self.shared.options.ping_timeout,
            // gRPC has no use for it, and it would be sent with every response.
            sends_date: false,
        };
        // Clients keep a connection for their next request as long as they like.
        let options = HttpOptions { head_timeout: None, http2: Some(http2) };
        let Self { shared, serves, tasks } = self.clone();
        let service = HttpService::new(move |mut request: Request<Incoming>| {
            // The JSON API does not pass it on: the certificate would be the gateway's.
            if let Some(name) = certified.clone() {
                request.extensions_mut().insert(name);
            }
            Box::pin(answer(Arc::clone(&shared), serves.clone(), is_local, request))
        });
        Box::pin(async move {
            // `calls` polls the connection several times per wake-up. Polling the cancellation token
            // that often would contend on its lock, so a channel relays the cancellation.
            let (drain, draining) = oneshot::channel::<()>();
            let shutdown = Box::pin(async { draining.await.unwrap_or_default() });
            let mut connection =
                pin!(serve_http(HttpStream::new(wire), service, options, shutdown));
            tokio::select! {
                () = calls.run(connection.as_mut()) => {}
                () = tasks.cancelled() => {
                    drop(drain);
                    calls.run(connection).await;
                }
            }
        })
    }
}

async fn answer(
    shared: Arc<Shared>,
    serves: Serves,
    is_local: bool,
    request: Request<Incoming>,
) -> io::Result<Response<ResponseBody>> {
    let (path, mark) = (request.uri().path(), unverified::marker(&*shared.cluster));
    let response = match serves {
        Serves::Everything(_) if is_grpc(&request) => {
            let Metrics { received, sent, .. } = &shared.metrics;
            let (received, sent) = (received.clone(), sent.clone());
            let request = request.map(|body| Body::new(received.count(body)));
            let longest = shared.longest();
            let answer = gzip::answer(request, longest, |request| routes::answer(shared, request));
            return Ok(mark(answer.await).map(|body| ResponseBody::new(sent.count(body))));
        }
        // It has a guard of its own, which lets its own pages in.
        Serves::Everything(Some(answer)) if path.starts_with("/v1/") => {
            let caller = neighbour::caller(&request);
            match neighbour::permit(&shared, &caller).await {
                Ok(()) => answer(request).await,
                Err(refusal) => refusal,
            }
        }
        serves => match check(&shared.guard, is_local, &request) {
            Ok(()) if matches!(serves, Serves::Everything(_)) && json_api::is_path(path) => {
                Box::pin(json_api::answer(shared, request)).await
            }
            Ok(()) => Box::pin(http_api::answer(&shared, &request)).await,
            Err(status) => json_api::refuse(&status),
        },
    };
    Ok(mark(response).map(ResponseBody::new))
}

/// Web pages can send this content type over HTTP/1.1, but not speak HTTP/2 without TLS.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Keeps web pages out. Listeners beyond loopback can be reached without tricks by whoever reaches them at
/// all, and a load balancer before them may name any host.
fn check<B>(guard: &OriginGuard, is_local: bool, request: &Request<B>) -> Result<(), Status> {
    let checked = if is_local { guard.check(request) } else { guard.check_origin(request) };
    checked.map_err(|refusal| Status::permission_denied(refusal.to_string()))
}
