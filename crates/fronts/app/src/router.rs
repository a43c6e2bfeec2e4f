//! Combines the route tables.

use axum::Router;
use axum::extract::{RawPathParams, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use synod_rest::is_valid_name;
#[cfg(feature = "schema")]
use synod_rest::openapi::{ApiOperation, SchemaRegistry};

use crate::relay::{AppRelay, CallTarget, needs_owner};
use crate::scope::TokenIdentity;
use crate::state::AppApi;
use crate::{config, events, peer_routes, sagas, subscriptions};

impl AppApi {
    /// Returns the routes as the admin API serves them, with the app in the path. The caller must check access.
    pub fn admin_routes(&self) -> Router {
        let routes = nested_routes("/v1/apps/{app}", self);
        let Some((_, grants)) = self.cluster() else { return routes };
        let calls = events::routes()
            .merge(sagas::routes())
            .merge(subscriptions::routes())
            .merge(config::routes());
        routes.merge(peer_routes::routes(calls, grants.clone()).with_state(self.clone()))
    }
}

fn nested_routes(prefix: &str, api: &AppApi) -> Router {
    let mut subscriptions = subscriptions::routes();
    if let Some((relay, _)) = api.cluster() {
        subscriptions = subscriptions.route_layer(from_fn_with_state(relay.clone(), send_to_owner));
    }
    let routes = events::routes().merge(sagas::routes()).merge(subscriptions);
    Router::new().nest(prefix, routes).with_state(api.clone())
}

/// Sends pulls and acknowledgements to the server that delivers the app's events.
async fn send_to_owner(
    State(relay): State<AppRelay>,
    params: RawPathParams,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let identity = request.extensions().get().cloned().or_else(|| {
        let (_, app) = params.iter().find(|(name, _)| *name == "app")?;
        Some(TokenIdentity { app: app.to_owned(), instance: None })
    });
    match identity {
        Some(TokenIdentity { app, instance }) if needs_owner(&path) && is_valid_name(&app) => {
            relay.call(CallTarget { app, instance, path }, request, Some(next)).await
        }
        _ => next.run(request).await,
    }
}

/// Returns the routes of `$SYNOD_URL`.
pub(crate) fn front_routes(api: &AppApi) -> Router {
    nested_routes("/v1", api).nest("/v1", config::routes().with_state(api.clone()))
}

/// Describes the routes that only `$SYNOD_URL` serves.
#[cfg(feature = "schema")]
pub fn config_operations(schemas: &SchemaRegistry) -> Vec<ApiOperation<'_>> {
    config::operations(schemas)
}

/// Describes the routes that both APIs serve, with paths that are relative to their prefix.
#[cfg(feature = "schema")]
pub fn operations(schemas: &SchemaRegistry) -> Vec<ApiOperation<'_>> {
    let tables = [events::operations, sagas::operations, subscriptions::operations];
    tables.iter().flat_map(|table| table(schemas)).collect()
}
