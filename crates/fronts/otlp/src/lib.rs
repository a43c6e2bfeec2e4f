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
mod forwarder;
mod grpc;
mod http_api;
mod intake;
mod lenient;
mod message;
pub mod platform;
mod refusal;
mod schema;
mod signal;
mod wire;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::routing::post;
use synod_telemetry::Telemetry;

pub use backend::{Backend, Endpoint};
pub use forwarder::Forwarder;

use intake::Intake;
use signal::Signal;

/// The routes. Who sends is said by the request's extension of the type [`Source`](synod_telemetry::Source), which
/// whoever has checked its token puts there. What is taken also goes to `forwarder`, if there is one.
pub fn router(telemetry: Telemetry, forwarder: Option<Forwarder>) -> Router {
    let intake = Arc::new(Intake::new(telemetry, forwarder));
    Signal::ALL.into_iter().fold(Router::new(), |router, signal| {
        let (by_http, by_grpc) = (Arc::clone(&intake), Arc::clone(&intake));
        let http = move |request: Request| http_api::answer(by_http, signal, request);
        let grpc = move |request: Request| grpc::answer(by_grpc, signal, request);
        router.route(signal.path(), post(http)).route(signal.method(), post(grpc))
    })
}
