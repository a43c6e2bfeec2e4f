//! Who offers which service where, as a blocking query.

use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderName, HeaderValue};
use synod_api::{Registrations, ServiceParams};
use synod_registry::Filter;
use synod_store::Revision;

use crate::api::Api;
use crate::extract::Params;
use crate::json::Json;
use crate::problem::{Kind, Problem};

/// The answer's index, to be given as `index` next time.
const INDEX: HeaderName = HeaderName::from_static("x-synod-index");
const WAIT_DEFAULT: Duration = Duration::from_secs(60);
/// Longer waits are cut to this: what sits between may have given up by then.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(600);

pub(crate) async fn list(
    State(api): State<Api>,
    Params(query): Params<ServiceParams>,
) -> Result<Response, Problem> {
    let wait = query.wait.as_deref().map(parse_wait).transpose()?.unwrap_or(WAIT_DEFAULT);
    let filter = Filter { app: query.app, service: query.service };
    let listing = if query.index == 0 {
        api.registry().list(&filter).await?
    } else {
        let _permit = api.begin_wait()?;
        let since = Revision::new(query.index);
        tokio::select! {
            listing = api.registry().changed_since(&filter, since, wait.min(WAIT_MAX)) => listing?,
            () = api.tasks().cancelled() => {
                return Err(Problem::new(Kind::Busy, "the daemon is ending"));
            }
        }
    };
    let index = listing.revision.get();
    let answer = Registrations { index, services: listing.registrations };
    Ok(([(INDEX, HeaderValue::from(index))], Json(answer)).into_response())
}

pub(crate) fn parse_wait(text: &str) -> Result<Duration, Problem> {
    humantime::parse_duration(text).map_err(|error| {
        let detail = format!("wait={text} is no duration such as 30s: {error}");
        Problem::new(Kind::BadQuery, detail)
    })
}
