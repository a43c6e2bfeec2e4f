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

use crate::error::ExportError;
use crate::export_handler::ExportHandler;
use crate::message::{PayloadFormat, gunzip};
use crate::signal::OtlpSignal;

/// Length of the gRPC message prefix: a compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// Handles an export call. Responds with a message and trailers, or with only an error status.
pub(crate) async fn handle(
    handler: Arc<ExportHandler>,
    signal: OtlpSignal,
    mut request: Request,
) -> Response {
    let source = request.extensions_mut().remove::<TelemetrySource>();
    let encoding = request.headers_mut().remove("grpc-encoding");
    let extract = move |bytes| extract_message(bytes, encoding.as_ref());
    let result =
        handler.ingest(signal, PayloadFormat::Protobuf, source, request.into_body(), extract).await;
    match result {
        Ok(result) => respond(&signal.encode_response(PayloadFormat::Protobuf, &result)),
        Err(error) => Status::from(error).into_http(),
    }
}

/// Extracts and decompresses the request's single message.
fn extract_message(mut bytes: Bytes, encoding: Option<&HeaderValue>) -> Result<Bytes, ExportError> {
    let invalid = |reason: &str| Err(ExportError::Malformed(reason.into()));
    if bytes.len() < PREFIX_BYTES {
        return invalid("the request has no message");
    }
    let is_compressed = bytes.get_u8() != 0;
    if bytes.get_u32() as usize != bytes.len() {
        return invalid("the request must contain exactly one complete message");
    }
    match encoding.map(HeaderValue::as_bytes) {
        _ if !is_compressed => Ok(bytes),
        Some(b"gzip") => gunzip(&bytes),
        Some(other) => {
            Err(ExportError::UnsupportedEncoding(String::from_utf8_lossy(other).into_owned()))
        }
        None => invalid("the message is compressed, but the grpc-encoding header is missing"),
    }
}

fn respond(message: &[u8]) -> Response {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(message.len()).expect("response length fits in u32"));
    bytes.put_slice(message);
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let body = Full::new(bytes.freeze()).with_trailers(async { Some(Ok(trailers)) });
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
