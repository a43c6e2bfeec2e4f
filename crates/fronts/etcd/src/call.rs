//! The one way that every call takes: check, authorize, translate, ask the store, answer.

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

/// What gRPC adds to the longest request before it refuses to read it.
const REQUEST_OVERHEAD: usize = 512 << 10;

pub(crate) struct FrontState {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    /// Where the data is.
    pub(crate) keyspace: KeyspaceId,
    pub(crate) options: EtcdFrontOptions,
    pub(crate) guard: OriginGuard,
    pub(crate) status_cache: Arc<StatusCache>,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) auth: AccessControl,
    pub(crate) alarm: NoSpaceAlarm,
    pub(crate) metrics: GrpcMetrics,
    /// What goes on after a call has ended.
    pub(crate) tasks: Tasks,
}

/// What a call works with: what all share, and what its caller was allowed to.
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

/// What a client sends as long as it likes.
pub(crate) type RequestStream<Q> = BoxStream<'static, Result<Q, Status>>;

/// A request with one answer.
pub(crate) trait UnaryCall: Message + Default + 'static {
    type Response: Message + Default + 'static;

    /// Refuses what no state could satisfy.
    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        Ok(())
    }

    /// What the caller must be allowed to.
    fn access(&self) -> RequiredAccess;

    /// Asks the store, and answers.
    fn serve(self, ctx: &CallContext)
    -> impl Future<Output = Result<Self::Response, Error>> + Send;
}

/// A request that is answered with a stream.
pub(crate) trait StreamCall: Message + Default + 'static {
    type Response: Message + Default + 'static;

    /// Refuses what no state could satisfy.
    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        Ok(())
    }

    /// What the caller must be allowed to.
    fn access(&self) -> RequiredAccess;

    /// Begins to answer.
    fn open(
        self,
        ctx: Arc<CallContext>,
    ) -> impl Stream<Item = Result<Self::Response, Status>> + Send + 'static;
}

impl CallContext {
    /// What is there before anyone calls.
    pub(crate) fn new(state: FrontState) -> Self {
        Self { state: Arc::new(state), permit: Permit::none() }
    }

    /// Refuses callers that insist on a leader when there is none.
    pub(crate) fn check_leader(&self, caller: &CallerInfo) -> Result<(), Error> {
        if caller.requires_leader() && !self.status_cache.has_leader() {
            return Err(Error::NoLeader);
        }
        Ok(())
    }

    /// What `caller` works with, if it may do what `access` names.
    async fn authorize(
        &self,
        caller: &CallerInfo,
        access: &(dyn Fn() -> RequiredAccess + Sync),
    ) -> Result<Self, Error> {
        let permit = self.auth.permit(caller, access).await?;
        Ok(Self { state: Arc::clone(&self.state), permit })
    }

    /// Applies a transaction, unless the caller has lost the right to it in the meantime.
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

    /// Reads a range, and tells nothing of it to a caller who has lost the right meanwhile.
    pub(crate) async fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<RangeResponse, Error> {
        let response = self.store.range(request, consistency).await?;
        self.auth.revalidate(&self.permit)?;
        Ok(response)
    }

    /// Serves a call from whichever transport it came.
    pub(crate) async fn call<C: UnaryCall>(
        &self,
        caller: &CallerInfo,
        call: C,
    ) -> Result<C::Response, Error> {
        self.check_leader(caller)?;
        // First: who may not call learns nothing, not even what is wrong with the request.
        let authorized = self.authorize(caller, &|| call.access()).await?;
        call.check(&self.options)?;
        let response = call.serve(&authorized).await;
        if matches!(response, Err(Error::NoSpace)) {
            self.alarm.raise();
        }
        response
    }

    /// Serves a call that is answered with a stream.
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

    /// The longest request in JSON, whose bytes are a third longer, with room for names.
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

    /// Bytes that a message may have to be read at all.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.options.request_bytes_max + REQUEST_OVERHEAD
    }
}

/// Serves a request of gRPC's with one answer.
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

/// Serves a request of gRPC's with a stream of answers.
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

/// Serves a stream of gRPC's requests with a stream of answers, which `open` begins.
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

/// A closure as the service that gRPC wants. It serves once.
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
        let serve = self.0.take().expect("one request is served");
        Box::pin(serve(request))
    }
}
