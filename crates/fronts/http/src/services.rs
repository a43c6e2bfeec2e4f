//! Blocking query for service registrations.

use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderName, HeaderValue};
use synod_api::{RegistrationList, ServiceParams};
use synod_registry::RegistryFilter;
use synod_rest::{Json, Problem, ProblemKind, QueryParams, WAIT_MAX, parse_wait};
use synod_store::Revision;

use crate::api::AdminApi;

/// The response's index, which the client passes as `index` in its next request.
const INDEX: HeaderName = HeaderName::from_static("x-synod-index");
const WAIT_DEFAULT: Duration = Duration::from_secs(60);

pub(crate) async fn list(
    State(api): State<AdminApi>,
    QueryParams(query): QueryParams<ServiceParams>,
) -> Result<Response, Problem> {
    let wait = query.wait.as_deref().map(parse_wait).transpose()?.unwrap_or(WAIT_DEFAULT);
    let filter = RegistryFilter { app: query.app, service: query.service };
    let listing = if query.index == 0 {
        api.registry().list(&filter).await?
    } else {
        let _permit = api.app_api().wait_permit()?;
        let since = Revision::new(query.index);
        tokio::select! {
            listing = api.registry().changed_since(&filter, since, wait.min(WAIT_MAX)) => listing?,
            () = api.tasks().cancelled() => {
                return Err(Problem::new(ProblemKind::Busy, "the daemon is shutting down"));
            }
        }
    };
    let index = listing.revision.get();
    let external = match &api.deps().catalog {
        Some(catalog) => catalog.external_registrations(&filter).await?,
        None => Vec::new(),
    };
    let response = RegistrationList { index, services: listing.registrations, external };
    Ok(([(INDEX, HeaderValue::from(index))], Json(response)).into_response())
}
