//! OTLP over gRPC: one message each way.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt, Full};
use synod_telemetry::TelemetrySource;
use tonic::Status;

use crate::intake::Intake;
use crate::message::{Format, unpack};
use crate::refusal::Refusal;
use crate::signal::Signal;

/// Before each message: whether it is packed, and its length.
const PREFIX: usize = 5;

/// Answers with a message and trailers, or with a status alone.
pub(crate) async fn answer(intake: Arc<Intake>, signal: Signal, mut request: Request) -> Response {
    let from = request.extensions_mut().remove::<TelemetrySource>();
    let encoding = request.headers_mut().remove("grpc-encoding");
    let message = move |bytes| message(bytes, encoding.as_ref());
    let taken = intake.take(signal, Format::Protobuf, from, request.into_body(), message).await;
    match taken {
        Ok(taken) => respond(&signal.answer(Format::Protobuf, &taken)),
        Err(refusal) => Status::from(refusal).into_http(),
    }
}

/// The only message of a request.
fn message(mut bytes: Bytes, encoding: Option<&HeaderValue>) -> Result<Bytes, Refusal> {
    let wrong = |reason: &str| Err(Refusal::Malformed(reason.into()));
    if bytes.len() < PREFIX {
        return wrong("the request has no message");
    }
    let is_packed = bytes.get_u8() != 0;
    if bytes.get_u32() as usize != bytes.len() {
        return wrong("the request is not one whole message");
    }
    match encoding.map(HeaderValue::as_bytes) {
        _ if !is_packed => Ok(bytes),
        Some(b"gzip") => unpack(&bytes),
        Some(other) => Err(Refusal::Encoding(String::from_utf8_lossy(other).into_owned())),
        None => wrong("the message is packed, and the request does not say how"),
    }
}

fn respond(message: &[u8]) -> Response {
    let mut bytes = BytesMut::with_capacity(PREFIX + message.len());
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(message.len()).expect("an answer is short"));
    bytes.put_slice(message);
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let body = Full::new(bytes.freeze()).with_trailers(async { Some(Ok(trailers)) });
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
