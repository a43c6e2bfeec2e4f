//! The routes that publish events.

use axum::extract::{Path, State};
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, HeaderValue, Uri};
use serde::Deserialize;
use synod_api::{EventPositions, PublishResult};
use synod_events::{CloudEvent, EventMessage};
use synod_rest::{Json, Problem, ProblemKind, QueryParams, RawBody};
use synod_store::{AppendCondition, Revision};

use super::batcher::PublishBatcher;
use super::commit::{CommitError, CommitOutcome, RequestTxn, check_count};
use super::query::NoMatchCondition;
use crate::scope::AppScope;
use crate::state::AppApi;

/// Appends each event to its stream, all of a batch or none.
pub(crate) async fn publish(
    State(api): State<AppApi>,
    scope: AppScope,
    uri: Uri,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<Json<PublishResult>, Problem> {
    check_no_condition(&uri)?;
    let (events, is_batch) = parse_events(&scope, &headers, &body)?;
    let txn = RequestTxn::new(&headers)?;
    let outcome = append(&api, &scope, txn, &events, AppendCondition::Any).await?;
    Ok(Json(PublishResult { revision: None, ..publish_result(outcome, is_batch) }))
}

/// Rejects the parameters of [`AppendParams`], which only the route of a stream evaluates.
fn check_no_condition(uri: &Uri) -> Result<(), Problem> {
    let mut pairs =
        uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    let Some((name, _)) = pairs.find(|(name, _)| matches!(*name, "if_none" | "revision")) else {
        return Ok(());
    };
    let detail = format!(
        "POST /v1/events does not support the condition `{name}`: use POST /v1/streams/{{stream}}"
    );
    Err(Problem::new(ProblemKind::BadQuery, detail))
}

/// Publishes a single event, in a batch with concurrent ones if possible.
pub(super) async fn publish_one(
    api: &AppApi,
    batcher: &PublishBatcher,
    scope: &AppScope,
    event: &CloudEvent,
) -> Result<PublishResult, Problem> {
    let mut txn = RequestTxn::default();
    txn.append(scope, event, AppendCondition::Any)?;
    if let Some(append) = txn.into_single()
        && let Some(position) = batcher.append(api.store(), append).await?
    {
        let positions = EventPositions::Position(Some(position.get()));
        return Ok(PublishResult { positions, revision: None, duplicate: false });
    }
    let events = std::slice::from_ref(event);
    let outcome = append(api, scope, RequestTxn::default(), events, AppendCondition::Any).await?;
    Ok(PublishResult { revision: None, ..publish_result(outcome, false) })
}

#[derive(Deserialize)]
pub(crate) struct StreamPath {
    pub(crate) stream: String,
}

/// The condition of an append.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct AppendParams {
    /// The revision of the stream's last event; 0 for a new stream.
    revision: Option<u64>,
    /// Requires that no matching event follows a position, as JSON:
    /// `{"any": [{"types": [], "tags": []}], "after": 40}`.
    if_none: Option<String>,
}

impl AppendParams {
    fn into_append_condition(self) -> Result<AppendCondition, Problem> {
        match (self.revision, self.if_none) {
            (None, None) => Ok(AppendCondition::Any),
            (Some(revision), None) => Ok(AppendCondition::Revision(Revision::new(revision))),
            (None, Some(text)) => match serde_json::from_str::<NoMatchCondition>(&text) {
                Ok(condition) => condition.into_append_condition(),
                Err(error) => Err(Problem::new(
                    ProblemKind::BadQuery,
                    format!(
                        r#"if_none must have the form {{"any":[{{"types":[],"tags":[]}}],"after":40}}: {error}"#
                    ),
                )),
            },
            (Some(_), Some(_)) => {
                let detail = "give `revision` or `if_none`; POST /v1/tx takes both";
                Err(Problem::new(ProblemKind::BadQuery, detail))
            }
        }
    }
}

/// Appends events to the stream of the path.
pub(crate) async fn publish_to(
    State(api): State<AppApi>,
    scope: AppScope,
    Path(StreamPath { stream }): Path<StreamPath>,
    QueryParams(condition): QueryParams<AppendParams>,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<Json<PublishResult>, Problem> {
    let expect = condition.into_append_condition()?;
    let (mut events, is_batch) = parse_events(&scope, &headers, &body)?;
    for event in &mut events {
        if event.subject().is_some_and(|subject| subject != stream) {
            let detail = format!(
                "attribute `subject` differs from the target stream {stream:?}: leave it out"
            );
            return Err(Problem::new(ProblemKind::InvalidEvent, detail));
        }
        *event = event.clone().with("subject", stream.as_str())?;
        // Check each event at once, so that an overlong stream name fails before it is copied into
        // the whole batch.
        event.check_size()?;
    }
    let txn = RequestTxn::new(&headers)?;
    let outcome = append(&api, &scope, txn, &events, expect).await?;
    Ok(Json(publish_result(outcome, is_batch)))
}

fn parse_events(
    scope: &AppScope,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(Vec<CloudEvent>, bool), Problem> {
    check_encoding(headers)?;
    match EventMessage::parse(headers, body)? {
        EventMessage::Batch(events) => check_count(scope, events.len()).map(|()| (events, true)),
        EventMessage::One(event) => Ok((vec![event], false)),
    }
}

/// Rejects a compressed body (RFC 9110 §8.4), which subscribers would receive without its `Content-Encoding`.
fn check_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    // Some clients put the charset of an uncompressed body into this header.
    const UNENCODED: [&str; 4] = ["", "identity", "utf-8", "utf8"];
    let is_encoded = |value: &&HeaderValue| {
        !UNENCODED.iter().any(|name| value.as_bytes().eq_ignore_ascii_case(name.as_bytes()))
    };
    let Some(coding) = headers.get_all(CONTENT_ENCODING).iter().find(is_encoded) else {
        return Ok(());
    };
    let detail = format!(
        "Content-Encoding {coding:?} is not supported for events: send the body uncompressed"
    );
    Err(Problem::new(ProblemKind::UnsupportedMediaType, detail))
}

/// Appends events, with `expect` as the condition of the first.
async fn append(
    api: &AppApi,
    scope: &AppScope,
    mut txn: RequestTxn,
    events: &[CloudEvent],
    mut expect: AppendCondition,
) -> Result<CommitOutcome, Problem> {
    for event in events {
        txn.append(scope, event, std::mem::replace(&mut expect, AppendCondition::Any))?;
    }
    txn.run(api, scope).await.map_err(|failure| match failure {
        CommitError::Problem(problem) => problem,
        CommitError::CompareFailed => {
            let detail =
                "a delayed event with this `source` and `id` was just published or cancelled; \
                 retry the request";
            Problem::new(ProblemKind::ConcurrentChange, detail)
        }
    })
}

fn publish_result(
    CommitOutcome { mut positions, revision, is_duplicate }: CommitOutcome,
    is_batch: bool,
) -> PublishResult {
    let encoded = match positions.pop() {
        Some(position) if !is_batch => EventPositions::Position(position),
        last => {
            positions.extend(last);
            EventPositions::Positions(positions)
        }
    };
    PublishResult { positions: encoded, revision, duplicate: is_duplicate }
}
