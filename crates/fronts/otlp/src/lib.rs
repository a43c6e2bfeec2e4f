//! The OTLP front, which receives telemetry from OpenTelemetry SDKs.
//!
//! Traces, logs and metrics arrive over HTTP, as protobuf or JSON, or over gRPC, optionally
//! compressed with gzip. The front decodes them, sets their
//! [source](synod_telemetry::TelemetrySource), and passes them to the node's
//! [`Telemetry`]. It stores nothing itself.
//!
//! Senders are not rate-limited, so requests share a memory budget and are decoded one at a time on
//! a blocking thread, where they delay no other API. Requests over the budget get a retryable
//! error. A request that would decode to too much memory is refused.
//!
//! | request | message |
//! |---|---|
//! | `POST /v1/logs`, `/opentelemetry.proto.collector.logs.v1.LogsService/Export` | `ExportLogsServiceRequest` |
//! | `POST /v1/metrics`, `/opentelemetry.proto.collector.metrics.v1.MetricsService/Export` | `ExportMetricsServiceRequest` |
//! | `POST /v1/traces`, `/opentelemetry.proto.collector.trace.v1.TraceService/Export` | `ExportTraceServiceRequest` |

mod attributes;
mod backend;
mod cluster;
mod decoded_size;
mod destination;
mod error;
mod export_handler;
mod forwarder;
mod grpc;
mod http_api;
mod json;
mod lenient;
mod message;
mod peer_routes;
pub mod platform;
mod retry;
mod schema;
mod signal;
mod sink;
mod wire;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::post;
use synod_telemetry::Telemetry;

pub use backend::{OtlpBackend, OtlpEndpoint};
pub use cluster::{ClusterTelemetry, ServerTelemetry};
pub use forwarder::Forwarder;
pub use sink::TelemetrySink;

use error::ExportError;
use export_handler::ExportHandler;
use signal::OtlpSignal;

/// Returns the OTLP routes. The layer that checks the token identifies the sender in a
/// [`TelemetrySource`](synod_telemetry::TelemetrySource) request extension. Received batches also
/// go to `forwarder`, if set.
pub fn router(telemetry: Telemetry, forwarder: Option<Forwarder>) -> Router {
    sink_router(TelemetrySink::Local(telemetry, forwarder))
}

/// Like [`router`], for any sink.
pub fn sink_router(sink: TelemetrySink) -> Router {
    let handler = Arc::new(ExportHandler::new(sink));
    OtlpSignal::ALL.into_iter().fold(Router::new(), |router, signal| {
        let (http_handler, grpc_handler) = (Arc::clone(&handler), Arc::clone(&handler));
        let http = move |request: Request| http_api::handle(http_handler, signal, request);
        let grpc = move |request: Request| grpc::handle(grpc_handler, signal, request);
        router.route(signal.http_path(), post(http)).route(signal.grpc_path(), post(grpc))
    })
}

/// Returns the response to an export request without a valid token, in the request's protocol.
/// Returns `None` for any other path.
#[must_use]
pub fn unauthenticated(request: &Request, reason: &'static str) -> Option<Response> {
    let (path, error) = (request.uri().path(), ExportError::Unauthenticated(reason));
    if OtlpSignal::ALL.iter().any(|signal| signal.grpc_path() == path) {
        return Some(tonic::Status::from(error).into_http());
    }
    let is_export = OtlpSignal::ALL.iter().any(|signal| signal.http_path() == path);
    is_export.then(|| http_api::reject(request.headers(), &error))
}
