//! Several things at once.

use axum::extract::State;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_events::{CloudEvent, parse_time_ms};
use synod_rest::{Body, Json, Problem, ProblemKind};
use synod_store::{AppendCondition, DeleteRange, KeyRange, Op, Put, Revision};

use super::commit::{Commit, Failure, check_count};
use super::keys;
use super::query::NoneCame;
use crate::state::AppApi;
use crate::whose::Whose;

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Transaction"))]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    ops: Vec<Step>,
    #[serde(default, rename = "if")]
    conditions: Vec<Condition>,
}

/// One thing to do.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TransactionOp"))]
#[serde(rename_all = "lowercase")]
enum Step {
    /// Appends an event.
    Append(#[cfg_attr(feature = "schema", schemars(with = "CloudEvent"))] Box<RawValue>),
    Delete(Key),
    Put(KeyValue),
    /// Marks a message as taken; refuses all when it was already.
    Taken(Message),
    /// Appends an event later.
    Timer(Timer),
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "KeyName"))]
#[serde(deny_unknown_fields)]
struct Key {
    key: String,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct KeyValue {
    key: String,
    value: Box<RawValue>,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TakenMessage"))]
#[serde(deny_unknown_fields)]
struct Message {
    by: String,
    id: String,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Timer {
    at: String,
    #[cfg_attr(feature = "schema", schemars(with = "CloudEvent"))]
    event: Box<RawValue>,
}

/// What must hold.
#[derive(Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "TransactionCondition")
)]
#[serde(rename_all = "lowercase")]
enum Condition {
    /// A key has this revision, which is its ETag; zero for none.
    Key(KeyAt),
    /// No such event came.
    None(NoneCame),
    /// A stream has so many events.
    Stream(StreamAt),
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct KeyAt {
    key: String,
    revision: u64,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct StreamAt {
    stream: String,
    revision: u64,
}

/// Where the events are, in their order; null for those that come later.
#[derive(Serialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "TransactionResult")
)]
pub(crate) struct Done {
    positions: Vec<Option<u64>>,
    /// Whether all of them were there already.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    duplicate: bool,
}

pub(crate) async fn run(
    State(api): State<AppApi>,
    whose: Whose,
    headers: HeaderMap,
    Body(Request { ops, conditions }): Body<Request>,
) -> Result<Json<Done>, Problem> {
    let is_event = |step: &&Step| matches!(step, Step::Append(_) | Step::Timer(_));
    check_count(&whose, ops.iter().filter(is_event).count())?;
    let mut commit = Commit::new(&headers)?;
    for condition in conditions {
        match condition {
            Condition::Key(KeyAt { key, revision }) => {
                commit.compares.push(keys::compare(&whose, &key, revision));
            }
            Condition::None(none) => commit.expect(&whose, "", none.expect()?),
            Condition::Stream(StreamAt { stream, .. }) if stream.is_empty() => {
                let detail = "a `stream` condition has an empty name: give the name of the stream";
                return Err(Problem::new(ProblemKind::InvalidBody, detail));
            }
            Condition::Stream(StreamAt { stream, revision }) => {
                commit.expect(&whose, &stream, AppendCondition::Revision(Revision::new(revision)));
            }
        }
    }
    for step in ops {
        match step {
            Step::Append(event) => {
                commit.append(
                    &whose,
                    &CloudEvent::from_json(event.get().as_bytes())?,
                    AppendCondition::Any,
                )?;
            }
            Step::Delete(Key { key }) => {
                let range = KeyRange::key(keys::place(&key));
                commit.write(Op::Delete(DeleteRange::new(whose.keyspace, range)));
            }
            Step::Put(KeyValue { key, value }) => {
                let put = Put::new(whose.keyspace, keys::place(&key), value.get());
                commit.write(Op::Put(put));
            }
            Step::Taken(Message { by, id }) => commit.take(&whose, &by, &id),
            Step::Timer(Timer { at, event }) => {
                if parse_time_ms(&at).is_none() {
                    let detail =
                        format!("`at` is {at:?}, and must be a time, as `2026-01-31T08:30:00Z`");
                    return Err(Problem::new(ProblemKind::InvalidBody, detail));
                }
                let event = CloudEvent::from_json(event.get().as_bytes())?.with("notbefore", at)?;
                commit.append(&whose, &event, AppendCondition::Any)?;
            }
        }
    }
    match commit.run(&api, &whose).await {
        Ok(done) => Ok(Json(Done { positions: done.positions, duplicate: done.is_duplicate })),
        Err(Failure::Problem(problem)) => Err(problem),
        Err(Failure::Compared) => {
            let detail =
                "a key that `if` names has another revision by now; read it and decide again";
            Err(Problem::new(ProblemKind::ChangedMeanwhile, detail))
        }
    }
}
