//! Follows the node's routing, and serves it on ADS streams.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use futures_util::stream::{BoxStream, StreamExt, unfold};
use parking_lot::Mutex;
use synod_proxy::GatewayRoutes;
use synod_serve::{
    Front, FrontConnection, Http2Options, HttpOptions, HttpService, HttpStream, RequestExecutor,
    serve_http,
};
use synod_store::{Revision, Store};
use synod_task::{BoxFuture, TaskKind, Tasks};
use tokio::sync::{Notify, watch};
use tokio::time::{Duration, Instant, sleep_until};
use tonic::server::{Grpc, StreamingService};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::drain::DrainHolds;
use crate::proto::{DiscoveryRequest, DiscoveryResponse};
use crate::routing::NodeRouting;
use crate::stream::AdsStream;
use crate::translate::{Translation, direct_instances};
use crate::{XdsClient, XdsClientKind, XdsStatus};

const METHOD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
const REQUEST_TASK: TaskKind = TaskKind::transient("xds-stream");
/// A client needs one stream, and another while it reconnects.
const STREAMS_MAX: u32 = 4;
/// Pings disconnect a frozen client, which would delay the stop of each instance.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// A node's xDS server. Clones share their state.
#[derive(Clone)]
pub struct XdsServer(Arc<ServerShared>);

struct ServerShared {
    address: SocketAddr,
    state: Mutex<AdsState>,
    routing_changed: watch::Sender<()>,
    clients_changed: Notify,
    /// Outlives [`XdsServer::follow`], because a closed channel counts as a completed drain.
    drained: watch::Sender<Revision>,
    tasks: Tasks,
}

/// One lock covers both, so that no client learns of an instance after its withdrawal.
#[derive(Default)]
struct AdsState {
    snapshot: Option<RoutingSnapshot>,
    streams: BTreeMap<u64, AdsStream>,
    last_stream_id: u64,
}

/// The routing, and its translations once they are needed.
struct RoutingSnapshot {
    routing: NodeRouting,
    translations: [OnceLock<Translation>; 2],
}

impl RoutingSnapshot {
    fn translation(&self, kind: XdsClientKind) -> &Translation {
        self.translations[kind as usize].get_or_init(|| Translation::new(&self.routing, kind))
    }
}

impl AdsState {
    /// Replaces the routing, and returns the withdrawn instances that clients know.
    fn replace(&mut self, routing: NodeRouting) -> BTreeSet<SocketAddr> {
        let kept = BTreeSet::from_iter(direct_instances(&routing));
        let old = self.snapshot.replace(RoutingSnapshot { routing, translations: <_>::default() });
        let (in_use, old) =
            (self.instances(), old.iter().flat_map(|it| direct_instances(&it.routing)));
        old.filter(|instance| in_use.contains(instance) && !kept.contains(instance)).collect()
    }

    fn instances(&self) -> BTreeSet<SocketAddr> {
        self.streams.values().flat_map(AdsStream::instances).collect()
    }
}

impl XdsServer {
    /// Creates the server for the listener at `address`. Its streams end when `tasks` is cancelled.
    #[must_use]
    pub fn new(address: SocketAddr, tasks: Tasks) -> Self {
        Self(Arc::new(ServerShared {
            address,
            state: Mutex::default(),
            routing_changed: watch::Sender::new(()),
            clients_changed: Notify::new(),
            drained: watch::Sender::new(Revision::ZERO),
            tasks,
        }))
    }

    /// Subscribes to the revision up to which both the gateway and the clients have drained.
    #[must_use]
    pub fn drained(&self) -> watch::Receiver<Revision> {
        self.0.drained.subscribe()
    }

    /// Keeps the clients and [`Self::drained`] up to date. `gateway` is the revision up to which
    /// the gateway has drained. Never returns.
    pub async fn follow(
        self,
        store: Arc<dyn Store>,
        node: String,
        mut gateway: watch::Receiver<Revision>,
    ) {
        let mut updates = GatewayRoutes::watch(store, &node);
        let (mut revision, mut holds) = (Revision::ZERO, DrainHolds::default());
        loop {
            let deadline = holds.next_deadline();
            tokio::select! {
                Some((next, routes)) = updates.next() => {
                    if let Some(routing) = routes.map(NodeRouting::from) {
                        holds.add(revision, self.0.state.lock().replace(routing), Instant::now());
                        self.0.routing_changed.send_replace(());
                    }
                    revision = next;
                }
                Ok(()) = gateway.changed() => {}
                () = self.0.clients_changed.notified() => {}
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
            }
            holds.advance(Instant::now(), || self.0.state.lock().instances());
            let drained = holds.limit().unwrap_or(revision).min(*gateway.borrow());
            self.0.drained.send_replace(drained);
        }
    }

