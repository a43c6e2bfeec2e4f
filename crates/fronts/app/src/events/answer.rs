//! Events that answer others.

use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_events::{wait_for_reply, write_record_json};
use synod_rest::{Json, Params, Problem, ProblemKind, WAIT_MAX, parse_wait};
use synod_store::Position;

use crate::state::AppApi;
use crate::whose::Whose;

#[derive(Deserialize)]
pub(crate) struct InPath {
    position: u64,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Query {
    /// The longest wait, with its unit: `30s`.
    wait: Option<String>,
}

/// The answer; null when none came in time.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Answered {
    #[cfg_attr(feature = "schema", schemars(with = "Option<synod_events::Event>"))]
    answer: Option<Value>,
}

/// Waits for the event that answers the one at a position: its attribute `answers` says so.
pub(crate) async fn answer(
    State(api): State<AppApi>,
    whose: Whose,
    Path(InPath { position }): Path<InPath>,
    Params(query): Params<Query>,
) -> Result<Json<Answered>, Problem> {
    let wait = query.wait.as_deref().map(parse_wait).transpose()?.unwrap_or_default().min(WAIT_MAX);
    let _permit = whose.begin_wait(&api)?;
    let found = tokio::select! {
        found = wait_for_reply(api.store(), whose.keyspace, Position::new(position), wait) => found,
        () = api.tasks().cancelled() => {
            return Err(Problem::new(ProblemKind::Busy, "the daemon is ending"));
        }
    };
    let mut json = Vec::new();
    let found = found.map_err(|error| whose.refused(error))?;
    let is_event = found.is_some_and(|event| write_record_json(&event, &mut json));
    Ok(Json(Answered { answer: serde_json::from_slice(&json).ok().filter(|_| is_event) }))
}
