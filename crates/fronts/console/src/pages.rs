//! The pages and their routes.

mod automation;
mod changes;
mod configs;
mod events;
mod external;
mod gateway;
mod keys;
mod logs;
mod map;
mod metrics;
mod nodes;
mod overview;
mod palette;
mod releases;
mod sagas;
mod secrets;
mod services;
mod store;
mod trace;
mod traces;
mod values;
mod znodes;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, get};
use http::{HeaderValue, StatusCode, header};
use synod_store::BoxFuture;

use crate::console::Console;
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult};

const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn router() -> Router<Console> {
    Router::new()
        .route("/", page(overview::show))
        .route("/changes", page(changes::list))
        .route("/config", page(configs::show))
        .route("/configs", page(configs::list))
        .route("/diff", page(releases::compare))
        .route("/events", page(events::list))
        .route("/gateway", page(gateway::show))
        .route("/hot", page(traces::hot_spots))
        .route("/keys", page(keys::show))
        .route("/logs", page(logs::show))
        .route("/map", page(map::show))
        .route("/metrics", page(metrics::show))
        .route("/nodes", page(nodes::show))
        .route("/palette", page(palette::show))
        .route("/releases", page(releases::list))
        .route("/saga", page(sagas::show))
        .route("/sagas", page(sagas::list))
        .route("/secret", page(secrets::show))
        .route("/secrets", page(secrets::list))
        .route("/service", page(services::show))
        .route("/services", page(services::list))
        .route("/store", page(store::show))
        .route("/subscription", page(events::subscription))
        .route("/trace", page(trace::show))
        .route("/traces", page(traces::list))
        .route("/znodes", page(znodes::show))
        .fallback(page(async |_, _| Err(PageError::not_found("The console has no such page."))))
}

/// Wraps a page handler, and renders its errors inside the frame.
fn page<F: Future<Output = PageResult> + Send + 'static>(
    handler: impl Fn(Console, PageFrame) -> F + Send + Sync + 'static,
) -> MethodRouter<Console> {
    boxed_page(Arc::new(move |console, frame| Box::pin(handler(console, frame))))
}

type PageHandler = Arc<dyn Fn(Console, PageFrame) -> BoxFuture<'static, PageResult> + Send + Sync>;

/// Not generic, so that axum's handler code is compiled once for all pages.
fn boxed_page(handler: PageHandler) -> MethodRouter<Console> {
    get(|State(console): State<Console>, request: Request| async move {
        let (frame, error) = PageFrame::from_request(&console, &request.into_parts().0).await;
        let result = match error {
            Some(error) => Err(error),
            None => tokio::time::timeout(PAGE_TIMEOUT, handler(console, frame.clone()))
                .await
                .unwrap_or_else(|_| {
                    let text = "The store or the disk is responding slowly. The page will retry.";
                    Err(PageError::new(StatusCode::GATEWAY_TIMEOUT, "Timed out", text))
                }),
        };
        let mut response =
            result.map_or_else(|error| frame.error_page(error), IntoResponse::into_response);
        if frame.store_error.is_some() || response.status().is_server_error() {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(2));
        }
        response
    })
}
