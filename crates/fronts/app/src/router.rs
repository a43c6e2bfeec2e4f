//! Combines the route tables.

use axum::Router;
#[cfg(feature = "schema")]
use synod_rest::openapi::{ApiOperation, SchemaRegistry};

use crate::state::AppApi;
use crate::{config, events, sagas, subscriptions};

impl AppApi {
    /// Returns the routes as the admin API serves them, with the app in the path. The caller must check access.
    pub fn admin_routes(&self) -> Router {
        nested_routes("/v1/apps/{app}", self)
    }
}

fn nested_routes(prefix: &str, api: &AppApi) -> Router {
    let routes = events::routes().merge(sagas::routes()).merge(subscriptions::routes());
    Router::new().nest(prefix, routes).with_state(api.clone())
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
