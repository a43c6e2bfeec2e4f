//! Chooses the destinations of the daemon's telemetry.

use axum::Router;
use synod_otlp::platform::record_requests;
use synod_otlp::{ClusterTelemetry, Forwarder, ServerTelemetry, TelemetrySink};
use synod_proxy::DataPlaneView;
use synod_task::Tasks;
use synod_telemetry::Telemetry;

use crate::duty;
use crate::store_handle::StoreHandle;

/// Returns the sink of a daemon with a telemetry store, and the routes that other nodes send to.
pub(crate) fn start(
    store_handle: &StoreHandle,
    store: Telemetry,
    backend: Option<Forwarder>,
    tasks: &Tasks,
) -> (TelemetrySink, Router) {
    let Some(peers) = store_handle.peers.clone() else {
        return (TelemetrySink::Local(store, backend), Router::new());
    };
    let backend = backend.map(|backend| (backend, duty::start("otlp-export", store_handle, tasks)));
    let server = ServerTelemetry { store, backend };
    let routes = server.peer_routes();
    (TelemetrySink::Cluster(ClusterTelemetry::start(peers, Some(server), tasks)), routes)
}

pub(crate) fn record_spans(view: DataPlaneView, sink: TelemetrySink) -> DataPlaneView {
    view.with_spans(move |spans| record_requests(&sink, spans))
}
