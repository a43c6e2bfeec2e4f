//! The pipeline shared by all calls: authorize, validate, then run the handler.

use std::future::Future;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use http::{Request, Response};
use prost::Message;
use synod_access::{AccessControl, AccessError, Permit, RequiredAccess};
use synod_serve::OriginGuard;
use synod_store::{
    Cluster, Consistency, KeyspaceId, RangeRequest, RangeResponse, Store, Txn, TxnResponse,
};
use synod_task::Tasks;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::metadata::MetadataMap;
use tonic::server::Grpc;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use crate::alarm::NoSpaceAlarm;
use crate::caller::CallerInfo;
use crate::metrics::GrpcMetrics;
use crate::status_cache::StatusCache;
use crate::watchers::WatchHub;
use crate::{Error, EtcdFrontOptions, message};

/// Bytes by which a gRPC message may exceed the request size limit and still be read.
const REQUEST_OVERHEAD: usize = 512 << 10;

/// State shared by all calls of a front.
pub(crate) struct FrontState {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    /// The keyspace that holds the etcd data.
    pub(crate) keyspace: KeyspaceId,
    pub(crate) options: EtcdFrontOptions,
    pub(crate) origin_guard: OriginGuard,
    pub(crate) status_cache: Arc<StatusCache>,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) auth: AccessControl,
    pub(crate) alarm: NoSpaceAlarm,
    pub(crate) metrics: GrpcMetrics,
    /// Background tasks that outlive a call.
    pub(crate) tasks: Tasks,
}

/// The front's state, together with the permit of one call: the result of authorizing its caller.
#[derive(Clone)]
pub(crate) struct CallContext {
    state: Arc<FrontState>,
    pub(crate) permit: Permit,
}

impl Deref for CallContext {
    type Target = FrontState;

    fn deref(&self) -> &FrontState {
        &self.state
    }
}

/// The requests of a client-streaming call.
pub(crate) type RequestStream<Q> = BoxStream<'static, Result<Q, Status>>;

/// A request with a single response.
pub(crate) trait UnaryCall: Message + Default + 'static {
    type Response: Message + Default + 'static;

    /// Validates the request without reading the store.
    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the access that the caller needs.
    fn access(&self) -> RequiredAccess;

    /// Executes the request.
    fn serve(self, ctx: &CallContext)
    -> impl Future<Output = Result<Self::Response, Error>> + Send;
}

/// A request with a stream of responses.
pub(crate) trait StreamCall: Message + Default + 'static {
    type Response: Message + Default + 'static;

    /// Validates the request without reading the store.
    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the access that the caller needs.
    fn access(&self) -> RequiredAccess;

    /// Opens the response stream.
    fn open(
        self,
        ctx: Arc<CallContext>,
    ) -> impl Stream<Item = Result<Self::Response, Status>> + Send + 'static;
}

impl CallContext {
    /// Creates the front's base context, which has no caller's permit yet.
    pub(crate) fn new(state: FrontState) -> Self {
        Self { state: Arc::new(state), permit: Permit::none() }
    }

    /// Fails if the caller requires a leader and there is none.
    pub(crate) fn check_leader(&self, caller: &CallerInfo) -> Result<(), Error> {
        if caller.requires_leader() && !self.status_cache.has_leader() {
            return Err(Error::NoLeader);
        }
        Ok(())
    }

    /// Checks that `caller` has `access`, and returns a context with its permit.
    async fn authorize(
        &self,
        caller: &CallerInfo,
        access: &(dyn Fn() -> RequiredAccess + Sync),
    ) -> Result<Self, Error> {
        let permit = self.auth.permit(caller, access).await?;
        Ok(Self { state: Arc::clone(&self.state), permit })
    }

    /// Applies a transaction, unless the caller's permission has been revoked in the meantime.
    pub(crate) async fn txn(&self, txn: Txn) -> Result<TxnResponse, Error> {
        self.auth.txn(&self.permit, txn).await.map_err(|error| self.txn_error(error))
    }

    /// Converts the error of a transaction. The result depends on whether the member has a leader.
    pub(crate) fn txn_error(&self, error: AccessError) -> Error {
        match error {
            AccessError::Txn(error) => Error::from_txn(error, self.status_cache.has_leader()),
            error => error.into(),
        }
    }

    /// Reads a range, unless the caller's permission has been revoked in the meantime.
    pub(crate) async fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<RangeResponse, Error> {
        let response = self.store.range(request, consistency).await?;
        self.auth.revalidate(&self.permit)?;
        Ok(response)
    }

