//! Combines the route tables.

use axum::Router;
#[cfg(feature = "schema")]
use synod_rest::openapi::{ApiOperation, SchemaRegistry};

use crate::state::AppApi;
use crate::{events, sagas, subscriptions};

impl AppApi {
    /// Returns the routes as the admin API serves them, with the app in the path. The caller must check access.
    pub fn admin_routes(&self) -> Router {
        nested_routes("/v1/apps/{app}", self)
    }
}

pub(crate) fn nested_routes(prefix: &str, api: &AppApi) -> Router {
    let routes = events::routes().merge(sagas::routes()).merge(subscriptions::routes());
    Router::new().nest(prefix, routes).with_state(api.clone())
}

/// Describes all routes, with paths that are relative to their prefix.
#[cfg(feature = "schema")]
pub fn operations(schemas: &SchemaRegistry) -> Vec<ApiOperation<'_>> {
    let tables = [events::operations, sagas::operations, subscriptions::operations];
    tables.iter().flat_map(|table| table(schemas)).collect()
}
