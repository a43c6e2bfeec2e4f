//! The routes on which a server receives the telemetry of other nodes.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::routing::post;
use http::StatusCode;
use synod_peers::Caller;

use crate::cluster::{BatchClass, ServerTelemetry};
use crate::export_handler::RequestDecoder;
use crate::message::PayloadFormat;
use crate::signal::OtlpSignal;

impl ServerTelemetry {
    /// Returns the routes. All nodes share one memory budget and one decoding thread.
    pub fn peer_routes(&self) -> Router {
        let (mut router, decoder) = (Router::new(), Arc::new(RequestDecoder::new()));
        for class in BatchClass::ALL {
            for signal in OtlpSignal::ALL {
                let (server, decoder) = (self.clone(), Arc::clone(&decoder));
                let handler = move |request| server.receive(decoder, class, signal, request);
                router =
                    router.route(&[class.prefix(), signal.http_path()].concat(), post(handler));
            }
        }
        router
    }

    async fn receive(
        self,
        decoder: Arc<RequestDecoder>,
        class: BatchClass,
        signal: OtlpSignal,
        mut request: Request,
    ) -> Result<(), (StatusCode, Vec<u8>)> {
        let Some(Caller::Node(node)) = request.extensions_mut().remove() else {
            return Err((StatusCode::FORBIDDEN, "only nodes forward telemetry".into()));
        };
        let stored = decoder.run(request.into_body(), move |bytes| {
            Ok(self.accept(class, &node.name, signal.decode(PayloadFormat::Protobuf, &bytes)?))
        });
        // The telemetry store counts dropped records itself.
        stored.await.map(drop).map_err(|error| (error.status_code(), error.to_json()))
    }
}
