//! OTLP over HTTP.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue};
use synod_telemetry::{IngestResult, TelemetrySource};

use crate::intake::Intake;
use crate::message::{Format, unpack};
use crate::refusal::Refusal;
use crate::signal::Signal;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";

/// Answers in the format of the request.
pub(crate) async fn answer(intake: Arc<Intake>, signal: Signal, request: Request) -> Response {
    let format = format(request.headers());
    let taken = match format.clone() {
        Ok(format) => take(&intake, signal, format, request).await,
        Err(refusal) => Err(refusal),
    };
    // Who sent neither reads JSON most likely.
    let format = format.unwrap_or(Format::Json);
    let content_type = match format {
        Format::Json => JSON,
        Format::Protobuf => PROTOBUF,
    };
    let content_type = [(CONTENT_TYPE, HeaderValue::from_static(content_type))];
    match taken {
        Ok(taken) => (content_type, signal.answer(format, &taken)).into_response(),
        Err(refusal) => {
            let body = match format {
                Format::Json => refusal.json(),
                Format::Protobuf => refusal.message(),
            };
            let mut response = (refusal.status_code(), content_type, body).into_response();
            let headers = response.headers_mut();
            if let Some(seconds) = refusal.retry_after() {
                headers.insert(RETRY_AFTER, HeaderValue::from_static(seconds));
            }
            if matches!(refusal, Refusal::Encoding(_)) {
                headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
            }
            response
        }
    }
}

async fn take(
    intake: &Intake,
    signal: Signal,
    format: Format,
    mut request: Request,
) -> Result<IngestResult, Refusal> {
    let is_packed = match &*text(request.headers(), &CONTENT_ENCODING) {
        "" | "identity" => false,
        "gzip" => true,
        other => return Err(Refusal::Encoding(other.to_owned())),
    };
    let from = request.extensions_mut().remove::<TelemetrySource>();
    let message = move |bytes: Bytes| if is_packed { unpack(&bytes) } else { Ok(bytes) };
    intake.take(signal, format, from, request.into_body(), message).await
}

fn format(headers: &HeaderMap) -> Result<Format, Refusal> {
    let said = text(headers, &CONTENT_TYPE);
    match said.split(';').next().unwrap_or_default().trim() {
        JSON => Ok(Format::Json),
        PROTOBUF | "application/protobuf" => Ok(Format::Protobuf),
        other => Err(Refusal::Format(other.to_owned())),
    }
}

fn text(headers: &HeaderMap, name: &HeaderName) -> String {
    let value = headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default();
    String::from_utf8_lossy(value).to_ascii_lowercase()
}
