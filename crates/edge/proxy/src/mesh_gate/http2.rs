//! Checks the requests of an HTTP/2 connection, and sends them on one connection to the instance.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use synod_routing::{ErrorCause, has_grpc_trailers, is_grpc};
use synod_task::Tasks;
use tokio::net::TcpStream;

use super::MeshGate;
use crate::client_stream::ClientStream;
use crate::error_headers::grpc_truncation_trailers;
use crate::error_response::{ErrorResponseOptions, error_response};
use crate::mesh::{CALLER, REVOKED_MESSAGE, Revocation, header_value};
use crate::node_tunnel::UpstreamStream;
use crate::outbound::is_unprocessed;
use crate::pool::{CONNECTION_WINDOW, STREAM_WINDOW, http2_builder};
use crate::request_body::RequestBody;
use crate::reserved_headers::ReservedHeaders;
use crate::response_body::{ProxyBodyError, ResponseContent, is_reset, revocation_frame};
use crate::spawner::Http2Spawner;

pub(super) async fn relay(
    gate: MeshGate,
    client: ClientStream,
    upstream: TcpStream,
    tasks: &Tasks,
) -> io::Result<()> {
    let proxy = gate.proxy.clone();
    let builder = http2_builder(proxy.pool.tasks(), &proxy.options);
    let handshake = builder.handshake(TokioIo::new(UpstreamStream::Direct(upstream))).await;
    let (sender, upstream) = handshake.map_err(io::Error::other)?;
    let gate = Arc::new(gate);
    let service = service_fn(move |request| forward(gate.clone(), sender.clone(), request));
    let server = http2::Builder::new(Http2Spawner::new(proxy.pool.tasks().clone()))
        .max_header_list_size(u32::try_from(proxy.options.limits.head_size_max).unwrap_or(u32::MAX))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .serve_connection(TokioIo::new(client), service);
    // The block drops the finished connection, which would otherwise queue later requests forever.
    let (mut server, mut upstream) = (pin!(server), pin!(async { drop(upstream.await) }));
    let (mut is_closed, mut is_cancelled) = (false, false);
    loop {
        tokio::select! {
            biased;
            result = server.as_mut() => return result.map_err(io::Error::other),
            () = upstream.as_mut(), if !is_closed => is_closed = true,
            () = tasks.cancelled(), if !is_cancelled => is_cancelled = true,
        }
        server.as_mut().graceful_shutdown();
    }
}

/// An error resets the stream. `REFUSED_STREAM` tells the caller that a retry is safe.
async fn forward(
    gate: Arc<MeshGate>,
    mut sender: SendRequest<RequestBody>,
    request: Request<Incoming>,
) -> Result<Response<GateBody>, ProxyBodyError> {
    let (mut parts, body) = request.into_parts();
    let grpc_type = parts.headers.get(CONTENT_TYPE).filter(|it| is_grpc(it.as_bytes())).cloned();
    let call = match gate.admit_request(parts.method.clone(), parts.uri.path()) {
        Ok(call) => call,
        Err(cause) => return Ok(local_response(&cause, grpc_type)),
    };
    let ((body, progress), reserved) = (RequestBody::new(body), ReservedHeaders::of_mesh());
    reserved.strip(&mut parts.headers);
    progress.reserve_trailers(reserved);
    parts.headers.insert(CALLER, header_value(&call.caller));
    let failed = |reason: String| {
        let (service, instance) = (gate.call.target_and_port().0, "the instance".to_owned());
        ErrorCause::UpstreamFailed { service, instance, reason }
    };
    let mut revocation = gate.revocation(call);
    let result = tokio::select! {
        biased;
        result = sender.try_send_request(Request::from_parts(parts, body)) => result,
        () = &mut revocation => return Ok(local_response(&failed(REVOKED_MESSAGE.into()), grpc_type)),
    };
    let response = match result {
        Ok(response) => response,
        Err(error) if error.message().is_some() || is_unprocessed(error.error()) => {
            return Err(h2::Error::from(h2::Reason::REFUSED_STREAM).into());
        }
        // gRPC clients would report a reset as INTERNAL, which they do not retry.
        Err(error) if grpc_type.is_some() && !is_reset(error.error()) => {
            return Ok(local_response(&failed(error.error().to_string()), grpc_type));
        }
        Err(error) => return Err(error.into_error().into()),
    };
    let content_type = response.headers().get(CONTENT_TYPE);
    let is_grpc = content_type.is_some_and(|it| has_grpc_trailers(it.as_bytes()));
    Ok(response.map(|body| GateBody::Upstream { body, revocation, is_grpc }))
}

fn local_response(
    cause: &ErrorCause,
    grpc_content_type: Option<HeaderValue>,
) -> Response<GateBody> {
    let options = ErrorResponseOptions { grpc_content_type, ..Default::default() };
    error_response(cause, options).map(|content| match content {
        ResponseContent::Local(bytes) => GateBody::Local(bytes),
        ResponseContent::Upstream(_) => GateBody::Local(None),
    })
}

enum GateBody {
    Local(Option<Bytes>),
    Upstream { body: Incoming, revocation: Revocation, is_grpc: bool },
}

impl Body for GateBody {
    type Data = Bytes;
    type Error = ProxyBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ProxyBodyError>>> {
        let this = self.get_mut();
        let (body, revocation, is_grpc) = match this {
            Self::Local(bytes) => return Poll::Ready(bytes.take().map(|it| Ok(Frame::data(it)))),
            Self::Upstream { body, revocation, is_grpc } => (body, revocation, *is_grpc),
        };
        if revocation.as_mut().poll(cx).is_ready() {
            *this = Self::Local(None);
            return Poll::Ready(Some(revocation_frame(is_grpc)));
        }
        Poll::Ready(ready!(Pin::new(body).poll_frame(cx)).map(|frame| match frame {
            Err(error) if is_grpc && !is_reset(&error) => {
                Ok(Frame::trailers(grpc_truncation_trailers()))
            }
            frame => Ok(frame?),
        }))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Local(bytes) => bytes.is_none(),
            Self::Upstream { body, .. } => body.is_end_stream(),
        }
    }
}