    #[must_use]
    pub fn clients(&self) -> Vec<XdsClient> {
        self.0.state.lock().streams.values().map(AdsStream::status).collect()
    }

    #[must_use]
    pub fn status(&self) -> XdsStatus {
        let mut closed_routes = Vec::new();
        if let Some(snapshot) = &self.0.state.lock().snapshot {
            for kind in [XdsClientKind::Envoy, XdsClientKind::Grpc] {
                closed_routes.extend(snapshot.translation(kind).closed_routes.iter().cloned());
            }
        }
        closed_routes.sort();
        XdsStatus { listen: Some(self.0.address), clients: self.clients(), closed_routes }
    }
}

impl Front for XdsServer {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let (server, tasks) = (self.clone(), self.0.tasks.clone());
        let service = HttpService::new(move |request| {
            let server = server.clone();
            Box::pin(async move {
                // A web page can send only HTTP/1 without TLS.
                if request.uri().path() != METHOD
                    || request.version() != axum::http::Version::HTTP_2
                {
                    let message =
                        "this port serves only state-of-the-world ADS; set api_type: GRPC";
                    return Ok(Status::unimplemented(message).into_http());
                }
                let codec = ProstCodec::<DiscoveryResponse, DiscoveryRequest>::default();
                Ok(Grpc::new(codec).streaming(server, request).await.map(Body::new))
            })
        });
        let http2 = Http2Options {
            streams_max: STREAMS_MAX,
            ping_interval: Some(PING_INTERVAL),
            ..Http2Options::new(RequestExecutor::spawning(&tasks, REQUEST_TASK))
        };
        let options = HttpOptions { head_timeout: Some(HEAD_TIMEOUT), http2: Some(http2) };
        let shutdown = Box::pin(async move { tasks.cancelled().await });
        serve_http(HttpStream::new(connection.io), service, options, shutdown)
    }
}

impl StreamingService<DiscoveryRequest> for XdsServer {
    type Response = DiscoveryResponse;
    type ResponseStream = BoxStream<'static, Result<DiscoveryResponse, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<DiscoveryRequest>>) -> Self::Future {
        let mut state = self.0.state.lock();
        state.last_stream_id += 1;
        let call = AdsCall {
            id: state.last_stream_id,
            shared: Arc::clone(&self.0),
            requests: request.into_inner(),
            routing_changed: self.0.routing_changed.subscribe(),
        };
        let responses = unfold(call, |mut call| async move {
            call.next_response().await.transpose().map(|response| (response, call))
        });
        ready(Ok(Response::new(Box::pin(responses) as Self::ResponseStream)))
    }
}

/// The I/O of one stream. The client is listed from its first request until this is dropped.
struct AdsCall {
    id: u64,
    shared: Arc<ServerShared>,
    requests: Streaming<DiscoveryRequest>,
    routing_changed: watch::Receiver<()>,
}

impl AdsCall {
    async fn next_response(&mut self) -> Result<Option<DiscoveryResponse>, Status> {
        loop {
            if let Some(response) = self.poll() {
                return Ok(Some(response));
            }
            tokio::select! {
                () = self.shared.tasks.cancelled() => {
                    return Err(Status::unavailable("the daemon is stopping"));
                }
                _ = self.routing_changed.changed() => {}
                request = self.requests.message() => match request? {
                    Some(request) => self.receive(request),
                    None => return Ok(None),
                },
            }
        }
    }

    fn poll(&self) -> Option<DiscoveryResponse> {
        let AdsState { snapshot, streams, .. } = &mut *self.shared.state.lock();
        let stream = streams.get_mut(&self.id)?;
        stream.next_response(snapshot.as_ref()?.translation(stream.kind))
    }

    fn receive(&self, mut request: DiscoveryRequest) {
        let node = request.node.take().unwrap_or_default();
        let mut state = self.shared.state.lock();
        let stream = state.streams.entry(self.id).or_insert_with(|| AdsStream::new(&node));
        if let Some(rejection) = stream.receive(request) {
            let (client, resources) = (stream.status().id, rejection.resources);
            tracing::warn!(client, resources, rejection.reason, "an xDS client rejected an update");
        }
        self.shared.clients_changed.notify_one();
    }
}

impl Drop for AdsCall {
    fn drop(&mut self) {
        self.shared.state.lock().streams.remove(&self.id);
        self.shared.clients_changed.notify_one();
    }
}
