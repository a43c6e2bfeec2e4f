//! The route for transactions over events, timers and keys.

use axum::extract::State;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_events::{CloudEvent, parse_time_ms};
use synod_rest::{Json, JsonBody, Problem, ProblemKind};
use synod_store::{AppendCondition, DeleteRange, KeyRange, Op, Put, Revision};

use super::commit::{CommitError, RequestTxn, check_count};
use super::keys;
use super::query::NoMatchCondition;
use crate::scope::AppScope;
use crate::state::AppApi;

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Transaction"))]
#[serde(deny_unknown_fields)]
pub(crate) struct TransactionBody {
    ops: Vec<TransactionOp>,
    #[serde(default, rename = "if")]
    conditions: Vec<TransactionCondition>,
}

/// An operation of a transaction.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TransactionOp"))]
#[serde(rename_all = "lowercase")]
enum TransactionOp {
    /// Appends an event.
    Append(#[cfg_attr(feature = "schema", schemars(with = "CloudEvent"))] Box<RawValue>),
    Delete(DeleteKeyOp),
    Put(PutKeyOp),
    /// Marks a message as taken. The transaction fails if it already was.
    Taken(TakenMessage),
    /// Appends an event later.
    Timer(TimerOp),
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "KeyName"))]
#[serde(deny_unknown_fields)]
struct DeleteKeyOp {
    key: String,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "KeyValue"))]
struct PutKeyOp {
    key: String,
    value: Box<RawValue>,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TakenMessage"))]
#[serde(deny_unknown_fields)]
struct TakenMessage {
    by: String,
    id: String,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Timer"))]
struct TimerOp {
    at: String,
    #[cfg_attr(feature = "schema", schemars(with = "CloudEvent"))]
    event: Box<RawValue>,
}

/// A precondition of a transaction.
#[derive(Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "TransactionCondition")
)]
#[serde(rename_all = "lowercase")]
enum TransactionCondition {
    /// A key has this revision, which is its ETag. Zero means that the key does not exist.
    Key(KeyCondition),
    /// No matching event follows a position.
    None(NoMatchCondition),
    /// A stream has this revision.
    Stream(StreamCondition),
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "KeyAt"))]
struct KeyCondition {
    key: String,
    revision: u64,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "StreamAt"))]
struct StreamCondition {
    stream: String,
    revision: u64,
}

/// The positions of the events in request order, with null for delayed events.
#[derive(Serialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "TransactionResult")
)]
pub(crate) struct TransactionResult {
    positions: Vec<Option<u64>>,
    /// Whether all events had already been published.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    duplicate: bool,
}

pub(crate) async fn run(
    State(api): State<AppApi>,
    scope: AppScope,
    headers: HeaderMap,
    JsonBody(TransactionBody { ops, conditions }): JsonBody<TransactionBody>,
) -> Result<Json<TransactionResult>, Problem> {
    let is_event =
        |op: &&TransactionOp| matches!(op, TransactionOp::Append(_) | TransactionOp::Timer(_));
    check_count(&scope, ops.iter().filter(is_event).count())?;
    let mut txn = RequestTxn::new(&headers)?;
    for condition in conditions {
        match condition {
            TransactionCondition::Key(KeyCondition { key, revision }) => {
                txn.compares.push(keys::revision_compare(&scope, &key, revision));
            }
            TransactionCondition::None(no_match) => {
                txn.add_condition(&scope, "", no_match.into_append_condition()?);
            }
            TransactionCondition::Stream(StreamCondition { stream, .. }) if stream.is_empty() => {
                let detail = "a `stream` condition has an empty name: give the name of the stream";
                return Err(Problem::new(ProblemKind::InvalidBody, detail));
            }
            TransactionCondition::Stream(StreamCondition { stream, revision }) => {
                txn.add_condition(
                    &scope,
                    &stream,
                    AppendCondition::Revision(Revision::new(revision)),
                );
            }
        }
    }
    for op in ops {
        match op {
            TransactionOp::Append(event) => {
                txn.append(
                    &scope,
                    &CloudEvent::from_json(event.get().as_bytes())?,
                    AppendCondition::Any,
                )?;
            }
            TransactionOp::Delete(DeleteKeyOp { key }) => {
                let range = KeyRange::key(keys::store_key(&key));
                txn.write(Op::Delete(DeleteRange::new(scope.keyspace, range)));
            }
            TransactionOp::Put(PutKeyOp { key, value }) => {
                let put = Put::new(scope.keyspace, keys::store_key(&key), value.get());
                txn.write(Op::Put(put));
            }
            TransactionOp::Taken(TakenMessage { by, id }) => txn.mark_taken(&scope, &by, &id),
            TransactionOp::Timer(TimerOp { at, event }) => {
                if parse_time_ms(&at).is_none() {
                    let detail = format!(
                        "`at` is {at:?}, but must be an RFC 3339 timestamp such as \
                             `2026-01-31T08:30:00Z`"
                    );
                    return Err(Problem::new(ProblemKind::InvalidBody, detail));
                }
                let event = CloudEvent::from_json(event.get().as_bytes())?.with("notbefore", at)?;
                txn.append(&scope, &event, AppendCondition::Any)?;
            }
        }
    }
    match txn.run(&api, &scope).await {
        Ok(outcome) => Ok(Json(TransactionResult {
            positions: outcome.positions,
            duplicate: outcome.is_duplicate,
        })),
        Err(CommitError::Problem(problem)) => Err(problem),
        Err(CommitError::CompareFailed) => {
            let detail = "a key in `if` has a different revision; read it again and retry";
            Err(Problem::new(ProblemKind::ConcurrentChange, detail))
        }
    }
}