    /// Serves a unary call, independent of the transport.
    pub(crate) async fn call<C: UnaryCall>(
        &self,
        caller: &CallerInfo,
        call: C,
    ) -> Result<C::Response, Error> {
        self.check_leader(caller)?;
        // Authorize first, so that validation errors reveal nothing to an unauthorized caller.
        let authorized = self.authorize(caller, &|| call.access()).await?;
        call.check(&self.options)?;
        let response = call.serve(&authorized).await;
        if matches!(response, Err(Error::NoSpace)) {
            self.alarm.raise();
        }
        response
    }

    /// Serves a server-streaming call.
    pub(crate) async fn open<C: StreamCall>(
        &self,
        caller: &CallerInfo,
        call: C,
    ) -> Result<impl Stream<Item = Result<C::Response, Status>> + Send + use<C>, Error> {
        self.check_leader(caller)?;
        let authorized = self.authorize(caller, &|| call.access()).await?;
        call.check(&self.options)?;
        Ok(call.open(Arc::new(authorized)))
    }

    /// Whether the keyspace has exceeded its quota.
    pub(crate) async fn is_full(&self) -> Result<bool, Error> {
        self.alarm.is_active(&*self.store, self.keyspace).await
    }

    /// Returns the size limit of a JSON request, which allows for field names and for base64, which
    /// adds a third.
    pub(crate) fn json_bytes_max(&self) -> usize {
        (self.options.request_bytes_max + REQUEST_OVERHEAD) * 2
    }

    fn grpc<A, Q>(&self) -> Grpc<ProstCodec<A, Q>>
    where
        A: Message + Default + Send + 'static,
        Q: Message + Default + Send + 'static,
    {
        Grpc::new(ProstCodec::default()).max_decoding_message_size(self.message_bytes_max())
    }

    /// Returns the size of the largest gRPC message that is read.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.options.request_bytes_max + REQUEST_OVERHEAD
    }
}

/// Serves a unary gRPC call.
pub(crate) async fn unary<C: UnaryCall>(
    ctx: Arc<CallContext>,
    request: Request<Body>,
) -> Response<Body> {
    let response = async {
        let (caller, bytes) = receive(request, ctx.message_bytes_max()).await?;
        message::response(&ctx.call(&caller, message::decode::<C>(bytes)?).await?)
    };
    response.await.unwrap_or_else(Status::into_http)
}

/// Reads a unary request. This part is not generic, so that it is compiled once for all methods.
fn receive(
    request: Request<Body>,
    max_len: usize,
) -> impl Future<Output = Result<(CallerInfo, Bytes), Status>> {
    let (head, body) = request.into_parts();
    let caller = CallerInfo::new(MetadataMap::from_headers(head.headers), &head.extensions);
    async move { Ok((caller, message::read(body, max_len).await?)) }
}

/// Serves a server-streaming gRPC call.
pub(crate) async fn streamed<C: StreamCall>(
    ctx: Arc<CallContext>,
    request: Request<Body>,
) -> Response<Body> {
    let mut grpc = ctx.grpc::<C::Response, C>();
    let handler = OneshotService::new(move |request: tonic::Request<C>| async move {
        let (metadata, extensions, call) = request.into_parts();
        let caller = CallerInfo::new(metadata, &extensions);
        Ok(tonic::Response::new(ctx.open(&caller, call).await?))
    });
    grpc.server_streaming(handler, request).await
}

/// Serves a bidirectional gRPC call. `open` creates the response stream.
pub(crate) async fn duplex<Q, A, S>(
    ctx: Arc<CallContext>,
    request: Request<Body>,
    open: impl FnOnce(Arc<CallContext>, CallerInfo, RequestStream<Q>) -> S + Send + 'static,
) -> Response<Body>
where
    Q: Message + Default + 'static,
    A: Message + Default + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
{
    let mut grpc = ctx.grpc::<A, Q>();
    let handler = OneshotService::new(move |request: tonic::Request<Streaming<Q>>| async move {
        let (metadata, extensions, requests) = request.into_parts();
        let caller = CallerInfo::new(metadata, &extensions);
        ctx.check_leader(&caller)?;
        Ok(tonic::Response::new(open(ctx, caller, requests.boxed())))
    });
    grpc.streaming(handler, request).await
}

/// Adapts a closure to a tonic service that is called once.
struct OneshotService<F>(Option<F>);

impl<F> OneshotService<F> {
    fn new(serve: F) -> Self {
        Self(Some(serve))
    }
}

impl<F, T, Q, A> Service<tonic::Request<Q>> for OneshotService<F>
where
    F: FnOnce(tonic::Request<Q>) -> T,
    T: Future<Output = Result<tonic::Response<A>, Status>> + Send + 'static,
{
    type Response = tonic::Response<A>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: tonic::Request<Q>) -> Self::Future {
        let serve = self.0.take().expect("the service is called only once");
        Box::pin(serve(request))
    }
}
