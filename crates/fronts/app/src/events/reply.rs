//! The route that waits for the reply to an event.

use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_events::{wait_for_reply, write_record_json};
use synod_rest::{Json, Problem, ProblemKind, QueryParams, WAIT_MAX, parse_wait};
use synod_store::Position;

use crate::scope::AppScope;
use crate::state::AppApi;

#[derive(Deserialize)]
pub(crate) struct ReplyPath {
    position: u64,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplyParams {
    /// The longest wait, with its unit: `30s`.
    wait: Option<String>,
}

/// The reply event, or null if the wait timed out.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Answered"))]
pub(crate) struct ReplyResponse {
    #[cfg_attr(feature = "schema", schemars(with = "Option<synod_events::CloudEvent>"))]
    #[serde(rename = "answer")]
    reply: Option<Value>,
}

/// Waits for an event whose `answers` attribute is the position in the path.
pub(crate) async fn get(
    State(api): State<AppApi>,
    scope: AppScope,
    Path(ReplyPath { position }): Path<ReplyPath>,
    QueryParams(query): QueryParams<ReplyParams>,
) -> Result<Json<ReplyResponse>, Problem> {
    let wait = query.wait.as_deref().map(parse_wait).transpose()?.unwrap_or_default().min(WAIT_MAX);
    let _permit = scope.wait_permit(&api)?;
    let found = tokio::select! {
        found = wait_for_reply(api.store(), scope.keyspace, Position::new(position), wait) => found,
        () = api.tasks().cancelled() => {
            return Err(Problem::new(ProblemKind::Busy, "the daemon is shutting down"));
        }
    };
    let mut json = Vec::new();
    let found = found.map_err(|error| scope.store_problem(error))?;
    let is_event = found.is_some_and(|event| write_record_json(&event, &mut json));
    Ok(Json(ReplyResponse { reply: serde_json::from_slice(&json).ok().filter(|_| is_event) }))
}
