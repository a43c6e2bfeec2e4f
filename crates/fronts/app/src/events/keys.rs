//! An app's key-value store of JSON values.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_rest::{Json, Problem, ProblemKind, QueryParams, RawBody};
use synod_store::{
    Compare, CompareOp, Consistency, DeleteRange, KeyCheck, KeyRange, KeyValue, Op, Put,
    RangeRequest, Revision, Txn,
};

use crate::scope::AppScope;
use crate::state::AppApi;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

#[derive(Deserialize)]
pub(crate) struct KeyPath {
    key: String,
}

pub(super) fn store_key(key: &str) -> String {
    format!("keys/{key}")
}

/// Returns the condition that `key` is at `revision`, or absent for zero.
pub(super) fn revision_compare(scope: &AppScope, key: &str, revision: u64) -> Compare {
    let check = match revision {
        0 => KeyCheck::Absent,
        revision => KeyCheck::ModRevision(CompareOp::Equal, Revision::new(revision)),
    };
    Compare { keyspace: scope.keyspace, range: KeyRange::key(store_key(key)), check }
}

pub(crate) async fn get(
    State(api): State<AppApi>,
    scope: AppScope,
    Path(KeyPath { key }): Path<KeyPath>,
) -> Result<Response, Problem> {
    let request = RangeRequest::new(scope.keyspace, KeyRange::key(store_key(&key)));
    let found = api.store().range(request, Consistency::Linearizable).await;
    let found = found.map_err(|error| scope.store_problem(error))?;
    let Some(found) = found.kvs.first() else {
        return Err(Problem::new(
            ProblemKind::KeyNotFound,
            format!("app {} has no key {key:?}", scope.app),
        ));
    };
    let json = (CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let value = found.value.to_vec();
    Ok(([json, (ETAG, etag(found.mod_revision))], value).into_response())
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyListParams {
    /// Only keys with this prefix.
    #[serde(default)]
    prefix: String,
    /// Only keys after this one.
    after: Option<String>,
    /// The page size: 100 by default, at most 1000.
    limit: Option<usize>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Keys"))]
pub(crate) struct KeyList {
    keys: Vec<String>,
}

/// Lists the names of keys in order.
pub(crate) async fn list(
    State(api): State<AppApi>,
    scope: AppScope,
    QueryParams(KeyListParams { prefix, after, limit }): QueryParams<KeyListParams>,
) -> Result<Json<KeyList>, Problem> {
    let mut range = KeyRange::prefix(store_key(&prefix));
    if let (Some(after), KeyRange::Span(first, _)) = (after, &mut range) {
        // Start at the smallest key greater than `after`.
        *first = (store_key(&after) + "\0").max(store_key(&prefix)).into();
    }
    let mut request = RangeRequest::new(scope.keyspace, range);
    request.limit = Some(limit.unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX));
    request.keys_only = true;
    let found = api.store().range(request, Consistency::Linearizable).await;
    let found = found.map_err(|error| scope.store_problem(error))?.kvs;
    let name = |kv: &Arc<KeyValue>| kv.key.to_text_lossy()[store_key("").len()..].to_owned();
    Ok(Json(KeyList { keys: found.iter().map(name).collect() }))
}

pub(crate) async fn put(
    State(api): State<AppApi>,
    scope: AppScope,
    Path(KeyPath { key }): Path<KeyPath>,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<Response, Problem> {
    let value: &RawValue = serde_json::from_slice(&body).map_err(|error| {
        let detail = format!("the value must be JSON (put strings in quotes): {error}");
        Problem::new(ProblemKind::MalformedBody, detail)
    })?;
    let put = Put::new(scope.keyspace, store_key(&key), value.get());
    write(&api, &scope, &key, &headers, Op::Put(put)).await
}

pub(crate) async fn delete(
    State(api): State<AppApi>,
    scope: AppScope,
    Path(KeyPath { key }): Path<KeyPath>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let delete = DeleteRange::new(scope.keyspace, KeyRange::key(store_key(&key)));
    write(&api, &scope, &key, &headers, Op::Delete(delete)).await
}

async fn write(
    api: &AppApi,
    scope: &AppScope,
    key: &str,
    headers: &HeaderMap,
    op: Op,
) -> Result<Response, Problem> {
    let is_put = matches!(op, Op::Put(_));
    let ops = std::slice::from_ref(&op);
    api.keyspaces().admit(scope.keyspace, ops).await.map_err(|error| scope.store_problem(error))?;
    let mut txn = Txn::new(vec![op]);
    if let Some(revision) = expected_revision(headers)? {
        txn = txn.when(revision_compare(scope, key, revision));
    }
    let committed = api.store().txn(txn).await.map_err(|error| scope.store_problem(error))?;
    if !committed.succeeded {
        let detail = format!("key {key:?} has changed; read it again and retry");
        return Err(Problem::new(ProblemKind::PreconditionFailed, detail));
    }
    let mut response = StatusCode::NO_CONTENT.into_response();
    if let Some((_, revision)) = committed.changed.first().filter(|_| is_put) {
        response.headers_mut().insert(ETAG, etag(*revision));
    }
    Ok(response)
}

/// Returns the revision that the request's precondition requires, if it has one.
fn expected_revision(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let revision = match (headers.get(IF_MATCH), headers.get(IF_NONE_MATCH)) {
        (None, None) => return Ok(None),
        (None, Some(value)) => (value == "*").then_some(0),
        (Some(value), None) => {
            value.to_str().ok().and_then(|value| value.trim_matches('"').parse().ok())
        }
        (Some(_), Some(_)) => None,
    };
    let detail =
        "unsupported precondition: send either If-Match with the key's ETag, or If-None-Match: *";
    revision.map(Some).ok_or_else(|| Problem::new(ProblemKind::BadQuery, detail))
}

fn etag(revision: Revision) -> HeaderValue {
    HeaderValue::try_from(format!("\"{}\"", revision.get())).expect("digits fit into a header")
}
