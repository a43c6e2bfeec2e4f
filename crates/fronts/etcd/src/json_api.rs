//! The etcd API as JSON over HTTP, for clients without gRPC.
//!
//! This module is an in-process gRPC client: it converts a request to protobuf, calls the regular
//! gRPC routes, and converts the response back, so the two APIs cannot diverge. The conversion uses
//! protobuf descriptors, and no concrete message type.
//!
//! A streaming response has one JSON value per line, and lasts until the client disconnects. As in
//! etcd, the client's certificate is ignored.

mod codec;
mod documents;
mod methods;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{iter, unfold};
use futures_util::{Stream, StreamExt};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{Full, StreamBody};
use hyper::body::{Frame, Incoming};
use prost_reflect::DynamicMessage;
use serde_json::json;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::Service;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

use crate::call::CallContext;
use crate::{deadline, routes};
use codec::{DynamicCodec, to_json};
use documents::DocumentReader;
pub(crate) use methods::is_json_api_path;

/// The prefix of headers that are forwarded as gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// Handles a request whose path matches [`is_json_api_path`].
pub(crate) async fn handle(ctx: Arc<CallContext>, request: Request<Incoming>) -> Response<Body> {
    match serve(ctx, request).await {
        Ok(response) => response,
        Err(status) => error_response(&status),
    }
}

pub(crate) fn error_response(status: &Status) -> Response<Body> {
    respond(status_code(status.code()), Full::from(error_body(status)))
}

async fn serve(
    ctx: Arc<CallContext>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let method = methods::find(head.uri.path()).ok_or_else(|| Status::not_found("Not Found"))?;
    if head.method != Method::POST {
        let error = error_body(&Status::unimplemented("Method Not Allowed"));
        return Ok(respond(StatusCode::METHOD_NOT_ALLOWED, Full::from(error)));
    }
    let input = method.descriptor.input();
    let codec = DynamicCodec { response_type: method.descriptor.output() };
    let mut documents = DocumentReader::new(input.clone(), body, ctx.json_bytes_max());
    let first = documents.next().await?;
    // Only requests have a size limit.
    let mut client = Grpc::new(LocalTransport(ctx)).max_decoding_message_size(usize::MAX);
    let path = method.path.clone();
    if method.descriptor.is_client_streaming() {
        let call = grpc_request(&head.headers, iter(first).chain(documents.into_stream()));
        let responses = client.streaming(call, path, codec).await;
        return Ok(stream_response(responses.map(tonic::Response::into_inner)));
    }
    let request = first.unwrap_or_else(|| DynamicMessage::new(input));
    let call = grpc_request(&head.headers, iter([request]));
    if method.descriptor.is_server_streaming() {
        let responses = client.streaming(call, path, codec).await;
        return Ok(stream_response(responses.map(tonic::Response::into_inner)));
    }
    let response = client.client_streaming(call, path, codec).await?.into_inner();
    Ok(respond(StatusCode::OK, Full::from(to_json(&response))))
}

/// Builds the gRPC request, and forwards the relevant headers as its metadata.
fn grpc_request<S>(headers: &HeaderMap, requests: S) -> tonic::Request<S> {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let stripped = name.as_str().strip_prefix(METADATA_PREFIX);
        let stripped = stripped.and_then(|name| name.parse::<HeaderName>().ok());
        let is_forwarded = [AUTHORIZATION, deadline::HEADER].contains(name);
        if let Some(name) = stripped.or_else(|| is_forwarded.then(|| name.clone())) {
            metadata.insert(name, value.clone());
        }
    }
    let mut call = tonic::Request::new(requests);
    *call.metadata_mut() = MetadataMap::from_headers(metadata);
    call
}

/// Builds a response with one line per message. Only an error in opening the stream changes the
/// HTTP status.
fn stream_response(responses: Result<Streaming<DynamicMessage>, Status>) -> Response<Body> {
    match responses {
        Ok(responses) => respond(StatusCode::OK, StreamBody::new(lines(responses))),
        Err(status) => respond(status_code(status.code()), Full::from(error_line(&status))),
    }
}

fn lines(
    responses: Streaming<DynamicMessage>,
) -> impl Stream<Item = Result<Frame<Bytes>, Infallible>> + Send {
    unfold(Some(responses), |responses| async {
        let mut responses = responses?;
        let (line, responses) = match responses.message().await {
            Ok(response) => (result_line(&response?), Some(responses)),
            Err(status) => (error_line(&status), None),
        };
        Some((Ok(Frame::data(line.into())), responses))
    })
}

fn result_line(response: &DynamicMessage) -> Vec<u8> {
    [&b"{\"result\":"[..], &to_json(response), b"}\n"].concat()
}

/// Formats a stream's error. Versions of grpc-gateway name the code differently, so all names are
/// included.
fn error_line(status: &Status) -> Vec<u8> {
    let (code, http) = (status.code() as i32, status_code(status.code()));
    let error = json!({"error": {
        "grpc_code": code,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason().unwrap_or_default(),
        "code": code,
    }});
    format!("{error}\n").into()
}

/// Formats an error. The text appears twice, because some clients read `error` and others
/// `message`.
fn error_body(status: &Status) -> Vec<u8> {
    let text = json!(status.message());
    format!(r#"{{"error":{text},"code":{},"message":{text}}}"#, status.code() as i32).into()
}

fn respond<B>(status: StatusCode, body: B) -> Response<Body>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut response = Response::new(Body::new(body));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

/// Maps a gRPC code to an HTTP status.
fn status_code(code: Code) -> StatusCode {
    match code {
        Code::Aborted | Code::AlreadyExists => StatusCode::CONFLICT,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::DataLoss | Code::Internal | Code::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::FailedPrecondition | Code::InvalidArgument | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Ok => StatusCode::OK,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
    }
}

/// A gRPC client transport that calls the server's routes in process.
struct LocalTransport(Arc<CallContext>);

impl Service<Request<Body>> for LocalTransport {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let ctx = Arc::clone(&self.0);
        Box::pin(async { Ok(routes::handle(ctx, request).await) })
    }
}
