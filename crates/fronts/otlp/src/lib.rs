//! OTLP: how programs that use OpenTelemetry tell what they do.
//!
//! Traces, logs and metrics come by HTTP, in protobuf or JSON, or by gRPC, and may be packed by gzip. This
//! front reads them, says [who](synod_telemetry::Source) sent them, and hands them to the node's
//! [`Telemetry`](synod_telemetry::Telemetry). It keeps nothing itself.
//!
//! Programs send as much as they like, so requests are read within a bound that they share, and decoded one at
//! a time on a thread of its own: nobody else who asks is delayed. Past the bound they are told to come again.
//!
//! | request | message |
//! |---|---|
//! | `POST /v1/logs`, `/opentelemetry.proto.collector.logs.v1.LogsService/Export` | `ExportLogsServiceRequest` |
//! | `POST /v1/metrics`, `/opentelemetry.proto.collector.metrics.v1.MetricsService/Export` | `ExportMetricsServiceRequest` |
//! | `POST /v1/traces`, `/opentelemetry.proto.collector.trace.v1.TraceService/Export` | `ExportTraceServiceRequest` |

mod backend;
mod error;
mod export_handler;
mod forwarder;
mod grpc;
mod http_api;
mod lenient;
mod message;
pub mod platform;
mod schema;
mod signal;
mod wire;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::routing::post;
use synod_telemetry::Telemetry;

pub use backend::{OtlpBackend, OtlpEndpoint};
pub use forwarder::Forwarder;

use export_handler::ExportHandler;
use signal::OtlpSignal;

/// The routes. Who sends is said by the request's extension of the type [`Source`](synod_telemetry::Source), which
/// whoever has checked its token puts there. What is taken also goes to `forwarder`, if there is one.
pub fn router(telemetry: Telemetry, forwarder: Option<Forwarder>) -> Router {
    let handler = Arc::new(ExportHandler::new(telemetry, forwarder));
    OtlpSignal::ALL.into_iter().fold(Router::new(), |router, signal| {
        let (http_handler, grpc_handler) = (Arc::clone(&handler), Arc::clone(&handler));
        let http = move |request: Request| http_api::handle(http_handler, signal, request);
        let grpc = move |request: Request| grpc::handle(grpc_handler, signal, request);
        router.route(signal.http_path(), post(http)).route(signal.grpc_path(), post(grpc))
    })
}
